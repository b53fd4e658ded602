package nomad

import (
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"time"
)

// These are the values that a Client uses without the option of the same name.
const (
	DefaultAddress         = "http://127.0.0.1:4646" // https if TLS is configured
	DefaultTimeout         = 30 * time.Second
	DefaultMaxConns        = 64
	DefaultMaxResponseSize = 64 << 20 // bytes, for Members and Client.Do
	DefaultRetries         = 4
)

// Option configures a Client. Options are applied in order, and a later one replaces the value of an earlier one. Only the wrappers of
// WithTransport add up. White space around addresses, tokens, names and paths is ignored.
type Option func(*settings) error

// settings are what options set.
type settings struct {
	addresses   []*url.URL // of the agents, with no slash at the end. They may have no scheme until all options are applied
	socket      string     // the path of a unix socket, in place of the host
	discovery   *discovery // nil without WithDiscovery
	serverName  string     // in the agent's certificate, in place of one of Nomad's in tls
	region      string
	namespace   string
	token       string
	tokenFile   *followed[string] // in place of token
	given       string            // the token of an option before WithTokenFile
	environment string            // the token in NOMAD_TOKEN, as FromEnvironment read it
	former      *formerTokens     // both, and what tokenFile has had
	header      http.Header       // of all requests
	timeout     time.Duration
	maxSize     int64 // of a response; 0 for the limits of the endpoints
	compression bool
	retries     int
	logger      *slog.Logger

	// What follows takes effect when connections are made.
	tls        *TLS
	tlsConfig  *tls.Config
	httpClient *http.Client
	wrappers   []func(http.RoundTripper) http.RoundTripper
	maxConns   int
	reconnects string // the name of the last of these options that was given
}

// apply applies options and reports every one that fails.
func (s *settings) apply(opts []Option) error {
	var errs []error
	s.given = ""
	for i, opt := range opts {
		err := fmt.Errorf("option %d is nil", i+1)
		if opt != nil {
			err = opt(s)
		}
		errs = append(errs, err)
	}
	for _, address := range s.addresses {
		if address.Scheme != "" {
			continue
		}
		address.Scheme = "http"
		if s.tls != nil || s.tlsConfig != nil {
			address.Scheme = "https"
		}
	}
	if s.discovery != nil && s.socket != "" {
		errs = append(errs, errors.New("WithDiscovery: it cannot be combined with a unix socket"))
	}
	if err := errors.Join(errs...); err != nil {
		return &argumentError{"nomad: " + strings.ReplaceAll(err.Error(), "\n", "\nnomad: ")}
	}
	return nil
}

// address returns the address of the agent, of several the first, for people.
func (s *settings) address() string {
	if s.socket != "" {
		return "unix://" + s.socket
	}
	return s.addresses[0].String()
}

// currentToken returns the ACL token.
func (s *settings) currentToken() string {
	if s.tokenFile != nil {
		return s.tokenFile.get()
	}
	return s.token
}

// hasNewToken reports whether the token file has another token than the one that was refused.
func (s *settings) hasNewToken(refused string) bool {
	return s.tokenFile != nil && s.tokenFile.now() != refused
}

// warn logs that a file can no longer be used.
func (s *settings) warn(why error) {
	s.logger.Warn("nomad: a file cannot be used, what it held before stays", "error", why.Error())
}

// isToken matches the names of headers and of methods (RFC 9110).
var isToken = regexp.MustCompile("^[!#$%&'*+.^_`|~0-9A-Za-z-]+$")

// reservedHeaders are those that an option or the connection sets.
var reservedHeaders = map[string]string{
	"X-Nomad-Token":     "use WithToken or WithTokenFile",
	"User-Agent":        "use WithUserAgent",
	"Accept-Encoding":   "use WithCompression",
	"Host":              "it is set from the address",
	"Content-Length":    "it belongs to the connection",
	"Transfer-Encoding": "it belongs to the connection",
	"Connection":        "it belongs to the connection",
	"Upgrade":           "it belongs to the connection",
}

// checkHeader refuses a header that a program cannot set.
func checkHeader(name string, values ...string) error {
	if !isToken.MatchString(name) {
		return errors.New("not the name of a header")
	}
	if why := reservedHeaders[name]; why != "" {
		return errors.New(why)
	}
	return checkValue(values...)
}

