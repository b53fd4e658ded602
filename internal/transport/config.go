package transport

import (
	"crypto/tls"
	"log/slog"
	"net/http"
	"net/url"
	"strings"
	"time"
)

// Config has the options of a Client in which its copies can differ. The functions of package nomad with the same names document them. It must not change
// once a Transport has it.
type Config struct {
	Addresses    []*url.URL // of the agents, with no slash at the end
	Socket       string     // the path of a unix socket, in place of the host
	Discovery    *Discovery // nil without WithDiscovery
	ServerName   string     // in the agent's certificate, in place of one of Nomad's in the TLS configuration
	HasCertFiles bool       // the certificates come from files, which can be replaced

	Region    string
	Namespace string
	Token     Token
	Header    http.Header // of all requests

	Timeout         time.Duration
	StreamTimeout   time.Duration // replaces Timeout for streams, which ignore http.Client.Timeout
	Retries         int
	WaitForReady    bool
	MaxResponseSize int64 // 0 for the limits of the endpoints
	Compression     bool
	Logger          *slog.Logger

	// PublicError returns what errors.As finds for a StatusError, which programs cannot name.
	PublicError func(*StatusError) error
}

// Address returns the address of the agent, of several the first, for people.
func (c *Config) Address() string {
	if c.Socket != "" {
		return "unix://" + c.Socket
	}
	return c.Addresses[0].String()
}

// display returns the address of an agent, for people.
func (c *Config) display(agent *agent) string {
	if agent == nil || c.Socket != "" {
		return c.Address()
	}
	return agent.url.String()
}

// addressOf returns the index of the address that a request is for, and the path below that address. For another host the index is -1. A proxy forwards a
// request to its Host, and Nomad's official client leaves out the path of an address.
func (c *Config) addressOf(req *http.Request) (index int, path string) {
	path = req.URL.EscapedPath()
	if strings.Contains(req.URL.Path+"/", "/../") { // It leads out of the path of an address.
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

// isFor reports whether a request has the scheme and the host of an address.
func targetsAddress(req *http.Request, address *url.URL) bool {
	hasOtherHost := req.Host != "" && !strings.EqualFold(req.Host, req.URL.Host)
	return req.URL.Scheme == address.Scheme && hostOf(req.URL) == hostOf(address) && !hasOtherHost
}

// withToken returns a Config with a fixed token, or with none if it is empty.
func (c *Config) withToken(token string) *Config {
	other := *c
	other.Token = Token{Fixed: token}
	return &other
}

// withoutHeaders returns a Config with which a request carries no password and no header of WithHeader.
func (c *Config) withoutHeaders() *Config {
	other := *c
	other.Header = http.Header{"User-Agent": c.Header["User-Agent"]}
	return &other
}

// hasHeaders reports whether requests carry a password or a header of WithHeader.
func (c *Config) hasHeaders() bool { return len(c.Header) > len(c.withoutHeaders().Header) }

// Discovery is what WithDiscovery sets.
type Discovery struct {
	Port int // the HTTP port of the servers; 0 for that of the first address
}

// ConnConfig has the options of a Client that take effect when connections are made. Its copies share them.
type ConnConfig struct {
	TLS        func() *tls.Config // returns the configuration for a new connection
	TLSName    string             // the ServerName of that configuration
	HTTPClient *http.Client       // whose transport is used in place of the pool, and of TLS and MaxConns
	Wrappers   []func(http.RoundTripper) http.RoundTripper
	MaxConns   int
}
