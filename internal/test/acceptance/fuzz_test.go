package acceptance_test

import (
	"crypto/ed25519"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"math/big"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/test/acceptance/corpus"
	"github.com/nomad-go/nomad/internal/test/acceptance/testkit"
	"github.com/nomad-go/nomad/internal/test/wire"
)

// assertReadable checks that an error is one line of bounded length without a secret.
func assertReadable(t *testing.T, err error) {
	t.Helper()
	text := err.Error()
	if !utf8.ValidString(text) || len(text) > 4096 || strings.ContainsFunc(text, unicode.IsControl) || strings.Contains(text, "hunter2") {
		t.Fatalf("%q", text)
	}
}

// FuzzAddress passes any address to NewClient. The address that a Client reports leads to the same Client.
func FuzzAddress(t *testing.F) {
	f := corpus.New(t)
	for _, seed := range []string{"http://127.0.0.1:4646", "[::1]:4646", "unix:///a", "a:1", "https://a/b", "http://u:hunter2@a:1", "u:hunter2@a", "", "//", "http://[::1%25x]:1"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, address string) {
		client, err := nomad.NewClient(nomad.WithAddress(address))
		if err != nil {
			assert.ErrorIs(t, err, nomad.ErrInvalidArgument)
			assert.True(t, strings.HasPrefix(err.Error(), "nomad: WithAddress: ") && !strings.Contains(err.Error(), "\n"), "%q", err)
			assert.False(t, strings.Contains(address, ":hunter2@") && strings.Contains(err.Error(), "hunter2"), "%q", err)
			return
		}
		_, beyond, _ := strings.Cut(client.Address(), "://")
		host, _, _ := strings.Cut(beyond, "/")
		assert.NotContains(t, host, "@", "a user or password")
		again, err := nomad.NewClient(nomad.WithAddress(client.Address()))
		require.NoError(t, err)
		assert.Equal(t, client.Address(), again.Address())
	})
}

// FuzzEnvironment passes any variables to FromEnvironment.
func FuzzEnvironment(t *testing.F) {
	f := corpus.New(t)
	f.Add("http://127.0.0.1:4646", "t", "eu", "ops:hunter2", "true", "/a")
	f.Add("", "a\nb", "a b", ":hunter2", "yes", "unix:///a")
	f.Fuzz(func(t *testing.T, addr, token, region, auth, skip, socket string) {
		for name, value := range map[string]string{"NOMAD_ADDR": addr, "NOMAD_TOKEN": token, "NOMAD_REGION": region, "NOMAD_HTTP_AUTH": auth,
			"NOMAD_SKIP_VERIFY": skip, "NOMAD_UNIX_ADDR": socket, "NOMAD_CACERT": "", "NOMAD_CAPATH": "", "NOMAD_CLIENT_CERT": "", "NOMAD_CLIENT_KEY": ""} {
			t.Setenv(name, strings.ReplaceAll(value, "\x00", "")) // no variable can have it
		}
		if _, err := nomad.NewClient(nomad.FromEnvironment()); err != nil {
			assert.ErrorIs(t, err, nomad.ErrInvalidArgument)
			assert.ErrorContains(t, err, "NOMAD_")
		}
	})
}

// FuzzLog reads any bytes as a log. Read and Lines agree on what it has.
func FuzzLog(t *testing.F) {
	f := corpus.New(t)
	for _, seed := range []string{"", "{}", "{}{}", testkit.Frame("a\nb"), testkit.Frame("a") + "{}" + testkit.Frame("\n"), `{"Data":"*"}`, "[1]", `{"Data":"YQ`,
		testkit.Frame(`{"@level":"warn","@message":"m","@timestamp":"2026-11-23T18:43:00Z","a":1}` + "\n"),
		testkit.Frame("2026-11-23T18:43:00.000Z [WARN]  nomad.rpc: a message: key=value other=\"two words\"\n"), testkit.Frame("a\r\n\r\n\xff"), testkit.Frame("a\r")} {
		f.Add(seed, true)
		f.Add(seed, false)
	}
	f.Fuzz(func(t *testing.T, body string, asJSON bool) {
		client, err := nomad.NewClient(testkit.WithResponse(200, body), nomad.WithRetries(0))
		require.NoError(t, err)
		open := func() *nomad.LogStream {
			log, err := client.Agent.Monitor(t.Context(), nomad.MonitorOptions{JSON: asJSON})
			if err != nil {
				assertReadable(t, err)
			}
			return log
		}
		log := open()
		if log == nil {
			return
		}
		text, readErr := io.ReadAll(log)
		log.Close()
		var lines strings.Builder
		var lineErr error
		for line, err := range open().Lines() {
			if lineErr = err; err == nil {
				assert.NotContains(t, line, "\n")
				lines.WriteString(line + "\n")
			}
		}
		readErr, lineErr = inGoodOrder(readErr), inGoodOrder(lineErr)
		assert.Equal(t, readErr == nil, lineErr == nil, "Read: %v, Lines: %v", readErr, lineErr)
		if want := strings.ReplaceAll(string(text), "\r\n", "\n"); lineErr == nil && len(text) < 60_000 { // a longer line is split
			assert.Equal(t, strings.TrimSuffix(want, "\n"), strings.TrimSuffix(lines.String(), "\n"))
		}
		for entry, err := range open().Entries() {
			if _ = entry.String(); err != nil {
				assertReadable(t, err)
			}
		}
	})
}

