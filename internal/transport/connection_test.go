package transport_test

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/test/acceptance/testkit"
)

// TestRedirects checks which redirects are followed. No request goes to another host, or without TLS.
func TestRedirects(t *testing.T) {
	for _, test := range []struct {
		status   int
		location string
		get, put bool // whether the redirect is followed
	}{
		{301, "/v1/there", true, false}, {302, "/v1/there", true, false}, {303, "/v1/there", true, false},
		{307, "/v1/there", true, true}, {308, "/v1/there", true, true}, {307, "https://agent.invalid:443/v1/there", true, true},
		{307, "http://agent.invalid/v1/there", false, false}, {307, "//other.invalid/v1/there", false, false},
		{307, "ftp://agent.invalid/", false, false}, {307, "/v1/x", false, false},
	} {
		client := testkit.NewClient(t, nomad.WithAddress("https://agent.invalid"), nomad.WithToken("t"), testkit.WithResponses(func(r *http.Request) (int, http.Header, string) {
			assert.Equal(t, "https agent.invalid t", r.URL.Scheme+" "+r.URL.Hostname()+" "+r.Header.Get("X-Nomad-Token"))
			if r.URL.Path == "/v1/there" {
				return 200, nil, ""
			}
			return test.status, http.Header{"Location": {test.location}}, ""
		}))
		for method, isFollowed := range map[string]bool{"GET": test.get, "PUT": test.put} {
			err := testkit.Call(t.Context(), client, method, "/v1/x", nil, nil, nil)
			assert.Equal(t, isFollowed, err == nil, "%s %d %s", method, test.status, test.location)
			assert.Equal(t, !isFollowed, errors.Is(err, nomad.ErrRedirect), "%s %d %s", method, test.status, test.location)
		}
	}
}

// TestRedirectOfJobNamedUI has a gateway that redirects from http to https.
func TestRedirectOfJobNamedUI(t *testing.T) {
	gateway := testkit.WithResponses(func(r *http.Request) (int, http.Header, string) {
		switch {
		case r.URL.Scheme == "http":
			return http.StatusPermanentRedirect, http.Header{"Location": {"https://agent.invalid" + r.URL.Path}}, ""
		case r.URL.Path == "/v2/unknown":
			return http.StatusTemporaryRedirect, http.Header{"Location": {"/ui/"}}, ""
		}
		return http.StatusOK, nil, `{"ID":"ui"}`
	})
	client := testkit.NewClient(t, nomad.WithAddress("http://agent.invalid"), gateway)
	for _, path := range []string{"/v1/job/ui", "/v1/job/ui/allocations"} {
		assert.NoError(t, testkit.Call(t.Context(), client, "GET", path, nil, nil, nil))
		assert.JSONEq(t, `{"ID":"ui"}`, get(t, client.HTTPClient(), client.Address()+path))
	}
	assert.ErrorIs(t, testkit.Call(t.Context(), client, "GET", "/v2/unknown", nil, nil, nil), nomad.ErrUnsupported)
}

// TestCleanedNames has the router of an agent redirect a name with // in it to another name, with the status of Nomad 1.6.3 and 1.11.3.
func TestCleanedNames(t *testing.T) {
	for _, status := range []int{http.StatusMovedPermanently, http.StatusTemporaryRedirect} {
		client := testkit.NewClient(t, testkit.WithResponses(func(r *http.Request) (int, http.Header, string) {
			assert.Equal(t, "/v1/var/a//b", r.URL.Path)
			return status, http.Header{"Location": {"/v1/var/a/b"}}, ""
		}))
		for _, method := range []string{"GET", "PUT"} {
			assert.ErrorIs(t, testkit.Call(t.Context(), client, method, "/v1/var/a%2F%2Fb", nil, nil, nil), nomad.ErrRedirect)
			req, err := http.NewRequestWithContext(t.Context(), method, client.Address()+"/v1/var/a//b", nil)
			require.NoError(t, err)
			res, err := client.HTTPClient().Do(req)
			if !assert.ErrorIs(t, err, nomad.ErrRedirect) {
				res.Body.Close()
			}
		}
	}
}

// TestHTTP2IsNotOffered uses a TLS configuration that offers HTTP/2, which the client does not speak.
func TestHTTP2IsNotOffered(t *testing.T) {
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprintf(w, "%q", r.Proto)
	}))
	server.EnableHTTP2 = true
	server.StartTLS()
	defer server.Close()
	config := server.Client().Transport.(*http.Transport).TLSClientConfig.Clone()
	config.NextProtos = []string{"h2", "http/1.1"}
	var proto string
	client := testkit.NewClient(t, nomad.WithAddress(server.URL), nomad.WithTLSConfig(config))
	require.NoError(t, testkit.Call(t.Context(), client, http.MethodGet, "/v1/x", nil, nil, &proto))
	assert.Equal(t, "HTTP/1.1", proto)
}

// TestMaxConns counts the connections of many concurrent calls.
func TestMaxConns(t *testing.T) {
	agent := newRecordingAgent(t, func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, "[]") })
	client := agent.client(t, nomad.WithMaxConns(3))
	var group sync.WaitGroup
	for range 50 {
		group.Go(func() {
			_, err := client.Agent.Servers(t.Context())
			assert.NoError(t, err)
		})
	}
	group.Wait()
	assert.LessOrEqual(t, agent.count.All.Load(), int64(3))
}