const addressForms = "want http://host:port, https://host:port, unix:///path/to/socket or host:port"

// WithAddress sets the address of the agent: http://host:port, https://host:port, unix:///path/to/socket or host:port. For
// host:port the scheme is https if TLS is configured, and http otherwise. An address can have a path, such as https://proxy/nomad.
func WithAddress(addr string) Option {
	return func(s *settings) error {
		if addressOfSocket(addr) == "" && strings.Contains(strings.TrimRight(addr, ", \t\r\n"), ",") {
			return errors.New("WithAddress: this is a list: want one address, or WithAddresses")
		}
		return named("WithAddress", s.setAddresses(addr))
	}
}

// WithAddresses sets the addresses of several agents for failover, such as the servers of a region. All of them must be of one region. A
// string can hold several addresses, separated by commas.
//
// All requests go to one agent, at first to the first. When it stops responding or loses sight of the leader, the Client moves to
// another agent and stays there. A request that fails is sent to another agent, unless it could take effect twice. A request that
// takes long is not cut short: while it waits, the Client checks that the agent still sees a leader.
//
// Methods about the agent itself, such as Self and Monitor, are about the agent in use.
//
// An agent of another region would register jobs in its own, so it is refused: the Client compares the servers that the agents name. If the
// first address is down at the start, the name of the region decides, from TLS.ServerName or WithRegion. Without a name, it is an error if the
// other agents contradict each other.
func WithAddresses(addresses ...string) Option {
	return func(s *settings) error { return named("WithAddresses", s.setAddresses(addresses...)) }
}

// WithDiscovery makes the Client discover the servers of its region and use them for failover, as with WithAddresses. Then one address is
// enough, such as that of a server, of the local agent or a DNS name, and all servers can be replaced while the program runs.
//
// port is the HTTP port of the servers; 0 stands for the port of the first address. The Client uses the IP addresses that the servers have in
// Raft, with the scheme of the first address. With Nomad's own certificates, set TLS.ServerName. A unix socket cannot be combined with it.
//
// The Client sends its token to hosts that an agent names, so use https unless you trust the network. A discovered server gets the token, the
// password and the headers of WithHeader only after it has shown that it belongs to the region.
//
// The list of servers is renewed every 10 s while there are requests. If a program can be idle while all servers are replaced, give it an address
// that lasts, such as a DNS name or the local agent.
func WithDiscovery(port int) Option {
	return func(s *settings) error {
		if port < 0 || port > math.MaxUint16 {
			return fmt.Errorf("WithDiscovery(%d): want a port from 1 to 65535, or 0 for the port of the address", port)
		}
		s.discovery = &discovery{port}
		return nil
	}
}

// discovery is what WithDiscovery sets.
type discovery struct{ port int }

// setAddresses sets the addresses in texts, each of which can be a list.
func (s *settings) setAddresses(texts ...string) error {
	var addresses []string
	for _, text := range texts {
		list := strings.Split(text, ",")
		if addressOfSocket(text) != "" { // a path can have a comma in it
			list = []string{text}
		}
		for _, address := range list {
			address = strings.TrimSpace(address)
			if address != "" { // such as after a comma at the end
				addresses = append(addresses, address)
			}
		}
	}
	if len(addresses) == 0 {
		return errors.New("no address: " + addressForms)
	}
	var urls []*url.URL
	for _, address := range addresses {
		if path := addressOfSocket(address); path != "" {
			if len(addresses) > 1 {
				return fmt.Errorf("%q: a unix socket cannot be one of several addresses", address)
			}
			s.addresses, s.socket = []*url.URL{{Scheme: "http", Host: "localhost"}}, path
			return nil
		}
		u, err := parseAddress(address)
		if err != nil {
			return err
		}
		urls = append(urls, u)
	}
	s.addresses, s.socket = urls, ""
	return nil
}

// addressOfSocket returns the path in an address such as unix:///path/to/socket, or "" for any other address.
func addressOfSocket(address string) string {
	path, isSocket := strings.CutPrefix(strings.TrimSpace(address), "unix://")
	if !isSocket || !filepath.IsAbs(path) {
		return ""
	}
	return path
}