// FuzzAnswer gives a call a response with any status, type, encoding and body.
func FuzzAnswer(t *testing.F) {
	f := corpus.New(t)
	for _, body := range []string{"", "null", "[]", "{}", `["a:1"]`, `{"config":{"Region":"x"},"member":{"Addr":null},"stats":{"a":{"b":"c"}}}`, "RPC Error:: 404,Unknown node",
		"2 errors occurred:\n\t* a\n\t* b\n\n", "\xff", "hunter2-token hunter2-pass", "\x1f\x8b\x08"} {
		for call := range matrixCalls {
			f.Add(uint8(call), 200, "application/json", "", body)
		}
		f.Add(uint8(0), 500, "text/plain", "", body)
		f.Add(uint8(1), 429, "application/json; charset=utf-8", "gzip", body)
	}
	recording, err := wire.Version("2.0.5")
	require.NoError(f, err)
	for i, x := range recording.Exchanges {
		if body := x.Content(); len(body) < 4096 {
			f.Add(uint8(i), x.Status, x.Header["Content-Type"], "", string(body))
		}
	}
	f.Fuzz(func(t *testing.T, number uint8, status int, contentType, encoding, body string) {
		others := strings.NewReplacer("hunter2-token", "", "hunter2-pass", "").Replace(body)
		if status < 200 || status > 599 || strings.Contains(others, "hunter2") { // what is like a secret and none
			return
		}
		client, err := nomad.NewClient(nomad.WithRetries(0), nomad.WithToken("hunter2-token"), nomad.WithBasicAuth("ops", "hunter2-pass"),
			testkit.WithResponses(func(*http.Request) (int, http.Header, string) {
				return status, http.Header{"Content-Type": {contentType}, "Content-Encoding": {encoding}}, body
			}))
		require.NoError(t, err)
		call := matrixCalls[int(number)%len(matrixCalls)]
		if err = call.do(t.Context(), client); err != nil {
			assertReadable(t, err)
			assert.NotEqual(t, "other", outcome(err), "%s: %v", call.name, err)
		} else if status > 299 {
			t.Fatalf("%s: status %d is no error", call.name, status)
		}
	})
}

// FuzzRaw responds to a request with any bytes.
func FuzzRaw(t *testing.F) {
	f := corpus.New(t)
	const ok = "HTTP/1.1 200 OK\r\n"
	for _, seed := range []string{"", ok, ok + "Content-Length: 2\r\n\r\n[]", ok + "Content-Length: 9\r\n\r\n[]", ok + "\r\n[\"a\"]",
		ok + "Transfer-Encoding: chunked\r\n\r\n2\r\n[]\r\n0\r\n\r\n", ok + "Content-Length: 2\r\nContent-Length: 3\r\n\r\n[]",
		"HTTP/1.1 100 Continue\r\n\r\n" + ok + "Content-Length: 2\r\n\r\n[]", "HTTP/1.1 307 X\r\nLocation: /v1/x\r\nContent-Length: 0\r\n\r\n",
		"HTTP/1.1 429 Too Many Requests\r\nConnection: close\r\n\r\nno", "HTTP/1.1 101 Switching Protocols\r\n\r\n", "PRI * HTTP/2.0\r\n\r\n"} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, response []byte) {
		inBubble(t, "in time", func(t *testing.T) {
			agent := serve(t, func(conn net.Conn) {
				c := &faulty{Conn: conn}
				c.readRequest()
				c.say(string(response))
			})
			client := testkit.NewClient(t, nomad.WithAddress(agent.Addr().String()), nomad.WithRetries(0), nomad.WithTimeout(time.Minute), nomad.WithToken("hunter2-token"))
			if err := callNamed("Servers")(t.Context(), client); err != nil {
				assertReadable(t, err)
				assert.NotEqual(t, "late", outcome(err), "%v", err)
			}
		})
	})
}

