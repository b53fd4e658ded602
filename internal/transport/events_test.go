package transport_test

import (
	"errors"
	"io"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/test/acceptance/testkit"
	"github.com/nomad-go/nomad/nomadtest"
)

// TestHTTPClientEventsBegin has an agent at which the event stream does not begin, in each way. It is opened at the next one.
func TestHTTPClientEventsBegin(t *testing.T) {
	ends := func(http.ResponseWriter, *http.Request, http.HandlerFunc) {}
	isSilent := func(w http.ResponseWriter, r *http.Request, _ http.HandlerFunc) {
		w.(http.Flusher).Flush()
		<-r.Context().Done()
	}
	for _, fault := range []nomadtest.Fault{ends, isSilent, nomadtest.Status(500, "EventBroker not configured")} {
		synctest.Test(t, func(t *testing.T) {
			cluster, client := three(t)
			cluster.Agent("server-1").Inject(fault, nomadtest.On("/v1/event/stream"))
			res, err := client.HTTPClient().Get(client.Address() + "/v1/event/stream")
			require.NoError(t, err)
			defer res.Body.Close()
			first := make([]byte, 2)
			_, err = io.ReadFull(res.Body, first)
			require.NoError(t, err)
			assert.Equal(t, "{}", string(first))
		})
	}
}

// TestHTTPClientEventsOfRegion has an agent that ends a stream without a byte, whatever the reason is. The Client finds out if that is the region.
func TestHTTPClientEventsOfRegion(t *testing.T) {
	for region, want := range map[string]error{"eu": nomad.ErrUnavailable, "mars": nomad.ErrNotFound, "global": nomad.ErrPermissionDenied} {
		synctest.Test(t, func(t *testing.T) {
			cluster := nomadtest.New(t, nomadtest.Servers(1), nomadtest.Servers(1, nomadtest.Region("eu")))
			cluster.Agent("server-2").Stop()
			cluster.Agent("server-1").Inject(nomadtest.Status(200, ""), nomadtest.On("/v1/event/stream"))
			client := cluster.Client("server-1", nomad.WithRegion(region), nomad.WithRetries(0))
			_, err := client.HTTPClient().Get(client.Address() + "/v1/event/stream")
			assert.ErrorIs(t, err, want, region)
			assert.Equal(t, region == "global", errors.Is(err, nomad.ErrPermissionDenied), region)
		})
	}
}

// TestHTTPClientRefusedEvents has event streams as agents begin them since Nomad 1.11.2: with the status 200, also if they refuse them.
func TestHTTPClientRefusedEvents(t *testing.T) {
	agent := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.(http.Flusher).Flush()
		switch r.Header.Get("X-Nomad-Token") {
		case "right":
			io.WriteString(w, "{}\n")
		case "node":
			<-r.Context().Done()
		default:
			time.Sleep(20 * time.Second)
		}
	})
	for token, want := range map[string]error{"right": nil, "wrong": nomad.ErrPermissionDenied, "node": nomad.ErrStreamStalled} {
		testkit.InBubble(t, token, agent, func(t *testing.T, client *nomad.Client) {
			client, err := client.With(nomad.WithToken(token))
			require.NoError(t, err)
			_, text, err := send(t, client.HTTPClient(), http.MethodGet, client.Address()+"/v1/event/stream", nil, nil)
			assert.ErrorIs(t, err, want)
			assert.Equal(t, want == nil, text == "{}\n")
		})
	}
}

// TestSilentStreams has an agent that hangs after it has begun to send events, or before it responds to a blocking query.
func TestSilentStreams(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agent := nomadtest.New(t).Agent("server-1")
		agent.Inject(func(w http.ResponseWriter, r *http.Request, _ http.HandlerFunc) {
			if !r.URL.Query().Has("wait") {
				io.WriteString(w, "{}\n")
				w.(http.Flusher).Flush()
			}
			<-r.Context().Done()
		})
		client := agent.Client()
		began := time.Now()
		res, err := client.HTTPClient().Get(client.Address() + "/v1/event/stream?index=7")
		require.NoError(t, err)
		defer res.Body.Close()
		events, err := io.ReadAll(res.Body)
		assert.Equal(t, "{}\n", string(events))
		assert.ErrorIs(t, err, nomad.ErrStreamStalled)
		assert.Equal(t, 75*time.Second, time.Since(began))
		began = time.Now()
		_, err = client.HTTPClient().Get(client.Address() + "/v1/nodes?index=7&wait=16s")
		assert.ErrorIs(t, err, nomad.ErrUnavailable)
		assert.Equal(t, 47*time.Second, time.Since(began)) // its wait and a sixteenth, and WithTimeout
	})
}

// TestHTTPClientEventsWithGzip asks for a compressed stream, as the official client does. The first
// agent refuses it without a byte, so it is opened at the next one.
func TestHTTPClientEventsWithGzip(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.ACLs(), nomadtest.Version("1.11.2"))
		refusal := cluster.Agent("server-1").Inject(func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
			r.Header.Set("X-Nomad-Token", nomadtest.UnknownToken)
			next(w, r)
		}, onEventStream)
		addresses := nomad.WithAddresses(cluster.URL("server-1"), cluster.URL("server-2"))
		client := cluster.Client("server-1", addresses, nomad.WithCompression(true))
		req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, client.Address()+"/v1/event/stream", nil)
		require.NoError(t, err)
		req.Header.Set("Accept-Encoding", "gzip")
		res, err := client.HTTPClient().Do(req)
		require.NoError(t, err)
		defer res.Body.Close()
		require.Equal(t, 1, refusal.Hits())
		first := make([]byte, 2)
		_, err = io.ReadFull(res.Body, first)
		require.NoError(t, err)
		assert.Equal(t, "{}", string(first))
	})
}