// parseAddress returns the URL of an agent. It has no scheme if the address has none.
func parseAddress(address string) (*url.URL, error) {
	text, hasScheme := address, strings.Contains(address, "://")
	if !hasScheme {
		text = "http://" + strings.ReplaceAll(address, "%", "%25") // of an IPv6 zone
	}
	u, err := url.Parse(text)
	if err == nil {
		_, err = url.Parse(u.String()) // each request does so, and refuses some zones then
	}
	switch { // what stands where the port is may be a password, so it is not repeated
	case strings.Contains(address, "@"):
		return nil, errors.New("the address has a user or password in it: use WithBasicAuth or NOMAD_HTTP_AUTH")
	case err != nil && strings.Contains(err.Error(), "invalid port"), err == nil && !isPort(u.Port()):
		return nil, errors.New("the port is not a number from 1 to 65535: " + addressForms)
	case err != nil, u.Hostname() == "", !hasScheme && u.Port() == "", u.Scheme != "http" && u.Scheme != "https":
		return nil, fmt.Errorf("%q: %s", address, addressForms)
	case u.RawQuery != "" || u.Fragment != "":
		return nil, fmt.Errorf("%q: an address has no query or fragment", address)
	}
	path := strings.TrimRight(cmp.Or(u.RawPath, u.EscapedPath()), "/")
	if strings.HasSuffix(path, "/v1") || strings.HasSuffix(path, "/v1/agent") {
		return nil, fmt.Errorf("%q: leave out /v1, requests add it", address)
	}
	if path != "" {
		if path, err = escapePath(path); err != nil {
			return nil, fmt.Errorf("%q: the path: %w", address, err)
		}
	}
	if !hasScheme {
		u.Scheme = "" // until all options are applied
	}
	u.Host = strings.TrimSuffix(u.Host, ":") // as http.NewRequest does it
	u.RawPath = path
	u.Path, _ = url.PathUnescape(path)
	return u, nil
}

// isPort reports whether a URL can have the port. An empty one stands for the default of the scheme.
func isPort(port string) bool {
	n, err := strconv.ParseUint(port, 10, 16)
	return port == "" || err == nil && n > 0
}

// escapePath returns a path as it is in a URL, whether all, a part or nothing of it is escaped. It refuses a path that
// would reach something else than it says: an agent takes /v1/var/a//b for /v1/var/a/b, and /v1/var/a/../b for /v1/var/b.
func escapePath(path string) (string, error) {
	if !strings.HasPrefix(path, "/") || strings.HasPrefix(path, "//") {
		return "", errors.New("want one such as /v1/jobs")
	}
	if strings.ContainsAny(path, "?#") {
		return "", errors.New("it has a query or fragment in it: use Query, and %3F and %23 in a name")
	}
	if strings.Contains(path, "//") {
		return "", errors.New("it has // in it: use %2F for a slash in a name, as url.PathEscape does")
	}
	parts := strings.Split(path, "/")
	for i, part := range parts {
		name, err := url.PathUnescape(part)
		if err != nil || name == "." || name == ".." {
			return "", errors.New("it has . or .. or an invalid escape in it")
		}
		parts[i] = url.PathEscape(name)
	}
	return strings.Join(parts, "/"), nil
}

// WithToken sets the ACL token: the secret ID of a token, or a workload identity. An empty one stands for no token.
func WithToken(token string) Option {
	return func(s *settings) error { return named("WithToken", s.setToken(token)) }
}

func (s *settings) setToken(text string) (err error) {
	s.token, s.tokenFile, s.former = "", nil, nil
	if strings.TrimSpace(text) != "" {
		s.token, err = tokenOf(text)
	}
	s.given = s.token
	return err
}

// WithTokenFile reads the ACL token from a file, and reads it again when the file changes. An example is the workload identity that
// Nomad renews in ${NOMAD_SECRETS_DIR}/nomad_token. A new token is used within a second. While the file cannot be used, the previous
// token is.
func WithTokenFile(path string) Option {
	path = strings.TrimSpace(path)
	return func(s *settings) (err error) {
		former := new(formerTokens)
		former.add(s.given)
		former.add(s.environment)
		s.token, s.former = "", former
		s.tokenFile, err = follow(s.warn, func(string) (string, error) {
			text, err := readFile(path)
			if err != nil {
				return "", err
			}
			token, err := tokenOf(text)
			if err == nil {
				former.add(token)
			}
			return token, named(path, err)
		})
		return named("WithTokenFile", err)
	}
}

