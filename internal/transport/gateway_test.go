package transport_test

import (
	"compress/gzip"
	"context"
	"io"
	"maps"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/test/acceptance/testkit"
)

// emptyWrites are the calls that Nomad answers with an empty success.
var emptyWrites = map[string]func(context.Context, *nomad.Client) error{
	"ForceLeave":    func(ctx context.Context, c *nomad.Client) error { return c.Agent.ForceLeave(ctx, "gone.global") },
	"UpdateServers": func(ctx context.Context, c *nomad.Client) error { return c.Agent.UpdateServers(ctx, "10.0.0.1:4647") },
	"Reload":        func(ctx context.Context, c *nomad.Client) error { return c.Agent.Reload(ctx) },
	"Do": func(ctx context.Context, c *nomad.Client) error {
		return errorOf(c.Do(ctx, &nomad.Request{Method: http.MethodDelete, Path: "/v1/client/gc"}, nil))
	},
	"Do into bytes": func(ctx context.Context, c *nomad.Client) error {
		return errorOf(c.Do(ctx, &nomad.Request{Method: http.MethodDelete, Path: "/v1/client/gc"}, new([]byte)))
	},
	"HTTPClient": func(ctx context.Context, c *nomad.Client) error {
		req, err := http.NewRequestWithContext(ctx, http.MethodDelete, c.Address()+"/v1/client/gc", nil)
		if err != nil {
			return err
		}
		res, err := c.HTTPClient().Do(req)
		if err != nil {
			return err
		}
		return res.Body.Close()
	},
}

func TestWebPageIsNoSuccess(t *testing.T) {
	const page = "<!DOCTYPE html><title>Sign in</title>"
	with := func(contentType, body string) http.HandlerFunc {
		return func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", contentType)
			io.WriteString(w, body)
		}
	}
	for kind, gateway := range map[string]http.HandlerFunc{
		"a page":            with("text/html", page),
		"a mislabeled page": with("text/plain", "\ufeff\r\n"+page),
		"text as HTML":      with("text/html; charset=utf-8", "Please sign in"),
		"a compressed page": func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Encoding", "gzip")
			z := gzip.NewWriter(w)
			io.WriteString(z, page)
			z.Close()
		},
	} {
		for name, write := range emptyWrites {
			testkit.InBubble(t, name+" with "+kind, gateway, func(t *testing.T, client *nomad.Client) {
				err := write(t.Context(), client)
				assert.ErrorIs(t, err, nomad.ErrInvalidResponse)
				assert.ErrorIs(t, err, nomad.ErrOutcomeUnknown)
				assert.ErrorContains(t, err, "it is a web page")
			})
		}
	}
}

// Flask labels every response as HTML, and a program can log in to a gateway through HTTPClient.
func TestResponsesThatAreNoSignInPage(t *testing.T) {
	for _, test := range []struct{ method, path, body string }{
		{http.MethodPut, "/v1/job/a/dispatch", `{"DispatchedJobID":"a/1"}`},
		{http.MethodDelete, "/v1/acl/token/a", ""},
		{http.MethodPost, "/login", "<html>Welcome</html>"},
		{http.MethodGet, "/v1/client/fs/cat/a", "<html>a file</html>"},
	} {
		agent := testkit.Responding(http.StatusOK, "text/html", test.body)
		testkit.InBubble(t, test.path, agent, func(t *testing.T, client *nomad.Client) {
			get(t, client.HTTPClient(), client.Address()+"/v1/jobs")
			_, body, err := send(t, client.HTTPClient(), test.method, client.Address()+test.path, nil, nil)
			assert.NoError(t, err)
			assert.Equal(t, test.body, body)
		})
	}
}

func TestCaddyThatForwardsOnlyReads(t *testing.T) {
	caddy := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Server", "Caddy")
		if r.Method == http.MethodGet {
			w.Header().Set("Vary", "Accept-Encoding")
			io.WriteString(w, `"10.0.0.1:4647"`)
		}
	})
	for name, write := range emptyWrites {
		testkit.InBubble(t, name, caddy, func(t *testing.T, client *nomad.Client) {
			err := write(t.Context(), client)
			assert.ErrorIs(t, err, nomad.ErrInvalidResponse)
			assert.ErrorContains(t, err, "none of its routes matches")
		})
	}
}

// Caddy answers every request with an empty 200 if none of its sites matches.
func TestCaddyWithoutMatchingSite(t *testing.T) {
	caddy := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.Header().Set("Server", "Caddy") })
	for name, write := range emptyWrites {
		testkit.InBubble(t, name, caddy, func(t *testing.T, client *nomad.Client) {
			err := write(t.Context(), client)
			assert.ErrorIs(t, err, nomad.ErrInvalidResponse)
			assert.ErrorContains(t, err, "none of its sites matches")
		})
	}
}

// These responses resemble that of Caddy, but come from an agent or from a program's fake agent.
func TestEmptySuccessIsAccepted(t *testing.T) {
	caddy := http.Header{"Server": {"Caddy"}}
	leader := func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, `"10.0.0.1:4647"`) }
	denied := func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusForbidden) }
	hangs := func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }
	for source, test := range map[string]struct {
		header http.Header
		probe  http.HandlerFunc // It is nil if no probe may be sent.
	}{
		"a fake agent":                  {nil, nil},
		"a fake agent in Python":        {http.Header{"Server": {"BaseHTTP/0.6"}}, nil},
		"an agent behind Caddy":         {http.Header{"Server": {"Caddy"}, "Vary": {"Accept-Encoding"}}, nil},
		"the task API with an index":    {http.Header{"Server": {"Caddy"}, "X-Nomad-Index": {"7"}}, nil},
		"the task API behind Caddy":     {caddy, leader},
		"a Caddy that denies the probe": {caddy, denied},
		"a probe that hangs":            {caddy, hangs},
	} {
		for name, write := range emptyWrites {
			var writes atomic.Int32
			agent := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				maps.Copy(w.Header(), test.header)
				if !nomad.IsProbe(r) {
					writes.Add(1)
				} else if assert.NotNil(t, test.probe, "%s gets a probe after %s", source, name) {
					test.probe(w, r)
				}
			})
			testkit.InBubble(t, name+" at "+source, agent, func(t *testing.T, client *nomad.Client) {
				began := time.Now()
				assert.NoError(t, write(t.Context(), client))
				assert.EqualValues(t, 1, writes.Load())
				assert.LessOrEqual(t, time.Since(began), 2*time.Second)
			})
		}
	}
}
