package failover_test

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"os"
	"path/filepath"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/failover"
)

// The tests in this file compare failover.NewClient with api.NewClient.

// A site is an agent and a node, each with and without TLS.
type site struct {
	plain, secure *agent
	agents        []*agent // including the nodes
	cert, key     []byte
}

func newSite(t *testing.T) *site {
	s := &site{plain: newAgent(t), secure: newAgent(t)}
	plainNode, secureNode := newAgent(t), newAgent(t)
	s.plain.node = plainNode.Listener.Addr().String()
	s.secure.node = secureNode.Listener.Addr().String()
	s.plain.Start()
	plainNode.Start()
	for _, a := range []*agent{s.secure, secureNode} {
		a.TLS = &tls.Config{ClientAuth: tls.RequestClientCert}
		a.StartTLS()
	}
	s.agents = []*agent{s.plain, plainNode, s.secure, secureNode}
	s.cert, s.key = s.secure.keyPair(t)
	return s
}

// observe makes a call of each kind with a client. It returns the results, and the requests that
// the agents have received.
func (s *site) observe(t *testing.T, client *api.Client) []string {
	seen := []string{client.Address()}
	note := func(call string, err error) {
		seen = append(seen, fmt.Sprintf("%s succeeded: %t", call, err == nil))
		for _, a := range s.agents {
			a.mu.Lock()
			for _, r := range a.requests {
				seen = append(seen, describe(r))
			}
			a.requests = nil
			a.mu.Unlock()
		}
	}
	_, _, err := client.Jobs().List(nil)
	note("read", err)
	_, err = client.Raw().Write("/v1/system/gc", "body", nil, nil)
	note("write", err)
	note("log from the node", openLog(client))
	_, err = tryExec(t.Context(), client)
	note("WebSocket to the node", err)
	_, err = client.Allocations().Exec(t.Context(), &api.Allocation{ID: "alloc", NodeID: "unknown"},
		"task", false, []string{"true"}, blockedReader{t.Context()}, nil, nil, nil, nil)
	note("WebSocket to the agent", err)
	node, err := client.GetNodeClient("node", nil)
	if err == nil {
		_, _, err = node.Jobs().List(nil)
	}
	note("client of the node", err)

	client.SetSecretID("")
	client.SetRegion("us")
	client.SetNamespace("")
	_, _, err = client.Jobs().List(nil)
	note("read with other settings", err)
	return seen
}

// A blockedReader is the input of a command that nobody types into.
type blockedReader struct{ ctx context.Context }

func (r blockedReader) Read([]byte) (int, error) {
	<-r.ctx.Done()
	return 0, r.ctx.Err()
}

// describe returns everything about a request, except for the random key of a WebSocket, the headers
// that this library adds against caches, and the default User-Agent, which names this library.
func describe(r *http.Request) string {
	for name, added := range map[string]string{"Cache-Control": "no-cache, no-store", "Cookie": "nomad-go=no-cache"} {
		if r.Header.Get(name) == added {
			r.Header.Del(name)
		}
	}
	r.Header.Del("Sec-WebSocket-Key")
	if agent := r.UserAgent(); strings.HasPrefix(agent, "nomad-go/") || strings.HasPrefix(agent, "Go-http-client/") {
		r.Header.Del("User-Agent")
	}
	text := fmt.Sprintln(r.Context().Value(http.LocalAddrContextKey), r.Proto, r.Method, r.Host, r.URL, r.Header, r.ContentLength)
	if r.TLS != nil {
		text += fmt.Sprintf("server name %q, %d certificates", r.TLS.ServerName, len(r.TLS.PeerCertificates))
	}
	return text
}

