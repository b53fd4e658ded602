package nomad

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"net/url"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/nomad-go/nomad/agentconfig"
	"github.com/nomad-go/nomad/internal/transport"
)

const addressForms = "want http://host:port, https://host:port, unix:///path/to/socket or host:port"

// setAddresses parses and sets the agents' addresses. Each text can be a comma-separated list.
func (s *settings) setAddresses(texts ...string) error {
	var addresses []string
	for _, text := range texts {
		list := strings.Split(text, ",")
		// Do not split the address of a socket, because its path can contain a comma.
		if socketPath(text) != "" {
			list = []string{text}
		}
		for _, address := range list {
			address = strings.TrimSpace(address)
			// Skip empty elements, such as the one after a trailing comma.
			if address != "" {
				addresses = append(addresses, address)
			}
		}
	}
	if len(addresses) == 0 {
		return errors.New("no address: " + addressForms)
	}
	// Agents answer every request below /ui with status 200, even a write. The error does not quote
	// the address, which can still contain a password.
	if slices.ContainsFunc(addresses, webInterface.MatchString) {
		return errors.New("this is the address of Nomad's web interface: leave out /ui and everything after it")
	}
	user, err := cutUser(addresses)
	if err != nil {
		return err
	}
	// Keep the current user and password if the addresses are already known, as when Client.With
	// makes a copy for one of the Client's agents.
	if user != nil || !s.hasAddresses(addresses) {
		if err := s.setAddressUser(user); err != nil {
			return err
		}
	}
	var urls []*url.URL
	for _, address := range addresses {
		if path := socketPath(address); path != "" {
			if len(addresses) > 1 {
				return fmt.Errorf("%q: a unix socket cannot be one of several addresses", address)
			}
			s.config.Addresses = []*url.URL{{Scheme: "http", Host: "localhost"}}
			s.config.Socket = path
			return nil
		}
		u, err := parseAddress(address)
		if err != nil {
			return err
		}
		urls = append(urls, u)
	}
	s.config.Addresses = urls
	s.config.Socket = ""
	return nil
}

// hasAddresses reports whether each of the given addresses is already configured or in use.
func (s *settings) hasAddresses(addresses []string) bool {
	for _, address := range addresses {
		isConfigured := slices.ContainsFunc(s.config.Addresses, func(u *url.URL) bool { return u.String() == address })
		if !isConfigured && address != s.addressInUse {
			return false
		}
	}
	return true
}

// setAddressUser sets the user and password that were given in the addresses, if any. It first
// removes any that came from earlier addresses, so that they are not sent to the new ones.
func (s *settings) setAddressUser(user *url.Userinfo) error {
	if s.addressAuth != "" && s.config.Header.Get("Authorization") == s.addressAuth {
		s.config.Header.Del("Authorization")
	}
	s.addressAuth = ""
	s.addressInUse = ""
	if user == nil {
		return nil
	}
	password, _ := user.Password()
	err := s.setBasicAuth(user.Username(), password)
	s.addressAuth = s.config.Header.Get("Authorization")
	return err
}

// socketPath returns the path in an address such as unix:///path/to/socket, or "" for any other
// address.
func socketPath(address string) string {
	path, isSocket := strings.CutPrefix(strings.TrimSpace(address), "unix://")
	rest, hasSlash := strings.CutPrefix(path, "/")
	switch {
	case !isSocket || !hasSlash && !filepath.IsAbs(path):
		return ""
	case filepath.VolumeName(rest) != "": // unix:///C:/path, on Windows
		return rest
	}
	return path
}

// webInterface matches the address of a page of Nomad's web interface, as a browser shows it. Other
// paths below /ui can be a proxy's prefix for the API.
var webInterface = regexp.MustCompile(`^(\w+://)?[^/]+/ui(/(access-control|administration|allocations|clients|csi|evaluations|` +
	`exec|jobs|optimize|servers|settings|storage|topology|variables)(/.*)?)?/*([?#].*)?$`)

// userInAddress matches an address that contains a user and password.
var userInAddress = regexp.MustCompile(`^(?i)(https?://)([^/?#]*)@([^@]*)$`)

// cutUser removes the user and password from each of the addresses, in place. It returns them, or
// nil if there are none. Its errors never quote an address, which could reveal the password.
func cutUser(addresses []string) (*url.Userinfo, error) {
	var user *url.Userinfo
	for i, address := range addresses {
		if !strings.Contains(address, "@") || socketPath(address) != "" {
			continue
		}
		parts := userInAddress.FindStringSubmatch(address)
		var parsed *url.URL
		if parts != nil {
			parsed, _ = url.Parse("http://" + parts[2] + "@host")
		}
		if parsed == nil {
			return nil, errors.New("the user or password in the address is malformed: want https://user:password@host:port with special characters " +
				"escaped, such as %2C for a comma, or use WithBasicAuth or NOMAD_HTTP_AUTH")
		}
		if user != nil && user.String() != parsed.User.String() {
			return nil, errors.New("the addresses have different users or passwords: want the same one, which is sent to all of them")
		}
		user = parsed.User
		addresses[i] = parts[1] + parts[3]
	}
	return user, nil
}