// WithRegion sets the region that requests are about. The default is the agent's own region.
//
// It is for requests with a Target, and for requests of Status, Client.Do and HTTPClient that do not name a region themselves, in the query
// or in the job that they send. All other methods of Agent are about the agent itself.
//
// When Nomad registers or plans a job, it takes the region "global" for the agent's own. To register a job in a region of that name, use the
// address of one of its agents.
//
// If the agent does not know the region, the error is ErrNotFound. Agents cannot send the log of a node in another region, which is
// ErrUnsupported.
func WithRegion(region string) Option {
	return func(s *settings) error { s.region = strings.TrimSpace(region); return nil }
}

// WithNamespace sets the namespace for requests of Client.Do and HTTPClient that do not name one themselves, in the query or in the job that
// they send. The default is the namespace "default".
//
// The namespace "default" in a job does not count, because the official client's Job.Canonicalize fills it in. To register a job there, name
// the namespace in the query, or in the official client's WriteOptions.
func WithNamespace(namespace string) Option {
	return func(s *settings) error { s.namespace = strings.TrimSpace(namespace); return nil }
}

// WithBasicAuth sets the user and password of HTTP basic authentication, for a proxy in front of the agent. Either can be empty; if
// both are, none are sent.
func WithBasicAuth(user, password string) Option {
	return func(s *settings) error { return named("WithBasicAuth", s.setBasicAuth(user, password)) }
}

// setBasicAuth sets a user and password. A password can begin or end with spaces. A line break at its end comes from a file.
func (s *settings) setBasicAuth(user, password string) error {
	user, password = strings.TrimSpace(user), strings.Trim(password, "\r\n")
	if strings.Contains(user, ":") {
		return errors.New("a user cannot contain a colon")
	}
	s.header.Del("Authorization")
	if user+password != "" {
		(&http.Request{Header: s.header}).SetBasicAuth(user, password)
	}
	return nil
}

// WithHeader sets a header of all requests, or removes it if the value is empty. The value is treated as a secret.
func WithHeader(name, value string) Option {
	name, value = http.CanonicalHeaderKey(strings.TrimSpace(name)), strings.TrimSpace(value)
	return func(s *settings) error {
		s.header.Set(name, value)
		if value == "" {
			s.header.Del(name)
		}
		return named(fmt.Sprintf("WithHeader(%q)", name), checkHeader(name, value))
	}
}

// WithUserAgent sets the User-Agent of requests. The default is the name and version of this library.
func WithUserAgent(name string) Option {
	name = strings.TrimSpace(name)
	return func(s *settings) error {
		s.header.Set("User-Agent", name)
		return named("WithUserAgent", checkValue(name))
	}
}

// WithTLS configures TLS: which certificate the Client sends, and which authorities it trusts.
func WithTLS(t TLS) Option {
	for _, text := range []*string{&t.CAFile, &t.CADir, &t.CertFile, &t.KeyFile, &t.ServerName} {
		*text = strings.TrimSpace(*text)
	}
	return func(s *settings) error {
		s.tls, s.tlsConfig, s.reconnects = &t, nil, "WithTLS"
		_, err := t.read(certificates{})
		return named("WithTLS", err)
	}
}

// WithServerName sets the name that the agent's certificate must have, for a copy of a Client that uses an agent of another region or role.
// It replaces a TLS.ServerName such as server.global.nomad, and has no effect with any other name.
func WithServerName(name string) Option {
	return func(s *settings) error { s.serverName = strings.TrimSpace(name); return nil }
}

// WithTLSConfig sets the whole TLS configuration. It is for what WithTLS cannot do, such as keys in hardware.
func WithTLSConfig(config *tls.Config) Option {
	return func(s *settings) error {
		if config == nil {
			return errors.New("WithTLSConfig: the configuration is nil")
		}
		s.tls, s.tlsConfig, s.reconnects = nil, config.Clone(), "WithTLSConfig"
		return nil
	}
}

// WithHTTPClient makes the Client use the transport and the cookie jar of another http.Client, which then manages the connections. It cannot
// be combined with WithTLS, WithTLSConfig, WithMaxConns and unix sockets.
func WithHTTPClient(client *http.Client) Option {
	return func(s *settings) error {
		if client == nil {
			return errors.New("WithHTTPClient: the client is nil")
		}
		s.httpClient, s.reconnects = client, "WithHTTPClient"
		return nil
	}
}

