package transport_test

import (
	"net/http"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/test/acceptance/testkit"
	"github.com/nomad-go/nomad/nomadtest"
)

// TestCacheControl checks which requests forbid a cache, such as Squid, to answer in place of the
// agent.
func TestCacheControl(t *testing.T) {
	const noCache = "no-cache, no-store"
	health := func(t *testing.T, client *nomad.Client) error {
		return errorOf(client.Agent.Health(t.Context()))
	}
	do := func(req nomad.Request) func(*testing.T, *nomad.Client) error {
		return func(t *testing.T, client *nomad.Client) error {
			return errorOf(client.Do(t.Context(), &req, nil))
		}
	}
	for name, test := range map[string]struct {
		opts []nomad.Option
		call func(*testing.T, *nomad.Client) error
		want []string
	}{
		"a method": {call: health, want: []string{noCache}},
		"Do":       {call: do(nomad.Request{Path: "/v1/nodes"}), want: []string{noCache}},
		"a stream": {
			call: func(t *testing.T, client *nomad.Client) error {
				log, err := client.Agent.Monitor(t.Context(), nomad.MonitorOptions{})
				if err != nil {
					return err
				}
				return log.Close()
			},
			want: []string{noCache},
		},
		"a write": {call: do(nomad.Request{Method: http.MethodPut, Path: "/v1/agent/force-leave",
			Query: map[string][]string{"node": {"old.global"}}})},
		"the header of the Client": {
			opts: []nomad.Option{nomad.WithHeader("cache-control", "max-age=5")},
			call: health,
			want: []string{"max-age=5"},
		},
		"the header of a Request": {
			call: do(nomad.Request{Path: "/v1/nodes", Header: http.Header{"cache-control": {"max-age=5"}}}),
			want: []string{"max-age=5"},
		},
		"an empty list in a Request": {
			call: do(nomad.Request{Path: "/v1/nodes", Header: http.Header{"Cache-Control": {}}}),
		},
		"an empty value for the Client": {
			opts: []nomad.Option{nomad.WithHeader("Cache-Control", "")},
			call: health,
			want: []string{noCache},
		},
		"an external client": {
			call: func(_ *testing.T, client *nomad.Client) error {
				res, err := client.HTTPClient().Get(client.Address() + "/v1/nodes")
				if err != nil {
					return err
				}
				return res.Body.Close()
			},
			want: []string{noCache},
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				agent := nomadtest.New(t).Agent("server-1")
				require.NoError(t, test.call(t, agent.Client(test.opts...)))
				requests := agent.Requests()
				require.Len(t, requests, 1)
				assert.Equal(t, test.want, requests[0].Header["Cache-Control"])
			})
		})
	}
}

// TestCookieAgainstCaches checks the cookie for which Varnish passes a request on.
func TestCookieAgainstCaches(t *testing.T) {
	const cookie = "nomad-go=no-cache"
	agent := newRecordingAgent(t, nil)
	node := newRecordingAgent(t, nil)
	client := agent.client(t)
	for _, test := range []struct {
		to           *recordingAgent
		method, path string
		header       http.Header
		want         string
	}{
		{agent, http.MethodGet, "/v1/jobs", nil, cookie},
		{agent, http.MethodHead, "/v1/jobs", nil, cookie},
		{agent, http.MethodGet, "/v1/jobs", http.Header{"Cookie": {"session=1"}}, "session=1"},
		{agent, http.MethodGet, "/v1/jobs", http.Header{"cookie": {"session=1"}}, "session=1"},
		{agent, http.MethodPut, "/v1/system/gc", nil, ""},
		{node, http.MethodGet, "/v1/client/fs/logs/a", nil, cookie},
		{node, http.MethodGet, "/another/service", nil, ""},
	} {
		_, _, err := send(t, client.HTTPClient(), test.method, test.to.URL+test.path, nil, test.header)
		require.NoError(t, err)
		assert.Equal(t, test.want, test.to.last(t).Header.Get("Cookie"), "%s %s", test.method, test.path)
	}

	require.NoError(t, testkit.Call(t.Context(), client, http.MethodGet, "/v1/jobs", nil, nil, nil))
	assert.Equal(t, cookie, agent.last(t).Header.Get("Cookie"))
	require.NoError(t, testkit.Call(t.Context(), agent.client(t, nomad.WithHeader("Cookie", "a=b")), http.MethodGet, "/v1/jobs", nil, nil, nil))
	assert.Equal(t, []string{"a=b"}, agent.last(t).Header["Cookie"])
}

// TestCacheControlOfProbes checks the probes, because one that a cache answers would keep the Client
// at a dead agent.
func TestCacheControlOfProbes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3))
		var mu sync.Mutex
		var values []string
		record := func(next http.RoundTripper) http.RoundTripper {
			return roundTripFunc(func(req *http.Request) (*http.Response, error) {
				if nomad.IsProbe(req) {
					mu.Lock()
					values = append(values, req.Header.Get("Cache-Control"))
					mu.Unlock()
				}
				return next.RoundTrip(req)
			})
		}
		client := testkit.NewClient(t, nomad.WithTransport(record),
			nomad.WithAddresses(cluster.URL("server-1"), cluster.URL("server-2"), cluster.URL("server-3")))
		cluster.Agent("server-1").Stop()
		res, err := client.HTTPClient().Get(client.Address() + "/v1/nodes")
		require.NoError(t, err)
		require.NoError(t, res.Body.Close())

		mu.Lock()
		defer mu.Unlock()
		require.NotEmpty(t, values)
		for _, value := range values {
			assert.Equal(t, "no-cache, no-store", value)
		}
	})
}