// parseAddress parses the address of an agent. If the address has no scheme, neither does the URL.
func parseAddress(address string) (*url.URL, error) {
	text := address
	hasScheme := strings.Contains(address, "://")
	if !hasScheme {
		// In a URL, the % that introduces an IPv6 zone must be escaped.
		text = "http://" + strings.ReplaceAll(address, "%", "%25")
	}
	u, err := url.Parse(text)
	if err == nil {
		// Some IPv6 zones fail to parse after the URL has been formatted. Every request would do
		// that, so detect the problem now.
		_, err = url.Parse(u.String())
	}
	// The error for an invalid port does not quote the address, because the text after the colon
	// may be a password.
	switch {
	case err != nil && lacksBrackets(text):
		return nil, errors.New("an IPv6 address must be in brackets, as in http://[::1]:4646")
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
		// The scheme depends on the TLS settings, so it is chosen after all options have been
		// applied.
		u.Scheme = ""
	}
	// Remove an empty port, as http.NewRequest does.
	u.Host = strings.TrimSuffix(u.Host, ":")
	u.RawPath = path
	u.Path, _ = url.PathUnescape(path)
	return u, nil
}

// lacksBrackets reports whether the host in a URL is an IPv6 address without brackets, with or
// without a port.
func lacksBrackets(text string) bool {
	isIPv6 := func(host string) bool {
		ip, err := netip.ParseAddr(host)
		return err == nil && ip.Is6()
	}
	_, rest, _ := strings.Cut(text, "://")
	host, _, _ := strings.Cut(rest, "/")
	withoutPort, _, hasColon := strings.CutLast(host, ":")
	return hasColon && (isIPv6(host) || isIPv6(withoutPort))
}

// isPort reports whether port is valid in a URL. An empty port is valid, and means the scheme's
// default.
func isPort(port string) bool {
	n, err := strconv.ParseUint(port, 10, 16)
	return port == "" || err == nil && n > 0
}

var (
	// retryJoinForm matches a go-discover expression or a command. Its group is the keyword.
	retryJoinForm = regexp.MustCompile(`(?:^|[\s"',\[])(provider|exec)\s*=`)

	// passwordBeforeHost matches user:password@host, but not an @ in the name of name/host:port.
	passwordBeforeHost = regexp.MustCompile(`:.*@[^/]*$`)
)

// checkServerAddress returns an error if an address is not valid for Join or UpdateServers, which
// call names. The error leaves out the parts of the address that can be secret.
func checkServerAddress(call, address string) error {
	if match := retryJoinForm.FindStringSubmatch(address); match != nil {
		return invalidArgument(call, "address with %s=: only retry_join in an agent's configuration accepts that form; "+
			"want host:port or host", match[1])
	}
	// Serf also accepts name/host:port. The name may contain spaces, so check only the host.
	host := address[strings.LastIndex(address, "/")+1:]
	isHost := host != "" && !strings.ContainsFunc(host, unicode.IsSpace)
	if isHost && !strings.Contains(address, "://") && !passwordBeforeHost.MatchString(address) {
		return nil
	}
	if strings.ContainsAny(address, "@?=") {
		address = agentconfig.NewEndpoint(address).String()
	}
	return invalidArgument(call, "address %q: want host:port or host", address)
}

// chooseScheme sets the scheme of each address that lacks one. It is https if TLS is configured, and
// otherwise that of the other addresses, or of those that the Client had before Client.With. If
// nothing decides, it is http, and no credentials may be sent unless all hosts are on loopback.
func (s *settings) chooseScheme() {
	s.namedScheme = cmp.Or(namedScheme(s.config.Addresses), s.namedScheme)
	scheme := s.namedScheme
	if s.tls != nil || s.tlsConfig != nil {
		scheme = "https"
	}
	s.config.SchemeErr = nil
	for _, address := range s.config.Addresses {
		if scheme == "" && s.config.SchemeErr == nil && !isLoopback(address.Hostname()) {
			s.config.SchemeErr = fmt.Errorf("the address %q has no scheme, so a token or password would be sent in clear: "+
				"begin it with https://, or with http:// if the agent has no TLS", address.Host)
		}
		if address.Scheme == "" {
			address.Scheme = cmp.Or(scheme, "http")
		}
	}
}

// checkScheme returns an error if the Client would send its token or password over http, although
// the program has not asked for that scheme.
func (s *settings) checkScheme() error {
	if s.config.Token == (transport.Token{}) && s.config.Header.Get("Authorization") == "" {
		return nil
	}
	return s.config.SchemeErr
}

// isLoopback reports whether host is localhost or a loopback IP address.
func isLoopback(host string) bool {
	ip, err := netip.ParseAddr(host)
	return err == nil && ip.IsLoopback() || strings.EqualFold(host, "localhost")
}

// namedScheme returns the scheme that the addresses name, or "" if none does. If they name both
// schemes, it returns https.
func namedScheme(addresses []*url.URL) string {
	var scheme string
	for _, address := range addresses {
		if scheme != "https" && address.Scheme != "" {
			scheme = address.Scheme
		}
	}
	return scheme
}