// WithTransport wraps the transport, for tracing, metrics or signing. The wrapper sees each attempt of a request. If the option is given more
// than once, the last wrapper is the outermost.
func WithTransport(wrap func(http.RoundTripper) http.RoundTripper) Option {
	return func(s *settings) error {
		if wrap == nil {
			return errors.New("WithTransport: the function is nil")
		}
		s.wrappers, s.reconnects = append(slices.Clip(s.wrappers), wrap), "WithTransport"
		return nil
	}
}

// WithTimeout limits the duration of a method call, including its retries. The default is DefaultTimeout.
//
// Agents wait 5 s for a leader before they report that there is none. With a shorter limit you do not see that error.
func WithTimeout(d time.Duration) Option {
	return func(s *settings) error {
		if d <= 0 {
			return fmt.Errorf("WithTimeout(%v): want more than 0", d)
		}
		s.timeout = min(d, math.MaxInt64/2) // so that something can be added
		return nil
	}
}

// WithMaxConns limits the number of connections to one agent. The default is DefaultMaxConns. When all connections are in use, a request
// waits for a free one. Requests that take long, such as blocking queries, do not count.
//
// By default an agent accepts 100 connections per client IP, shared by all programs on that machine.
func WithMaxConns(n int) Option {
	return func(s *settings) error {
		if n < 1 {
			return fmt.Errorf("WithMaxConns(%d): want at least 1", n)
		}
		s.maxConns, s.reconnects = n, "WithMaxConns"
		return nil
	}
}

// WithMaxResponseSize limits the size of a response in bytes. The default is DefaultMaxResponseSize for Members and Client.Do, and 1 MiB for
// all other methods. Logs, profiles and responses to HTTPClient have no limit, because they are read while they arrive.
//
// A typed method takes at most ten times the limit in memory. It refuses a response that has too many values for that with ErrInvalidResponse.
func WithMaxResponseSize(bytes int64) Option {
	return func(s *settings) error {
		if bytes < 1 {
			return fmt.Errorf("WithMaxResponseSize(%d): want at least 1 byte", bytes)
		}
		s.maxSize = min(bytes, math.MaxInt32) // so that something can be added
		return nil
	}
}

// WithCompression requests compressed responses, which is off by default. It helps only on slow networks, because agents take longer to
// compress a response than to make it.
func WithCompression(enabled bool) Option {
	return func(s *settings) error { s.compression = enabled; return nil }
}

// WithRetries sets how often a request is sent again after a temporary failure (ErrUnavailable). The default is DefaultRetries.
//
// While the region's leader cannot be reached, as during an election, each retry also waits for it: for up to 2 s, 4 s, and then 8 s each, which is
// about 20 s by default. New changes are held back as long. Calls with a context from FailFast do not wait. With 0, no request waits or is retried.
//
// A change that is not idempotent is sent again only if the agent cannot have acted on it, or if it dispatches a job with an idempotency_token. With
// WithAddresses, a request has failed when the other agents have failed too. After 100 retries that have failed, there is only one each second.
func WithRetries(n int) Option {
	return func(s *settings) error {
		if n < 0 {
			return fmt.Errorf("WithRetries(%d): want 0 or more", n)
		}
		s.retries = n
		return nil
	}
}

// WithLogger sets the logger. Each attempt of a request is logged at level debug. A file that can no longer be used, and a failover to another
// agent, are logged at level warn. By default nothing is logged.
func WithLogger(logger *slog.Logger) Option {
	return func(s *settings) error {
		if logger == nil {
			return errors.New("WithLogger: the logger is nil")
		}
		s.logger = logger
		return nil
	}
}

