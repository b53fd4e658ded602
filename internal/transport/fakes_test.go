package transport_test

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/test/acceptance/testkit"
	"github.com/nomad-go/nomad/nomadtest"
)

// TestFakeWithLeaderHeader has the fake agent of a program's test. It sets the headers of Nomad's reads, and fails twice.
func TestFakeWithLeaderHeader(t *testing.T) {
	var calls atomic.Int32
	fake := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		assert.Equal(t, "/v1/jobs", r.URL.Path)
		w.Header().Set("X-Nomad-Index", "7")
		w.Header().Set("X-Nomad-LastContact", "0")
		w.Header().Set("X-Nomad-KnownLeader", "true")
		if calls.Add(1) <= 2 {
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		io.WriteString(w, `[{"ID":"web"}]`)
	}))
	defer fake.Close()
	client, err := nomad.NewClient(nomad.WithAddress(fake.URL))
	require.NoError(t, err)
	defer client.Close()
	require.NoError(t, getPath(t.Context(), client, "/v1/jobs"))
	assert.EqualValues(t, 3, calls.Load())
}

// TestFaultsOfNomadtest has a program's test that lets the first attempt and the four retries fail.
func TestFaultsOfNomadtest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agent := nomadtest.New(t).Agent("server-1")
		client := agent.Client()
		require.NoError(t, getPath(t.Context(), client, "/v1/jobs"))
		agent.Inject(nomadtest.Status(503, ""), nomadtest.Times(1+nomad.DefaultRetries))
		assert.ErrorIs(t, getPath(t.Context(), client, "/v1/jobs"), nomad.ErrUnavailable)
	})
}

// TestOutageOfFake has the fake agent of a program's test, which fails for ever after one success. It gets the retries, and no other request.
func TestOutageOfFake(t *testing.T) {
	var paths []string
	agent := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		paths = append(paths, r.Method+" "+r.URL.Path)
		if r.Method == http.MethodGet {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	})
	testkit.InBubble(t, "it is not asked for the leader", agent, func(t *testing.T, client *nomad.Client) {
		b := &balanced{Client: client}
		require.NoError(t, b.write(t.Context()))
		took, err := timed(t.Context(), b.read)
		assert.ErrorIs(t, err, nomad.ErrUnavailable)
		assert.Less(t, took, 2500*time.Millisecond)
		require.NoError(t, b.write(t.Context()))
		assert.Equal(t, "PUT /v1/job/web,"+strings.Repeat("GET /v1/jobs,", 5)+"PUT /v1/job/web", strings.Join(paths, ","))
	})
}

// TestCloseOfFakeStream has a fake transport whose body ignores the context. Closing the stream must
// wait neither for the Read in progress nor for a timer.
func TestCloseOfFakeStream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fake := roundTripFunc(func(*http.Request) (*http.Response, error) {
			body, writer := io.Pipe()
			go io.WriteString(writer, "{}\n")
			return &http.Response{StatusCode: http.StatusOK, Header: http.Header{}, ContentLength: -1, Body: body}, nil
		})
		client := testkit.NewClient(t, nomad.WithHTTPClient(&http.Client{Transport: fake}))
		stream, err := client.Agent.Monitor(t.Context(), nomad.MonitorOptions{})
		require.NoError(t, err)
		readErr := make(chan error)
		go func() { readErr <- errorOf(io.ReadAll(stream)) }()
		synctest.Wait()

		began := time.Now()
		require.NoError(t, stream.Close())
		assert.ErrorIs(t, <-readErr, nomad.ErrClosed)
		assert.Zero(t, time.Since(began))
	})
}