// configs returns, for each field of api.Config and of the structs in it, configs that depend on it.
func (s *site) configs(t *testing.T) map[string][]api.Config {
	address, host := s.plain.URL, s.plain.Listener.Addr().String()
	certFile, keyFile := writeFile(t, s.cert), writeFile(t, s.key)
	auth := &api.HttpBasicAuth{Username: "user", Password: " password"}
	withAuth := []api.Config{{Address: address, HttpAuth: auth}}
	withTLS := func(tlsConfig api.TLSConfig) []api.Config {
		return []api.Config{{Address: s.secure.URL, TLSConfig: &tlsConfig}}
	}
	keyFiles := withTLS(api.TLSConfig{CACert: certFile, ClientCert: certFile, ClientKey: keyFile})
	keyTexts := withTLS(api.TLSConfig{CACert: certFile, ClientCertPEM: s.cert, ClientKeyPEM: s.key})

	jar, err := cookiejar.New(nil)
	if err != nil {
		t.Fatal(err)
	}
	jar.SetCookies(&url.URL{Scheme: "http", Host: host}, []*http.Cookie{{Name: "session", Value: "1"}})
	wrapped := roundTripFunc(func(r *http.Request) (*http.Response, error) {
		r = r.Clone(r.Context())
		r.Header.Set("X-Wrapped", "yes")
		return s.plain.Client().Transport.RoundTrip(r)
	})
	// The fake agent also acts as an HTTP proxy, for a port at which nobody listens.
	proxied := &http.Transport{Proxy: http.ProxyURL(&url.URL{Scheme: "http", Host: host})}
	dialing := &http.Transport{DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, host)
	}}

	return map[string][]api.Config{
		"Address": {
			{Address: address},
			{Address: address + "/ui/jobs,all?namespace=*"},
			{Address: "HTTP://" + host + "/v1"},
			{Address: "http://u:p,q%40@" + host},
			{Address: "http://u:p@" + host, HttpAuth: auth},
		},
		"Region":    {{Address: address, Region: "eu"}},
		"Namespace": {{Address: address, Namespace: "web"}, {Address: address, Namespace: "*"}},
		"SecretID":  {{Address: address, SecretID: "not a token"}},
		"WaitTime":  {{Address: address, WaitTime: time.Second}},
		"Headers": {
			{Address: address, Headers: http.Header{"CF-Access-ID": {"a", "b"}, "X-Nomad-Token": {"t"}}},
			{Address: address, Headers: http.Header{"x-nomad-token": {"t"}, "X-Empty": {""}}, SecretID: "s"},
			{Address: address, Headers: http.Header{"User-Agent": {"tool/1"}, "Authorization": {"Bearer t"}}},
			{Address: address, Headers: http.Header{"Host": {"nomad.example"}}},
		},
		"HttpClient": {
			{Address: address, HttpClient: &http.Client{Transport: wrapped}},
			{Address: address, HttpClient: &http.Client{Jar: jar}},
			{Address: deadAddress(t), HttpClient: &http.Client{Transport: proxied}},
			{Address: deadAddress(t), HttpClient: &http.Client{Transport: dialing}},
			{Address: "unix:///nomad.sock", HttpClient: &http.Client{Transport: dialing}, Region: "eu"},
			{Address: s.secure.URL, HttpClient: s.secure.Client(), TLSConfig: &api.TLSConfig{TLSServerName: "ignored"}},
		},
		"HttpAuth":                withAuth,
		"HttpAuth.Username":       withAuth,
		"HttpAuth.Password":       withAuth,
		"TLSConfig":               keyFiles,
		"TLSConfig.CACert":        withTLS(api.TLSConfig{CACert: certFile}),
		"TLSConfig.CAPath":        withTLS(api.TLSConfig{CAPath: filepath.Dir(certFile)}),
		"TLSConfig.CACertPEM":     withTLS(api.TLSConfig{CACertPEM: s.cert}),
		"TLSConfig.ClientCert":    keyFiles,
		"TLSConfig.ClientKey":     keyFiles,
		"TLSConfig.ClientCertPEM": keyTexts,
		"TLSConfig.ClientKeyPEM":  keyTexts,
		"TLSConfig.Insecure":      withTLS(api.TLSConfig{Insecure: true}),
		"TLSConfig.TLSServerName": slices.Concat(
			withTLS(api.TLSConfig{CACert: certFile, TLSServerName: "example.com"}),
			withTLS(api.TLSConfig{CACert: certFile, TLSServerName: "wrong.example"}),
		),
	}
}

// fieldNames returns the exported fields of a struct, and of the structs of package api in it.
func fieldNames(typ reflect.Type) (names []string) {
	for field := range typ.Fields() {
		if !field.IsExported() {
			continue
		}
		names = append(names, field.Name)
		inner := field.Type
		if inner.Kind() == reflect.Pointer {
			inner = inner.Elem()
		}
		if inner.Kind() == reflect.Struct && inner.PkgPath() == typ.PkgPath() {
			for _, name := range fieldNames(inner) {
				names = append(names, field.Name+"."+name)
			}
		}
	}
	return names
}

// without returns a copy of config in which a field, such as TLSConfig.CACert, is not set.
func without(config api.Config, name string) *api.Config {
	field := reflect.ValueOf(&config)
	for part := range strings.SplitSeq(name, ".") {
		if field.CanSet() { // The struct is shared with the original.
			copied := reflect.New(field.Type().Elem())
			copied.Elem().Set(field.Elem())
			field.Set(copied)
		}
		field = field.Elem().FieldByName(part)
	}
	field.SetZero()
	return &config
}