// FromEnvironment configures the Client from the variables that the nomad command reads. Empty variables change nothing.
//
//   - NOMAD_ADDR, the address of the agent, or several separated by commas as for WithAddresses
//   - NOMAD_TOKEN, NOMAD_REGION and NOMAD_NAMESPACE
//   - NOMAD_HTTP_AUTH, the user and password for a proxy, as user:password
//   - NOMAD_CACERT, or NOMAD_CAPATH if that is not set, NOMAD_CLIENT_CERT, NOMAD_CLIENT_KEY, NOMAD_TLS_SERVER_NAME and
//     NOMAD_SKIP_VERIFY, for TLS
//
// In a task that has a workload identity and no NOMAD_ADDR, it uses the socket of the task API: NOMAD_UNIX_ADDR, or before Nomad 1.10.3
// ${NOMAD_SECRETS_DIR}/api.sock.
func FromEnvironment() Option {
	valueOf := func(name string) string { return strings.TrimSpace(os.Getenv(name)) }
	return func(s *settings) error {
		var errs []error
		set := func(name string, apply func(value string) error) {
			if valueOf(name) != "" {
				errs = append(errs, named(name, apply(os.Getenv(name))))
			}
		}
		setSocket := func(path string) error {
			return s.setAddresses("unix://" + strings.TrimPrefix(strings.TrimSpace(path), "unix://"))
		}
		switch socket := taskSocket(valueOf("NOMAD_SECRETS_DIR"), valueOf("NOMAD_TOKEN")); {
		case valueOf("NOMAD_ADDR") != "":
			set("NOMAD_ADDR", func(list string) error { return s.setAddresses(list) })
		case valueOf("NOMAD_UNIX_ADDR") != "":
			set("NOMAD_UNIX_ADDR", setSocket)
		case socket != "":
			errs = append(errs, named("NOMAD_SECRETS_DIR", setSocket(socket)))
		}
		set("NOMAD_TOKEN", func(token string) error {
			err := s.setToken(token)
			s.environment = s.token
			return err
		})
		set("NOMAD_REGION", func(region string) error { return WithRegion(region)(s) })
		set("NOMAD_NAMESPACE", func(namespace string) error { return WithNamespace(namespace)(s) })
		set("NOMAD_HTTP_AUTH", func(auth string) error {
			user, password, _ := strings.Cut(auth, ":")
			return s.setBasicAuth(user, password)
		})
		t := TLS{
			CAFile: valueOf("NOMAD_CACERT"), CertFile: valueOf("NOMAD_CLIENT_CERT"), KeyFile: valueOf("NOMAD_CLIENT_KEY"),
			ServerName: valueOf("NOMAD_TLS_SERVER_NAME"), subfolders: true,
		}
		if t.CAFile == "" { // as for the nomad command
			t.CADir = valueOf("NOMAD_CAPATH")
		}
		skip, hasTLS := valueOf("NOMAD_SKIP_VERIFY"), s.tls != nil || s.tlsConfig != nil
		if skip != "" {
			var err error
			if t.SkipVerify, err = strconv.ParseBool(skip); err != nil {
				errs = append(errs, fmt.Errorf("NOMAD_SKIP_VERIFY: %q is neither true nor false", skip))
			}
		}
		if t.hasFiles() || t.ServerName != "" || t.SkipVerify || skip != "" && hasTLS { // false alone is no reason for https
			s.tls, s.tlsConfig, s.reconnects = &t, nil, "FromEnvironment with TLS variables"
			_, err := t.read(certificates{})
			if field := (*namedError)(nil); errors.As(err, &field) {
				err = named(tlsVariables[field.name], field.err)
			}
			errs = append(errs, err)
		}
		return errors.Join(errs...)
	}
}

// tlsVariables are the variables by the field of TLS that they set.
var tlsVariables = map[string]string{"CAFile": "NOMAD_CACERT", "CADir": "NOMAD_CAPATH", "CertFile": "NOMAD_CLIENT_CERT", "KeyFile": "NOMAD_CLIENT_KEY"}

// taskSocket returns the socket of the task API if this program is a task that has a token for it. Nomad 1.5 and later have the API, and
// only since 1.10.3 is there a variable for its address.
func taskSocket(secretsDir, token string) string {
	isFile := func(name string) bool {
		_, err := os.Stat(filepath.Join(secretsDir, name))
		return err == nil
	}
	if secretsDir == "" || !isFile("api.sock") || token == "" && !isFile("nomad_token") {
		return ""
	}
	return filepath.Join(secretsDir, "api.sock")
}

// userAgent has the name of this library and, if the program was built with modules, its version.
var userAgent = func() string {
	const path = "github.com/nomad-go/nomad"
	version := "devel"
	if info, ok := debug.ReadBuildInfo(); ok {
		for _, module := range append(info.Deps, &info.Main) {
			if module.Path == path && module.Version != "" {
				version = strings.Trim(module.Version, "()v")
			}
		}
	}
	return "nomad-go/" + version + " (" + path + ")"
}()
