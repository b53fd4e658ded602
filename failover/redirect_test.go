package failover_test

import (
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-go/nomad"
)

// startRedirector starts a gateway that redirects every request to the same path below /moved, where
// the agent responds, and returns its address. If compresses is set, the page that comes with the
// redirect is compressed.
func startRedirector(t *testing.T, a *agent, status int, compresses bool) string {
	a.prefix = "/moved"
	gateway := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.URL.Path, a.prefix) {
			a.ServeHTTP(w, r)
			return
		}
		w.Header().Set("Location", a.prefix+r.URL.RequestURI())
		page := io.Writer(w)
		if compresses {
			w.Header().Set("Content-Encoding", "gzip")
			z := gzip.NewWriter(w)
			defer z.Close()
			page = z
		}
		w.WriteHeader(status)
		io.WriteString(page, "<html>moved</html>")
	}))
	t.Cleanup(gateway.Close)
	return gateway.URL
}

// deleteToken makes a write that expects no response, so the official client takes any 200 for its
// success.
func deleteToken(client *api.Client) error {
	_, err := client.ACLTokens().Delete("accessor", nil)
	return err
}

func TestRedirectDoesNotTurnWriteIntoGet(t *testing.T) {
	writes := map[string]func(*api.Client) error{
		http.MethodDelete: deleteToken,
		http.MethodPut: func(client *api.Client) error {
			_, err := client.Raw().Write("/v1/acl/token/accessor", "body", nil, nil)
			return err
		},
	}
	configs := map[string]func(address string) *api.Config{
		"one address": func(address string) *api.Config { return &api.Config{Address: address} },
		"a list": func(address string) *api.Config {
			return &api.Config{Address: address + "," + deadAddress(t)}
		},
		"an HTTP client": func(address string) *api.Config {
			return &api.Config{Address: address, HttpClient: new(http.Client)}
		},
	}
	for _, status := range []int{http.StatusMovedPermanently, http.StatusFound, http.StatusSeeOther} {
		for _, compresses := range []bool{false, true} {
			for name, config := range configs {
				t.Run(fmt.Sprintf("%d, compressed %t, %s", status, compresses, name), func(t *testing.T) {
					a := startAgent(t)
					client := newClient(t, config(startRedirector(t, a, status, compresses)))
					for method, write := range writes {
						err := write(client)
						want := "it would turn the " + method + " into a GET"
						if !errors.Is(err, nomad.ErrRedirect) || !strings.Contains(err.Error(), want) {
							t.Fatalf("%s: error = %v; want ErrRedirect with %q", method, err, want)
						}
						// A gateway can also redirect after Nomad has applied the write.
						if !errors.Is(nomad.Classify(err), nomad.ErrOutcomeUnknown) {
							t.Errorf("%s: Classify(%v) is not ErrOutcomeUnknown", method, err)
						}
					}
					if r := a.last("/accessor"); r != nil {
						t.Errorf("the agent got a %s; want no request", r.Method)
					}
					listJobs(t, client) // A read still follows the redirect.
				})
			}
		}
	}
}

func TestRedirectAfterRedirectDoesNotTurnWriteIntoGet(t *testing.T) {
	gateway := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/v1/acl/token/accessor":
			http.Redirect(w, r, "/second", http.StatusTemporaryRedirect)
		case "/second":
			http.Redirect(w, r, "/third", http.StatusFound)
		}
	}))
	defer gateway.Close()
	if err := deleteToken(newClient(t, &api.Config{Address: gateway.URL})); !errors.Is(err, nomad.ErrRedirect) {
		t.Errorf("error = %v; want ErrRedirect", err)
	}
}

func TestWriteFollowsRedirectThatKeepsMethod(t *testing.T) {
	for _, status := range []int{http.StatusTemporaryRedirect, http.StatusPermanentRedirect} {
		a := startAgent(t)
		client := newClient(t, &api.Config{Address: startRedirector(t, a, status, false)})
		if err := deleteToken(client); err != nil {
			t.Fatalf("%d: %v", status, err)
		}
		if r := a.last("/accessor"); r == nil || r.Method != http.MethodDelete {
			t.Errorf("%d: the agent got %v; want a DELETE", status, r)
		}
	}
}