// TestEveryField fails if the official client has gained a field. Check that NewClient honors the
// field, also in its probes, and then add it to configs.
func TestEveryField(t *testing.T) {
	s := newSite(t)
	t.Setenv("NOMAD_ADDR", s.secure.URL) // so that a config without an address stays in this test
	official := func(t *testing.T, config *api.Config) []string {
		client, err := api.NewClient(config)
		if err != nil {
			return []string{err.Error()}
		}
		defer client.Close()
		return s.observe(t, client)
	}
	configs := s.configs(t)
	for _, name := range fieldNames(reflect.TypeFor[api.Config]()) {
		t.Run(name, func(t *testing.T) {
			if len(configs[name]) == 0 {
				t.Fatalf("no test covers the field %s of api.Config", name)
			}
			for i, config := range configs[name] {
				want := official(t, new(config))
				if i == 0 && slices.Equal(want, official(t, without(config, name))) {
					t.Errorf("the test sees no effect of the field %s", name)
				}
				client := newClient(t, new(config))
				if got := s.observe(t, client); !slices.Equal(got, want) {
					t.Errorf("config %d:\n got %s\nwant %s", i, strings.Join(got, "\n"), strings.Join(want, "\n"))
				}
				client.Close()
			}
		})
	}
}

// Programs read the address from their config after they have made a client.
func TestSameConfigAfterwards(t *testing.T) {
	address := deadAddress(t)
	t.Setenv("NOMAD_ADDR", address)
	for _, config := range []api.Config{
		{},
		{Address: address + "/ui", TLSConfig: &api.TLSConfig{Insecure: true}},
		{Address: "unix:///nomad.sock"},
		{Address: "unix:///nomad.sock", HttpClient: new(http.Client)},
	} {
		got, want := config, config
		newClient(t, &got)
		if _, err := api.NewClient(&want); err != nil {
			t.Fatal(err)
		}
		if !reflect.DeepEqual(got, want) {
			t.Errorf("config = %+v; want %+v", got, want)
		}
	}
}

func TestConfigCanBeUsedAgain(t *testing.T) {
	dead, a, b := deadAddress(t), startAgent(t), startAgent(t)
	config := &api.Config{Address: dead + "," + a.URL, SecretID: "token"}
	newClient(t, config)
	listJobs(t, newClient(t, config))

	config.Address = b.URL
	listJobs(t, newClient(t, config))
	if r := b.last("/v1/jobs"); r == nil || r.Header.Get("X-Nomad-Token") != "token" {
		t.Error("the new address got no request with the token")
	}
}

// Programs such as nomad-autoscaler pass the URL of their config on to plugins, which make clients of
// their own.
func TestURLStandsForTheList(t *testing.T) {
	type withURL interface{ URL() *url.URL }
	if _, ok := any(new(api.Config)).(withURL); !ok {
		t.Skip("this version of the official client has no Config.URL")
	}
	urlOf := func(config *api.Config) *url.URL { return any(config).(withURL).URL() }
	dead, a, guarded := deadAddress(t), startAgent(t), newAgent(t)
	guarded.allow = func(r *http.Request) bool {
		_, password, _ := r.BasicAuth()
		return strings.HasPrefix(password, "secret")
	}
	guarded.Start()
	withPassword := strings.NewReplacer("//", "//u:secret@").Replace

	for name, list := range map[string]string{
		"commas":             dead + ", " + a.URL + ",",
		"one address":        a.URL + ",",
		"three addresses":    dead + "/," + deadAddress(t) + "," + a.URL,
		"path and query":     dead + "/ui?namespace=*," + a.URL + "/ui",
		"one scheme":         dead + "," + a.Listener.Addr().String(),
		"no scheme":          strings.ReplaceAll(dead+","+a.URL, "http://", ""),
		"passwords":          withPassword(dead + "," + guarded.URL),
		"comma in password":  strings.ReplaceAll(dead+","+guarded.URL, "//", "//u:secret%2C@"),
		"password in second": dead + "," + withPassword(guarded.URL),
	} {
		t.Run(name, func(t *testing.T) {
			config := &api.Config{Address: dead}
			newClient(t, config) // The URL of this address must not stay in the config.
			config.Address = list
			newClient(t, config)
			if config.Address != list {
				t.Errorf("Address = %q; want %q", config.Address, list)
			}
			address := config.Address
			if u := urlOf(config); u != nil {
				address = u.String()
				if strings.Contains(u.Redacted(), "secret") {
					t.Errorf("Redacted() = %q; want no password", u.Redacted())
				}
			}
			listJobs(t, newClient(t, &api.Config{Address: address}))
		})
	}

	t.Run("official client", func(t *testing.T) {
		config := &api.Config{Address: a.URL + "," + dead}
		newClient(t, config)
		for _, config := range []*api.Config{config, {Address: urlOf(config).String()}} {
			official, err := api.NewClient(config)
			if err != nil {
				t.Fatal(err)
			}
			listJobs(t, official)
		}
	})
}

