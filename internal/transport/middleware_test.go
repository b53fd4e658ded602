package transport_test

import (
	"context"
	"net"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/memnet"
	"github.com/nomad-go/nomad/internal/test/acceptance/testkit"
	"github.com/nomad-go/nomad/nomadtest"
)

// This file has the cluster and the middleware for the tests in sends_test.go and
// progress_test.go.

const dispatchPath = "/v1/job/pay/dispatch"

func dispatch(ctx context.Context, client *nomad.Client) error {
	return testkit.Call(ctx, client, http.MethodPut, dispatchPath, nil, struct{}{}, nil)
}

// A dispatchCluster has three servers, and counts the dispatches that they apply.
type dispatchCluster struct {
	*nomadtest.Cluster
	first   *nomadtest.Agent
	applied atomic.Int32
}

// credentialsHost is the address of a server that is not an agent, and accepts every request.
const credentialsHost = "127.0.0.1:46480"

// withDispatchCluster runs a subtest in simulated time, with a new dispatchCluster and a server at
// credentialsHost.
func withDispatchCluster(t *testing.T, name string, test func(*testing.T, *dispatchCluster)) {
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			other := &http.Server{Handler: testkit.Responding(http.StatusOK, "", "{}"), Protocols: new(http.Protocols)}
			other.Protocols.SetHTTP1(true)
			other.Protocols.SetUnencryptedHTTP2(true)
			go other.Serve(listenInMemory(t, credentialsHost))
			defer other.Close()
			cluster := nomadtest.New(t, nomadtest.Servers(3))
			test(t, &dispatchCluster{Cluster: cluster, first: cluster.Agent("server-1")})
		})
	})
}

// listenInMemory returns a listener that is closed when the test ends.
func listenInMemory(t *testing.T, address string) net.Listener {
	listener, err := memnet.Listen("tcp", address)
	require.NoError(t, err)
	t.Cleanup(func() {
		listener.Close()
		memnet.Release(address)
	})
	return listener
}

// answer makes the first server handle each of its next dispatches with one of the faults. It must
// be called before connect.
func (c *dispatchCluster) answer(faults ...nomadtest.Fault) {
	for _, fault := range faults {
		c.first.Inject(fault, nomadtest.On(dispatchPath), nomadtest.Times(1))
	}
}

// applyAnd returns a fault that applies a dispatch, and leaves the response to respond.
func (c *dispatchCluster) applyAnd(respond nomadtest.Fault) nomadtest.Fault {
	return func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
		if r.Method != http.MethodGet {
			c.applied.Add(1)
		}
		respond(w, r, next)
	}
}

// die is a fault that stops the first server before it has responded.
func (c *dispatchCluster) die(_ http.ResponseWriter, r *http.Request, _ http.HandlerFunc) {
	go c.first.Stop()
	<-r.Context().Done()
	panic(http.ErrAbortHandler)
}

// connect makes the servers apply all dispatches that answer has no fault for. It returns a Client
// that knows all servers, and has an idle connection to the first.
func (c *dispatchCluster) connect(t *testing.T, opts ...nomad.Option) *nomad.Client {
	for _, server := range c.Agents() {
		server.Inject(c.applyAnd(registersJob), nomadtest.On(dispatchPath))
	}
	client := testkit.NewClient(t, append([]nomad.Option{nomad.WithAddresses(urlsOf(c.Cluster)...)}, opts...)...)
	require.NoError(t, getPath(t.Context(), client, "/v1/jobs"))
	synctest.Wait()
	return client
}

// A middleware handles a dispatch, and sends its requests through next.
type middleware func(next http.RoundTripper, req *http.Request) (*http.Response, error)

// wrap returns a RoundTripper that passes dispatches to m, and all other requests to next.
func (m middleware) wrap(next http.RoundTripper) http.RoundTripper {
	return roundTripFunc(func(req *http.Request) (*http.Response, error) {
		if req.URL.Path != dispatchPath {
			return next.RoundTrip(req)
		}
		return m(next, req)
	})
}

// A setup returns the options with which a program gives middleware to a Client.
type setup func(middleware) []nomad.Option

func asWrapper(m middleware) []nomad.Option { return []nomad.Option{nomad.WithTransport(m.wrap)} }

func asWrapperOfPlainTransport(m middleware) []nomad.Option {
	return []nomad.Option{nomad.WithTransport(m.wrap), nomad.WithHTTPClient(&http.Client{Transport: plainTransport()})}
}

func asCustomTransport(m middleware) []nomad.Option {
	return []nomad.Option{nomad.WithHTTPClient(&http.Client{Transport: m.wrap(plainTransport())})}
}

var (
	wrapperSetups = map[string]setup{"WithTransport": asWrapper, "both options": asWrapperOfPlainTransport}
	allSetups     = map[string]setup{"WithTransport": asWrapper, "both options": asWrapperOfPlainTransport, "WithHTTPClient": asCustomTransport}
)

// plainTransport returns an http.Transport that connects only to agents in memory.
func plainTransport() *http.Transport {
	return &http.Transport{DialContext: memnet.DialContext(nil)}
}

// http2Transport is like plainTransport, but speaks HTTP/2 without TLS.
func http2Transport() *http.Transport {
	plain := plainTransport()
	plain.Protocols = new(http.Protocols)
	plain.Protocols.SetUnencryptedHTTP2(true)
	return plain
}

// rewound returns a copy of req with a new reader for its body.
func rewound(req *http.Request) *http.Request {
	again := req.Clone(req.Context())
	again.Body, _ = req.GetBody() // The body is in memory, so this cannot fail.
	return again
}

// retriesAfter returns middleware that sends a failed dispatch once more, after the given delay.
func retriesAfter(delay time.Duration) middleware {
	return func(next http.RoundTripper, req *http.Request) (*http.Response, error) {
		res, err := next.RoundTrip(req)
		if err == nil {
			if res.StatusCode == http.StatusOK {
				return res, nil
			}
			res.Body.Close()
		}
		time.Sleep(delay)
		return next.RoundTrip(rewound(req))
	}
}

// requestsFirst returns middleware that makes a request of its own, with the context of the
// dispatch, before it sends the dispatch. If target is only a path, that request goes to the agent.
func requestsFirst(method, target string) middleware {
	return func(next http.RoundTripper, req *http.Request) (*http.Response, error) {
		address, err := req.URL.Parse(target)
		if err != nil {
			return nil, err
		}
		own, err := http.NewRequestWithContext(req.Context(), method, address.String(), nil)
		if err != nil {
			return nil, err
		}
		res, err := next.RoundTrip(own)
		if err != nil {
			return nil, err
		}
		res.Body.Close()
		return next.RoundTrip(req)
	}
}