// Package http takes an empty Method for a GET. It fills that in after a 302, but not after a 307.
func TestEmptyMethodFollowsRedirect(t *testing.T) {
	type withDo interface {
		Do(*http.Request) (*http.Response, error)
	}
	for _, status := range []int{http.StatusFound, http.StatusTemporaryRedirect} {
		a := startAgent(t)
		address := startRedirector(t, a, status, false)
		raw, ok := any(newClient(t, &api.Config{Address: address}).Raw()).(withDo)
		if !ok {
			t.Skip("this version of the official client has no Raw.Do")
		}
		req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, address+"/v1/jobs", nil)
		if err != nil {
			t.Fatal(err)
		}
		req.Method = ""
		res, err := raw.Do(req)
		if err != nil {
			t.Fatalf("%d: %v", status, err)
		}
		res.Body.Close()
		if r := a.last("/v1/jobs"); r == nil || r.Method != http.MethodGet {
			t.Errorf("%d: the agent got %v; want a GET", status, r)
		}
	}
}

func TestOwnCheckRedirectDecides(t *testing.T) {
	a := startAgent(t)
	followAll := &http.Client{CheckRedirect: func(*http.Request, []*http.Request) error { return nil }}
	address := startRedirector(t, a, http.StatusFound, false)
	if err := deleteToken(newClient(t, &api.Config{Address: address, HttpClient: followAll})); err != nil {
		t.Fatal(err)
	}
	if r := a.last("/accessor"); r == nil || r.Method != http.MethodGet {
		t.Errorf("the agent got %v; want a GET", r)
	}
}

func TestRedirectLoopEnds(t *testing.T) {
	var requests atomic.Int32
	gateway := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		// The loop ends by itself, so that a client without a limit fails the test and does not hang.
		if requests.Add(1) < 100 {
			http.Redirect(w, r, r.URL.Path, http.StatusFound)
		}
	}))
	defer gateway.Close()
	_, _, err := newClient(t, &api.Config{Address: gateway.URL}).Jobs().List(nil)
	if !errors.Is(err, nomad.ErrRedirect) || requests.Load() != 6 {
		t.Errorf("error = %v after %d requests; want ErrRedirect after 6", err, requests.Load())
	}
}

func TestRedirectToAnotherHostIsRefused(t *testing.T) {
	for _, status := range []int{http.StatusFound, http.StatusTemporaryRedirect} {
		other := startAgent(t)
		gateway := httptest.NewServer(http.RedirectHandler(other.URL+"/login", status))
		defer gateway.Close()
		client := newClient(t, &api.Config{Address: gateway.URL, SecretID: "token"})
		_, _, err := client.Jobs().List(nil)
		for _, err := range []error{err, deleteToken(client)} {
			if !errors.Is(err, nomad.ErrRedirect) {
				t.Errorf("%d: error = %v; want ErrRedirect", status, err)
			}
		}
		if other.last("") != nil {
			t.Errorf("%d: the other host got a request", status)
		}
	}
}

// The official client accepts these addresses, although package nomad does not. That a redirected
// write fails shows that they do not get the plain official client.
func TestUnusualAddresses(t *testing.T) {
	redirect := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/login" {
			http.Redirect(w, r, "/login", http.StatusFound)
		}
	})
	check := func(t *testing.T, address string) {
		if err := deleteToken(newClient(t, &api.Config{Address: address})); !errors.Is(err, nomad.ErrRedirect) {
			t.Errorf("error = %v; want ErrRedirect", err)
		}
	}
	t.Run("no host", func(t *testing.T) {
		gateway := httptest.NewServer(redirect)
		defer gateway.Close()
		check(t, strings.Replace(gateway.URL, "127.0.0.1", "", 1))
	})
	t.Run("a socket with one slash", func(t *testing.T) {
		listener, path := listenOnSocket(t)
		gateway := &http.Server{Handler: redirect}
		go gateway.Serve(listener)
		defer gateway.Close()
		check(t, "unix:"+path)
	})
}