// FuzzRedirect responds with any redirect. No request, and so no token, goes to another host or without TLS.
func FuzzRedirect(t *testing.F) {
	f := corpus.New(t)
	for _, location := range []string{"/v1/x", "//evil.invalid/", "http://agent.invalid:4646/v1/x", "https://agent.invalid:4646/", "https://agent.invalid/",
		"https://agent.invalid:4646@evil.invalid/", "https://AGENT.invalid:4646/", "https://agent.invalid.:4646/", "\\\\evil.invalid", "https:evil.invalid", "?x", ""} {
		for _, status := range []int{301, 303, 307, 308} {
			f.Add(status, location, true)
			f.Add(status, location, false)
		}
	}
	f.Fuzz(func(t *testing.T, status int, location string, put bool) {
		if status < 300 || status > 399 {
			return
		}
		requests, method, call := 0, http.MethodGet, callNamed("Servers")
		if put {
			method, call = http.MethodPut, callNamed("Reload")
		}
		client, err := nomad.NewClient(nomad.WithAddress("https://agent.invalid:4646"), nomad.WithToken("hunter2"), nomad.WithRetries(0),
			testkit.WithResponses(func(r *http.Request) (int, http.Header, string) {
				requests++
				if r.URL.Scheme != "https" || !strings.EqualFold(r.URL.Host, "agent.invalid:4646") || r.Method != method {
					t.Fatalf("the request became %s %s", r.Method, r.URL)
				}
				return status, http.Header{"Location": {location}}, ""
			}))
		require.NoError(t, err)
		err = call(t.Context(), client)
		require.Error(t, err)
		assertReadable(t, err)
		assert.LessOrEqual(t, requests, 6)
	})
}

// FuzzDoPath passes any path to Do. The request goes to that path on that agent, or nowhere.
func FuzzDoPath(t *testing.F) {
	f := corpus.New(t)
	for _, path := range []string{"/v1/jobs", "/v1/job/web%2Ffront", "/v1/../x", "//evil.invalid/", "http://evil.invalid/", "/v1/x?y#z", "", "/%", "/v1/ü", "/v1/a b", "/v1/\n"} {
		f.Add(http.MethodGet, path)
	}
	f.Fuzz(func(t *testing.T, method, path string) {
		sent := false
		client, err := nomad.NewClient(nomad.WithAddress("http://agent.invalid:4646/prefix"), nomad.WithRetries(0), testkit.WithResponses(func(r *http.Request) (int, http.Header, string) {
			sent = true
			if r.URL.Host != "agent.invalid:4646" || !strings.HasPrefix(r.URL.EscapedPath(), "/prefix/") || r.URL.RawQuery != "" {
				t.Fatalf("%q went to %s", path, r.URL)
			}
			return 200, http.Header{}, ""
		}))
		require.NoError(t, err)
		_, err = client.Do(t.Context(), &nomad.Request{Method: method, Path: path}, nil)
		assert.True(t, err == nil || sent != errors.Is(err, nomad.ErrInvalidArgument), "sent: %v, %v", sent, err)
	})
}

// FuzzToken passes any bytes as a token, and as the content of a token file. What is sent is that without the space around it.
func FuzzToken(t *testing.F) {
	f := corpus.New(t)
	for _, text := range []string{"", "a", someToken + "\n", "\n", "a b", "a\nb", "\x00", someIdentity, "\ufeffa", strings.Repeat("a", 70_000)} {
		f.Add(text)
	}
	path := filepath.Join(f.TempDir(), fmt.Sprint("token-", os.Getpid()))
	f.Fuzz(func(t *testing.T, text string) {
		require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
		for _, option := range []nomad.Option{nomad.WithToken(text), nomad.WithTokenFile(path)} {
			var sent string
			client, err := nomad.NewClient(option, nomad.WithRetries(0), testkit.WithResponses(func(r *http.Request) (int, http.Header, string) {
				sent = r.Header.Get("X-Nomad-Token")
				return 403, http.Header{}, "no: " + sent
			}))
			if err == nil {
				err = callNamed("Servers")(t.Context(), client)
				assert.ErrorIs(t, err, nomad.ErrPermissionDenied)
				assert.Equal(t, strings.TrimSpace(strings.TrimPrefix(text, "\ufeff")), sent)
			}
			assert.False(t, len(text) > 12 && strings.Contains(err.Error(), text), "%v", err)
		}
	})
}

// FuzzPEM passes any certificates and keys to WithTLS.
func FuzzPEM(t *testing.F) {
	f := corpus.New(t)
	secret := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)) // the same in each run
	template := &x509.Certificate{SerialNumber: big.NewInt(1), NotAfter: time.Unix(1<<32, 0)}
	der, err := x509.CreateCertificate(nil, template, template, secret.Public(), secret)
	require.NoError(f, err)
	cert := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
	der, err = x509.MarshalPKCS8PrivateKey(secret)
	require.NoError(f, err)
	key := pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der})
	f.Add(cert, cert, key)
	f.Add(cert, key, cert)
	f.Add([]byte("-----BEGIN CERTIFICATE-----\n"), []byte{}, []byte{})
	f.Fuzz(func(t *testing.T, ca, cert, key []byte) {
		_, err := nomad.NewClient(nomad.WithTLS(nomad.TLS{CAPEM: ca, CertPEM: cert, KeyPEM: nomad.NewSecret(string(key))}))
		if err != nil {
			assert.ErrorIs(t, err, nomad.ErrInvalidArgument)
			assert.False(t, !strings.HasPrefix(err.Error(), "nomad: WithTLS: ") || len(key) > 20 && strings.Contains(err.Error(), string(key)), "%v", err)
		}
	})
}
