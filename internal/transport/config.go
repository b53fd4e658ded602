package transport

import (
	"crypto/tls"
	"log/slog"
	"net/http"
	"net/url"
	"strings"
	"time"
)

// Config holds the options that can differ between a Client and its copies. They are documented on
// the corresponding With functions of package nomad. A Config must not be modified after it has
// been passed to a Transport.
type Config struct {
	// Addresses lists the URLs of the agents, without trailing slashes.
	Addresses []*url.URL

	// Socket is the path of a unix socket. If it is set, it is dialed instead of the URL's host.
	Socket string

	// SchemeErr is not nil if the addresses have http only because the program has named no scheme.
	// It is the error for a request that carries a token or a password.
	SchemeErr error

	// Discovery is nil unless WithDiscovery is used.
	Discovery *Discovery

	// ServerName is the name to expect in the agent's certificate. It replaces a standard Nomad
	// name in the TLS configuration, such as server.global.nomad, but never a custom name.
	ServerName string

	// HasCertFiles is set if the certificates are read from files, which may be replaced at any
	// time.
	HasCertFiles bool

	Region    string
	Namespace string
	Token     Token

	// Explicit says which of these three come from options of their own, and not from the environment.
	Explicit struct{ Region, Namespace, Token bool }

	// Header is added to every request to an agent.
	Header http.Header

	Timeout time.Duration

	// StreamTimeout limits how long a stream may take to start. WithTimeout sets both it and
	// Timeout, but only Timeout defaults to the timeout of the program's http.Client.
	StreamTimeout time.Duration

	Retries      int
	WaitForReady bool

	// MaxResponseSize limits a response in bytes. If it is 0, each endpoint has its default limit.
	MaxResponseSize int64

	Compression bool
	Logger      *slog.Logger

	// PublicError converts a StatusError into the public error type that errors.As should find.
	// Programs cannot refer to StatusError, because this package is internal.
	PublicError func(*StatusError) error
}

// HasAlternatives reports whether there are several addresses, or whether discovery may find more.
func (c *Config) HasAlternatives() bool { return len(c.Addresses) > 1 || c.Discovery != nil }

// Address returns the first configured address in a form that is suitable for messages.
func (c *Config) Address() string {
	if c.Socket != "" {
		return "unix://" + c.Socket
	}
	return c.Addresses[0].String()
}

// display returns an agent's address in a form that is suitable for messages. For a nil agent it
// returns the first configured address.
func (c *Config) display(agent *agent) string {
	if agent == nil || c.Socket != "" {
		return c.Address()
	}
	return agent.url.String()
}

// addressOf returns the index of the configured address that a request is directed to, and the
// request's path relative to that address. The index is -1 if no address matches. A path that
// starts with /v1/ matches even without the address's path prefix, because Nomad's official client
// omits that prefix.
func (c *Config) addressOf(req *http.Request) (index int, path string) {
	path = req.URL.EscapedPath()
	if strings.Contains(req.URL.Path+"/", "/../") {
		// Match no address, because ".." could lead outside the address's path prefix.
		return -1, path
	}
	for i, address := range c.Addresses {
		below, ok := strings.CutPrefix(path, address.EscapedPath())
		if !ok || below != "" && below[0] != '/' {
			below = path
			ok = strings.HasPrefix(path, "/v1/")
		}
		if ok && (targetsAddress(req, address) || c.Socket != "") {
			return i, below
		}
	}
	return -1, path
}

// targetsAddress reports whether a request has the scheme and host of address. A request whose Host
// field names a different host does not match, because a proxy would forward it there.
func targetsAddress(req *http.Request, address *url.URL) bool {
	hasOtherHost := req.Host != "" && !strings.EqualFold(req.Host, req.URL.Host)
	return req.URL.Scheme == address.Scheme && hostOf(req.URL) == hostOf(address) && !hasOtherHost
}

// withToken returns a copy of c that uses the given token, or no token if it is empty.
func (c *Config) withToken(token string) *Config {
	other := *c
	other.Token = Token{Fixed: token}
	return &other
}

// withoutHeaders returns a copy of c that sends neither the password nor the headers set with
// WithHeader.
func (c *Config) withoutHeaders() *Config {
	other := *c
	other.Header = http.Header{"User-Agent": c.Header["User-Agent"]}
	return &other
}

// hasHeaders reports whether c includes a password or a header set with WithHeader.
func (c *Config) hasHeaders() bool { return len(c.Header) > len(c.withoutHeaders().Header) }

// Discovery holds the settings of WithDiscovery.
type Discovery struct {
	// Port is the HTTP port of the servers. If it is 0, the port of the first configured address is
	// used.
	Port int
}

// ConnConfig holds the options that determine how connections are made. A Client shares them with
// its copies.
type ConnConfig struct {
	// TLS returns the TLS configuration for a new connection.
	TLS func() *tls.Config

	// TLSName is the ServerName of the configuration that TLS returns.
	TLSName string

	// If HTTPClient is not nil, its transport replaces the connection pool, and TLS and MaxConns
	// are ignored.
	HTTPClient *http.Client

	Wrappers []func(http.RoundTripper) http.RoundTripper
	MaxConns int
}
