package failover

import (
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-go/nomad"
)

// socketAddress is the address that the official client puts in its requests to a unix socket.
const socketAddress = "http://127.0.0.1"

// addressList matches a comma that separates addresses, because a scheme or nothing follows it, or
// because it stands among host names. A comma in a password or in a path does not match.
var addressList = regexp.MustCompile(`(?i),\s*((https?|unix)://|$)|^(https?://)?[^/?#]*/?,[^/?#@]*$`)

// firstUser matches the scheme, user and password of the first address in a list.
var firstUser = regexp.MustCompile(`^\w+://[^/?#@]*@`)

// splitAddresses returns the addresses in the value of api.Config.Address. There is at least one.
func splitAddresses(value string) []string {
	// url.URL.String does not escape a comma in a password, which must not split the list.
	escaped := firstUser.ReplaceAllStringFunc(value, strings.NewReplacer(",", "%2C").Replace)
	addresses := strings.Fields(strings.ReplaceAll(escaped, ",", " "))
	if len(addresses) == 0 || !addressList.MatchString(value) {
		return []string{value}
	}
	return addresses
}

// parsedAddress returns the address that api.NewClient has stored in config, or nil. The official
// client of June 2023 stores none, and has no method URL.
func parsedAddress(config *api.Config) *url.URL {
	if c, ok := any(config).(interface{ URL() *url.URL }); ok {
		return c.URL()
	}
	return nil
}

// copyConfig returns a copy of config as it was before any call of api.NewClient. That function
// overwrites the address of a unix socket, and stores the parsed address in an unexported field,
// which would then take precedence over Address.
func copyConfig(config *api.Config) *api.Config {
	parsed := parsedAddress(config)
	if parsed == nil {
		return new(*config)
	}
	// A struct literal would drop the fields that later versions of the official client add.
	conf := new(api.Config)
	for field, value := range reflect.ValueOf(config).Elem().Fields() {
		if field.IsExported() {
			reflect.ValueOf(conf).Elem().FieldByIndex(field.Index).Set(value)
		}
	}
	if parsed.Scheme == "unix" && conf.Address == socketAddress {
		conf.Address = parsed.String()
	}
	return conf
}

// fillIn changes config as api.NewClient does, because programs read config.Address and config.URL
// afterwards. With several addresses, both stand for the whole list. The error says that the official
// client cannot parse a single address.
func fillIn(config *api.Config, addresses []string) error {
	isList := len(addresses) > 1
	filled := copyConfig(config)
	filled.Address = addresses[0]
	if isList {
		filled.Address = joinAsURL(addresses)
	}
	filled.TLSConfig = nil // A file can be a pipe, which must be read only once.
	if _, err := api.NewClient(filled); err != nil && !isList {
		if strings.Contains(addresses[0], "@") { // The official error would show the password.
			return errors.New("invalid address: want https://user:password@host:port, with special characters escaped")
		}
		return err
	}
	filled.TLSConfig = config.TLSConfig
	if isList || filled.Address == addresses[0] { // Only the address of a unix socket is overwritten.
		filled.Address = cmp.Or(config.Address, api.DefaultConfig().Address)
	}
	// Goroutines may share a config that is complete, so it is written only if something has changed.
	if filled.Address != config.Address || !reflect.DeepEqual(parsedAddress(filled), parsedAddress(config)) {
		*config = *filled
	}
	return nil
}

// addressParts matches the scheme of an address, its user and password, and the rest.
var addressParts = regexp.MustCompile(`^(\w+://)?([^/?#]*@)?(.*)$`)

// joinAsURL returns a list of addresses in a form that is also a valid URL, such as
// https://a:4646/,https://b:4646. A program can pass it on to NewClient, which splits it again, or to
// api.NewClient, which uses the first address and ignores the others as its path.
//
// The addresses of a list share one user and password. These appear only in the first address,
// because url.URL.Redacted would not hide them in the path.
func joinAsURL(addresses []string) string {
	var user string
	var list []string
	for _, address := range addresses {
		parts := addressParts.FindStringSubmatch(address)
		user = cmp.Or(user, parts[2])
		list = append(list, parts[1]+parts[3])
	}
	first := addressParts.FindStringSubmatch(addresses[0])
	list[0] = first[1] + user + strings.TrimSuffix(first[3], "/") + "/"
	return strings.Join(list, ",")
}

// leadsTo reports whether the official client sends its requests to first if it gets conf.Address
// and an HTTP client. That address is then kept, for its password and for api.Client.Address.
func leadsTo(conf *api.Config, first *url.URL) bool {
	address, err := url.Parse(conf.Address)
	if err != nil {
		return false
	}
	if address.Scheme == "unix" && conf.HttpClient != nil {
		return first.String() == socketAddress
	}
	return isFor(address, first)
}