// A shell passes a pipe for NOMAD_CACERT=<(command).
func TestCertificateFromPipe(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("pipes have no names in /dev/fd")
	}
	a := newAgent(t)
	a.StartTLS()
	cert, _ := a.keyPair(t)
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	w.Write(cert)
	w.Close()
	tlsConfig := &api.TLSConfig{CACert: fmt.Sprint("/dev/fd/", r.Fd())}
	listJobs(t, newClient(t, &api.Config{Address: a.URL, TLSConfig: tlsConfig}))
}

func TestSameErrorsForBadConfig(t *testing.T) {
	a, missing := startAgent(t), filepath.Join(t.TempDir(), "missing")
	_, port, _ := net.SplitHostPort(a.Listener.Addr().String())
	// firstError returns the error of the constructor, or else that of a request.
	firstError := func(client *api.Client, err error) string {
		if err != nil {
			return "NewClient: " + err.Error()
		}
		_, _, err = client.Jobs().List(nil)
		return fmt.Sprint("List: ", err)
	}
	for _, config := range []api.Config{
		{Address: "127.0.0.1:" + port},
		{Address: "localhost:" + port},
		{Address: "http://[::1"},
		{Address: "http://"},
		{Address: ","},
		{Address: "http://127.0.0.1:99999"},
		{Address: "ftp://127.0.0.1:" + port},
		{Address: a.URL, TLSConfig: &api.TLSConfig{CACert: missing}},
		{Address: a.URL, TLSConfig: &api.TLSConfig{ClientCert: missing}},
		{Address: a.URL, TLSConfig: &api.TLSConfig{ClientCert: missing, ClientKey: missing}},
		{Address: a.URL, TLSConfig: &api.TLSConfig{CACert: missing}, HttpClient: new(http.Client)},
	} {
		got, want := firstError(failover.NewClient(new(config))), firstError(api.NewClient(new(config)))
		if got != want {
			t.Errorf("%+v:\n got %s\nwant %s", config, got, want)
		}
	}
}

// A socket without a path must not turn into a request to a TCP port. Newer official clients report
// another address when they dial the socket themselves, which shows the difference without a request.
func TestSocketWithoutPath(t *testing.T) {
	official, err := api.NewClient(&api.Config{Address: "unix://"})
	if err != nil {
		t.Fatal(err)
	}
	if got, want := newClient(t, &api.Config{Address: "unix://"}).Address(), official.Address(); got != want {
		t.Errorf("Address() = %q; want %q", got, want)
	}
}

// Programs compare the text of Nomad's errors, and look for the types of network errors.
func TestSameErrorsOfCalls(t *testing.T) {
	s := newSite(t)
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	expired, cancel := context.WithDeadline(t.Context(), time.Time{})
	defer cancel()
	for name, test := range map[string]struct {
		address, path string
		ctx           context.Context
	}{
		"not found":          {s.plain.URL, "/v1/job/missing", t.Context()},
		"canceled":           {s.plain.URL, "/v1/job/slow", canceled},
		"deadline":           {s.plain.URL, "/v1/job/slow", expired},
		"connection refused": {deadAddress(t), "/v1/jobs", t.Context()},
		"unknown authority":  {s.secure.URL, "/v1/jobs", t.Context()},
	} {
		call := func(client *api.Client) string {
			_, err := client.Raw().Query(test.path, new(any), new(api.QueryOptions).WithContext(test.ctx))
			netErr, isNetErr := errors.AsType[net.Error](err)
			if !isNetErr {
				return fmt.Sprintf("%T %v", err, err)
			}
			return fmt.Sprintf("%T, timeout %t, canceled %t, deadline %t, OpError %t, SyscallError %t, certificate %t",
				err, netErr.Timeout(), errors.Is(err, context.Canceled), errors.Is(err, context.DeadlineExceeded),
				errors.As(err, new(*net.OpError)), errors.As(err, new(*os.SyscallError)),
				errors.As(err, new(*tls.CertificateVerificationError)))
		}
		official, err := api.NewClient(&api.Config{Address: test.address})
		if err != nil {
			t.Fatal(err)
		}
		got, want := call(newClient(t, &api.Config{Address: test.address}, nomad.WithRetries(0))), call(official)
		if got != want {
			t.Errorf("%s:\n got %s\nwant %s", name, got, want)
		}
	}
}
