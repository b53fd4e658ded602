package transport_test

import (
	"io"
	"maps"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/memnet"
	"github.com/nomad-go/nomad/internal/test/acceptance/testkit"
)

// A journal plays the agents of a region. It records pings, and the bodies of writes.
type journal struct {
	header http.Header

	mu      sync.Mutex
	entries []string
}

func (j *journal) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	maps.Copy(w.Header(), j.header)
	j.mu.Lock()
	defer j.mu.Unlock()
	switch body, _ := io.ReadAll(r.Body); {
	case r.Method == http.MethodOptions:
		j.entries = append(j.entries, "ping")
	case r.URL.Path == "/v1/status/leader":
		io.WriteString(w, `"127.0.0.1:4647"`)
	case r.URL.Path == "/v1/status/peers":
		io.WriteString(w, `["127.0.0.1:4647","127.0.0.2:4647"]`)
	default:
		j.entries = append(j.entries, string(body))
		io.WriteString(w, `{"EvalID":"1"}`)
	}
}

func (j *journal) String() string {
	j.mu.Lock()
	defer j.mu.Unlock()
	return strings.Join(j.entries, " ")
}

// serveInMemory serves an address in the caller's bubble. The handler gets pings too.
func serveInMemory(t *testing.T, handler http.Handler, address string) {
	listener, err := memnet.Listen("tcp", address)
	require.NoError(t, err)
	server := &http.Server{Handler: handler, DisableGeneralOptionsHandler: true}
	go server.Serve(listener)
	t.Cleanup(func() {
		server.Close()
		listener.Close()
		memnet.Release(address)
	})
}

// writeOnNewConnection closes the Client's idle connections, and sends a write.
func writeOnNewConnection(t *testing.T, client *nomad.Client, req nomad.Request, body string) {
	synctest.Wait()
	client.HTTPClient().CloseIdleConnections()
	req.Method = http.MethodPut
	req.Body = []byte(body)
	require.NoError(t, errorOf(client.Do(t.Context(), &req, nil)))
}

var (
	markOfNomad     = http.Header{"Vary": {"Accept-Encoding"}}
	idempotentWrite = nomad.Request{Path: "/v1/jobs", Idempotent: true}
)

const twoAgents = "127.0.0.1:4646,127.0.0.2:4646"

// An agent without file descriptors reads what has arrived on new connections only when it has recovered.
func TestIdempotentWriteAtStarvedAgent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		region := &journal{header: markOfNomad}
		starves := time.Now().Add(time.Second)
		recovers := starves.Add(time.Minute)
		serveInMemory(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if time.Now().After(starves) {
				time.Sleep(time.Until(recovers))
			}
			region.ServeHTTP(w, r)
		}), "127.0.0.1:4646")
		serveInMemory(t, region, "127.0.0.2:4646")
		client := testkit.NewClient(t, nomad.WithAddresses(twoAgents))
		require.NoError(t, errorOf(client.Status.Leader(t.Context())))

		time.Sleep(2 * time.Second)
		writeOnNewConnection(t, client, idempotentWrite, "old")
		require.Equal(t, "http://127.0.0.2:4646", client.CurrentAddress())
		writeOnNewConnection(t, client, idempotentWrite, "new")
		time.Sleep(time.Until(recovers) + time.Second)
		assert.Equal(t, []string{"old", "new"}, strings.Fields(strings.ReplaceAll(region.String(), "ping", "")))
	})
}

func TestPingBeforeRepeatableWrite(t *testing.T) {
	for name, test := range map[string]struct {
		addresses string
		header    http.Header
		req       nomad.Request
		want      string
	}{
		"agents":             {twoAgents, markOfNomad, idempotentWrite, "ping write"},
		"one agent":          {"127.0.0.1:4646", markOfNomad, idempotentWrite, "write"},
		"fake agents":        {twoAgents, nil, idempotentWrite, "write"},
		"proxies":            {twoAgents, http.Header{"Vary": {"Accept-Encoding"}, "Server": {"gateway"}}, idempotentWrite, "write"},
		"a plain write":      {twoAgents, markOfNomad, nomad.Request{Path: "/v1/jobs"}, "write"},
		"a read that is PUT": {twoAgents, markOfNomad, nomad.Request{Path: "/v1/job/web/plan"}, "write"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				region := &journal{header: test.header}
				for address := range strings.SplitSeq(test.addresses, ",") {
					serveInMemory(t, region, address)
				}
				client := testkit.NewClient(t, nomad.WithAddresses(test.addresses))
				require.NoError(t, errorOf(client.Status.Leader(t.Context())))
				writeOnNewConnection(t, client, test.req, "write")
				assert.Equal(t, test.want, region.String())
			})
		})
	}
}