// configOptions returns the options that make a nomad.Client connect as the official client would
// with conf and the HTTP client direct. The token, the namespace and the region need no options,
// because the official client puts them into each request.
func configOptions(conf *api.Config, addresses []string, direct *http.Client) []nomad.Option {
	var agents []string
	for _, address := range addresses {
		agents = append(agents, agentAddress(conf, address))
	}
	return slices.Concat(headerOptions(conf), []nomad.Option{nomad.WithAddresses(agents...)}, connectionOptions(conf, direct))
}

// An optionPolicy knows which settings of a nomad.Client come from options of their own. The Transport
// of that Client's HTTPClient implements it.
type optionPolicy interface {
	Overrules(namespace, region, token string) (ofNamespace, ofRegion, ofToken bool)
	Token() (token string, isFromFile bool)
}

// checkOverruled returns an error if an option of client would have no effect, because the official
// client puts another value from conf into each request. A program often does not know of that value,
// which api.DefaultConfig takes from a variable that Nomad sets in its tasks.
func checkOverruled(conf *api.Config, client *nomad.Client) error {
	overruled := func(option, field, variable string) error {
		return fmt.Errorf("%w: failover.NewClient: config.%s (%s) would overrule %s: set config.%[2]s instead",
			nomad.ErrInvalidArgument, field, variable, option)
	}
	namespace, region, token := client.HTTPClient().Transport.(optionPolicy).Overrules(conf.Namespace, conf.Region, conf.SecretID)
	switch {
	case namespace:
		return overruled("WithNamespace", "Namespace", "NOMAD_NAMESPACE")
	case region:
		return overruled("WithRegion", "Region", "NOMAD_REGION")
	case token:
		return overruled("WithToken", "SecretID", "NOMAD_TOKEN")
	}
	return nil
}

// connectionOptions returns those of the configOptions that hold no address and no credentials.
func connectionOptions(conf *api.Config, direct *http.Client) []nomad.Option {
	opts := []nomad.Option{nomad.WithCompression(true)}
	// The official client applies the Timeout of an HTTP client to each call by itself. That Timeout
	// must not also decide how long retries go on.
	opts = append(opts, nomad.WithTimeout(nomad.DefaultTimeout))
	if conf.HttpClient != nil {
		return append(opts, nomad.WithHTTPClient(direct))
	}
	if conf.TLSConfig != nil && !reflect.DeepEqual(conf.TLSConfig, new(api.TLSConfig)) {
		// A nomad.Client renews its connections every few seconds, which is cheaper with a session cache.
		tlsConfig := direct.Transport.(*http.Transport).TLSClientConfig.Clone()
		tlsConfig.ClientSessionCache = tls.NewLRUClientSessionCache(0)
		opts = append(opts, nomad.WithTLSConfig(tlsConfig))
	}
	return opts
}

// agentAddress translates an address of the official client into one for nomad.WithAddresses.
func agentAddress(conf *api.Config, address string) string {
	u, err := url.Parse(address)
	switch {
	case err != nil:
		return address
	case u.Scheme == "unix" && conf.HttpClient != nil:
		return socketAddress // The program's own HTTP client dials the socket.
	case u.Scheme == "unix":
		return "unix://" + u.EscapedPath()
	case u.Scheme == "http" || u.Scheme == "https":
		if u.Hostname() == "" && u.Port() != "" {
			u.Host = "127.0.0.1:" + u.Port() // A port alone leads to the local machine.
		}
		// The official client ignores the path and the query of an address.
		u = &url.URL{Scheme: u.Scheme, User: u.User, Host: u.Host}
		return strings.ReplaceAll(u.String(), ",", "%2C")
	}
	return address
}

// headerOptions returns options for the headers and the password in conf. Without them, a proxy in
// front of the agents would refuse the probes that failover depends on.
func headerOptions(conf *api.Config) []nomad.Option {
	req := http.Request{Header: canonical(conf.Headers)}
	if auth := conf.HttpAuth; auth != nil {
		req.SetBasicAuth(auth.Username, auth.Password)
	}
	var opts []nomad.Option
	for name, values := range req.Header {
		opt := nomad.WithHeader(name, strings.Join(values, ", "))
		if name == "User-Agent" {
			opt = nomad.WithUserAgent(values[0])
		}
		// Some headers, such as the token, cannot be set this way. Requests still carry them.
		if _, err := nomad.NewClient(opt); err == nil {
			opts = append(opts, opt)
		}
	}
	return opts
}

// canonical returns a copy of header in which all names have their canonical form. The values of
// names that differ only in case are in the order in which package http would send them.
func canonical(header http.Header) http.Header {
	h := make(http.Header, len(header))
	for _, name := range slices.Sorted(maps.Keys(header)) {
		for _, value := range header[name] {
			h.Add(name, value)
		}
	}
	return h
}
