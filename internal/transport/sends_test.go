package transport_test

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/http/httputil"
	"net/url"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/test/acceptance/testkit"
	"github.com/nomad-go/nomad/nomadtest"
)

var (
	lacksLeader = marked(http.StatusInternalServerError, "No cluster leader")
	denies      = marked(http.StatusForbidden, "Permission denied")
)

// The retry of the middleware ends with "connection refused", which proves nothing about the first
// send. Package failover has the same test for api.Config.HttpClient.
func TestRetryAfterAgentHasDied(t *testing.T) {
	for name, install := range allSetups {
		for _, addresses := range []int{1, 3} {
			withDispatchCluster(t, fmt.Sprintf("%s/addresses=%d", name, addresses), func(t *testing.T, c *dispatchCluster) {
				c.answer(c.applyAnd(c.die))
				opts := append(install(retriesAfter(time.Second)), nomad.WithAddresses(urlsOf(c.Cluster)[:addresses]...))
				err := dispatch(t.Context(), c.connect(t, opts...))
				assert.ErrorIs(t, err, nomad.ErrOutcomeUnknown)
				assert.ErrorIs(t, err, syscall.ECONNREFUSED)
				assert.EqualValues(t, 1, c.applied.Load())
			})
		}
	}
}

// An agent's refusal of the middleware's retry proves nothing about the first send either.
func TestRefusedRetryOfAppliedWrite(t *testing.T) {
	for _, row := range []struct {
		name           string
		failure, retry nomadtest.Fault
		want           error
	}{
		{"reset, then no leader", nomadtest.Reset(), lacksLeader, nomad.ErrNoLeader},
		{"reset, then 403", nomadtest.Reset(), denies, nomad.ErrPermissionDenied},
		{"408, then no leader", unmarked(http.StatusRequestTimeout, ""), lacksLeader, nomad.ErrNoLeader},
		{"429, then no leader", unmarked(http.StatusTooManyRequests, testkit.Refusal), lacksLeader, nomad.ErrNoLeader},
		{"500, then no leader", marked(http.StatusInternalServerError, "rpc error: EOF"), lacksLeader, nomad.ErrNoLeader},
		{"504, then no leader", unmarked(http.StatusGatewayTimeout, ""), lacksLeader, nomad.ErrNoLeader},
	} {
		for name, install := range allSetups {
			withDispatchCluster(t, name+"/"+row.name, func(t *testing.T, c *dispatchCluster) {
				c.answer(c.applyAnd(row.failure), row.retry)
				err := dispatch(t.Context(), c.connect(t, install(retriesAfter(time.Second))...))
				assert.ErrorIs(t, err, nomad.ErrOutcomeUnknown)
				assert.ErrorIs(t, err, row.want)
				assert.EqualValues(t, 1, c.applied.Load())
			})
		}
	}
}

// The sends of every write are counted, whatever its method, path and query.
func TestRefusedRetryOfOtherWrites(t *testing.T) {
	for writeName, write := range map[string]nomad.Request{
		"DELETE":            {Method: http.MethodDelete, Path: dispatchPath},
		"escaped slash":     {Method: http.MethodPut, Path: "/v1/job/pay%2Fdispatch"}, // It decodes to dispatchPath.
		"idempotency token": {Method: http.MethodPut, Path: dispatchPath, Query: url.Values{"idempotency_token": {"1"}}},
	} {
		write.Body = struct{}{}
		for name, install := range allSetups {
			withDispatchCluster(t, name+"/"+writeName, func(t *testing.T, c *dispatchCluster) {
				c.answer(c.applyAnd(nomadtest.Reset()), denies)
				_, err := c.connect(t, install(retriesAfter(time.Second))...).Do(t.Context(), &write, nil)
				assert.ErrorIs(t, err, nomad.ErrOutcomeUnknown)
				assert.ErrorIs(t, err, nomad.ErrPermissionDenied)
				assert.EqualValues(t, 1, c.applied.Load())
			})
		}
	}
}

// A wrapper that puts a prefix before the path, as for a proxy, still sends the same write.
func TestRetryWithPathPrefix(t *testing.T) {
	const prefixed = "/nomad" + dispatchPath
	addsPrefix := func(next http.RoundTripper, req *http.Request) (*http.Response, error) {
		req = rewound(req)
		req.URL.Path = prefixed
		return retriesAfter(time.Second)(next, req)
	}
	withDispatchCluster(t, "WithTransport", func(t *testing.T, c *dispatchCluster) {
		c.first.Inject(c.applyAnd(c.die), nomadtest.On(prefixed))
		assert.ErrorIs(t, dispatch(t.Context(), c.connect(t, asWrapper(addsPrefix)...)), nomad.ErrOutcomeUnknown)
		assert.EqualValues(t, 1, c.applied.Load())
	})
}

// A TLS alert that is not about a certificate can arrive after the agent has applied the write.
func TestRetryAfterOtherAlert(t *testing.T) {
	reportsAlert := func(next http.RoundTripper, req *http.Request) (*http.Response, error) {
		res, err := next.RoundTrip(req)
		if err != nil {
			return nil, &net.OpError{Op: "remote error", Err: errors.New("tls: internal error")}
		}
		return res, nil
	}
	withDispatchCluster(t, "both options", func(t *testing.T, c *dispatchCluster) {
		c.answer(c.applyAnd(nomadtest.Reset()), lacksLeader)
		opts := append(asCustomTransport(reportsAlert), asWrapper(retriesAfter(time.Second))...)
		assert.ErrorIs(t, dispatch(t.Context(), c.connect(t, opts...)), nomad.ErrOutcomeUnknown)
		assert.EqualValues(t, 1, c.applied.Load())
	})
}

// Middleware that hedges can return the refusal of its second send while the first is still running.
func TestRefusedHedgeOfRunningWrite(t *testing.T) {
	hedges := func(next http.RoundTripper, req *http.Request) (*http.Response, error) {
		go next.RoundTrip(rewound(req))
		time.Sleep(100 * time.Millisecond)
		return next.RoundTrip(req)
	}
	for name, install := range allSetups {
		withDispatchCluster(t, name, func(t *testing.T, c *dispatchCluster) {
			c.answer(c.applyAnd(nomadtest.Stall()), lacksLeader)
			assert.ErrorIs(t, dispatch(t.Context(), c.connect(t, install(hedges)...)), nomad.ErrOutcomeUnknown)
			assert.EqualValues(t, 1, c.applied.Load())
		})
	}
}

// A wrapper cancels a dispatch that an agent has received. The cause is the error of another call,
// and would prove that nothing was sent if it were the dispatch's own.
func TestWrapperCancelsWithErrorOfOtherCall(t *testing.T) {
	causes := map[string]func(*testing.T) error{
		"dial error": func(t *testing.T) error {
			dead := nomadtest.New(t).Agent("server-1")
			dead.Stop()
			err := getPath(t.Context(), dead.Client(nomad.WithRetries(0)), "/v1/jobs")
			require.ErrorIs(t, err, syscall.ECONNREFUSED)
			return err
		},
		"TLS alert": func(t *testing.T) error {
			addresses, config := startRejectingAgents(t)
			err := getPath(t.Context(), testkit.NewClient(t, nomad.WithAddress(addresses[0]), nomad.WithTLSConfig(config)), "/v1/jobs")
			require.ErrorContains(t, err, "remote error: tls: bad certificate")
			require.NotErrorIs(t, err, nomad.ErrUnavailable, "the call must not have waited")
			return err
		},
	}
	stallsInBody := func(w http.ResponseWriter, r *http.Request, _ http.HandlerFunc) {
		io.WriteString(w, "{")
		http.NewResponseController(w).Flush()
		<-r.Context().Done()
	}
	for causeName, newCause := range causes {
		for name, stall := range map[string]nomadtest.Fault{"before the response": nomadtest.Stall(), "in the body": stallsInBody} {
			withDispatchCluster(t, causeName+"/"+name, func(t *testing.T, c *dispatchCluster) {
				cause := newCause(t)
				cancels := func(next http.RoundTripper, req *http.Request) (*http.Response, error) {
					ctx, cancel := context.WithTimeoutCause(req.Context(), 100*time.Millisecond, cause)
					defer cancel()
					res, err := next.RoundTrip(req.WithContext(ctx))
					if err != nil {
						return nil, err
					}
					if _, err := httputil.DumpResponse(res, true); err != nil {
						return nil, err
					}
					return res, nil
				}
				c.answer(c.applyAnd(stall))
				assert.ErrorIs(t, dispatch(t.Context(), c.connect(t, asWrapper(cancels)...)), nomad.ErrOutcomeUnknown)
				assert.EqualValues(t, 1, c.applied.Load())
			})
		}
	}
}

// Tries that never reach an agent are not sends, however many of them the middleware makes.
func TestRetryAtDeadAgentFailsOver(t *testing.T) {
	for name, install := range allSetups {
		checkDeadAgent(t, name, install, retriesAfter(0))
	}
}

// checkDeadAgent checks that a dispatch through m fails over if the first server is already dead.
func checkDeadAgent(t *testing.T, name string, install setup, m middleware) {
	withDispatchCluster(t, name+"/dead agent", func(t *testing.T, c *dispatchCluster) {
		var tried []string
		client := c.connect(t, install(func(next http.RoundTripper, req *http.Request) (*http.Response, error) {
			tried = append(tried, "http://"+req.URL.Host)
			return m(next, req)
		})...)
		c.first.Stop()
		synctest.Wait()
		assert.NoError(t, dispatch(t.Context(), client))
		assert.Contains(t, tried, c.first.URL())
		assert.EqualValues(t, 1, c.applied.Load())
	})
}

// checkRefusals checks that a refusal still proves that a dispatch through m was not applied. The
// first server answers with the faults in before, and then refuses the dispatch.
func checkRefusals(t *testing.T, name string, install setup, m middleware, before ...nomadtest.Fault) {
	withDispatchCluster(t, name+"/403", func(t *testing.T, c *dispatchCluster) {
		c.answer(before...)
		c.answer(denies)
		err := dispatch(t.Context(), c.connect(t, install(m)...))
		assert.ErrorIs(t, err, nomad.ErrPermissionDenied)
		assert.NotErrorIs(t, err, nomad.ErrOutcomeUnknown)
		assert.Zero(t, c.applied.Load())
	})
	withDispatchCluster(t, name+"/no leader", func(t *testing.T, c *dispatchCluster) {
		c.answer(before...)
		c.answer(lacksLeader)
		assert.NoError(t, dispatch(t.Context(), c.connect(t, install(m)...)))
		assert.EqualValues(t, 1, c.applied.Load())
	})
}

// These transports send a dispatch once, but cause further calls of the httptrace hooks in its
// context. The test with DumpRequestOut fails if package httputil renames its type dumpConn.
func TestCustomTransportThatSendsOnce(t *testing.T) {
	for name, m := range map[string]middleware{
		"DumpRequestOut": func(next http.RoundTripper, req *http.Request) (*http.Response, error) {
			if _, err := httputil.DumpRequestOut(rewound(req), true); err != nil {
				return nil, err
			}
			return next.RoundTrip(req)
		},
		"Request.Write before the send": func(next http.RoundTripper, req *http.Request) (*http.Response, error) {
			if err := rewound(req).Write(io.Discard); err != nil {
				return nil, err
			}
			return next.RoundTrip(req)
		},
		"Request.Write after the send": func(next http.RoundTripper, req *http.Request) (*http.Response, error) {
			defer rewound(req).Write(io.Discard)
			return next.RoundTrip(req)
		},
	} {
		checkRefusals(t, name, asCustomTransport, m)
		checkDeadAgent(t, name, asCustomTransport, m)
	}
}

// A request to another host is not a send, even if a custom transport makes it with the context of
// the dispatch.
func TestCustomTransportThatFetchesCredentials(t *testing.T) {
	fetchesCredentials := requestsFirst(http.MethodPut, "http://"+credentialsHost+"/token")
	checkRefusals(t, "another host", asCustomTransport, fetchesCredentials)
	checkDeadAgent(t, "another host", asCustomTransport, fetchesCredentials)

	// The connection of a request over HTTP/2 must not make a later Request.Write pass for a send.
	fetchesAndLogs := func(next http.RoundTripper, req *http.Request) (*http.Response, error) {
		return fetchesCredentials(roundTripFunc(func(req *http.Request) (*http.Response, error) {
			if req.URL.Host == credentialsHost {
				return http2Transport().RoundTrip(req)
			}
			if err := rewound(req).Write(io.Discard); err != nil {
				return nil, err
			}
			return next.RoundTrip(req)
		}), req)
	}
	checkRefusals(t, "HTTP2 and Request.Write", asCustomTransport, fetchesAndLogs)
	checkDeadAgent(t, "HTTP2 and Request.Write", asCustomTransport, fetchesAndLogs)
}

// A wrapper's own request to the agent is not a send if it has another path or another method.
func TestWrapperThatLogsIn(t *testing.T) {
	for name, install := range wrapperSetups {
		checkRefusals(t, name+"/another path", install, requestsFirst(http.MethodPut, "/v1/acl/login"))
		checkRefusals(t, name+"/another method", install, requestsFirst(http.MethodGet, dispatchPath), registersJob)
	}
}

// A send that the agent has denied does not count, so a wrapper can renew its token and try again.
func TestWrapperThatResendsAfterDenial(t *testing.T) {
	for name, install := range wrapperSetups {
		checkRefusals(t, name, install, retriesAfter(0), denies)
	}
}

// A send that was redirected does not count either.
func TestRefusalAfterRedirect(t *testing.T) {
	for name, install := range allSetups {
		checkRefusals(t, name, install, http.RoundTripper.RoundTrip, nomadtest.Redirect(dispatchPath+"?moved=true"))
	}
}

// A dyingConn calls die in place of writing a dispatch, and reports that it has written nothing.
type dyingConn struct {
	net.Conn
	die func()
}

func (c dyingConn) Write(p []byte) (int, error) {
	if !bytes.Contains(p, []byte(dispatchPath)) {
		return c.Conn.Write(p)
	}
	c.die()
	return 0, &net.OpError{Op: "write", Net: "tcp", Err: syscall.EPIPE}
}

// The agent dies just before an http.Transport writes to its idle connection. The transport has
// reported the header fields by then, but it tries a second connection because nothing was sent.
func TestSecondConnectionOfPlainTransport(t *testing.T) {
	withDispatchCluster(t, "its dial fails", func(t *testing.T, c *dispatchCluster) {
		plain := plainTransport()
		dial := plain.DialContext
		plain.DialContext = func(ctx context.Context, network, address string) (net.Conn, error) {
			conn, err := dial(ctx, network, address)
			if err != nil || "http://"+address != c.first.URL() {
				return conn, err
			}
			return dyingConn{conn, c.first.Stop}, nil
		}
		assert.NoError(t, dispatch(t.Context(), c.connect(t, nomad.WithHTTPClient(&http.Client{Transport: plain}))))
		assert.False(t, c.first.Running())
		assert.EqualValues(t, 1, c.applied.Load())
	})
}

// A load balancer that restarts tells its HTTP/2 clients which requests it has not processed.
// net/http sends such a request again, and if that dial fails, the write has had no effect.
func TestHTTP2RequestThatWasNotProcessed(t *testing.T) {
	const (
		address = "127.0.0.1:46484"
		// These frames are an empty SETTINGS, and a GOAWAY that says that no stream was processed.
		settings = "\x00\x00\x00\x04\x00\x00\x00\x00\x00"
		goAway   = "\x00\x00\x08\x07\x00\x00\x00\x00\x00" + "\x00\x00\x00\x00\x00\x00\x00\x00"
	)
	synctest.Test(t, func(t *testing.T) {
		listener := listenInMemory(t, address)
		custom := &http.Client{Transport: roundTripFunc(http2Transport().RoundTrip)}
		client := testkit.NewClient(t, nomad.WithAddress("http://"+address), nomad.WithHTTPClient(custom), nomad.WithRetries(0))
		result := make(chan error)
		go func() { result <- dispatch(t.Context(), client) }()

		conn, err := listener.Accept()
		require.NoError(t, err)
		defer conn.Close()
		synctest.Wait() // The client writes its request meanwhile.
		listener.Close()
		io.WriteString(conn, settings+goAway)

		err = <-result
		assert.ErrorIs(t, err, syscall.ECONNREFUSED)
		assert.NotErrorIs(t, err, nomad.ErrOutcomeUnknown)
	})
}

// startRejectingAgents starts three agents that reject every client certificate. They use TLS 1.3
// and take a moment to decide, so a client has written its request when their alert arrives.
func startRejectingAgents(t *testing.T) (addresses []string, config *tls.Config) {
	pki := testkit.NewPKI(t)
	rejects := &tls.Config{
		MinVersion: tls.VersionTLS13, Certificates: []tls.Certificate{pki.Pair}, ClientAuth: tls.RequireAnyClientCert,
		VerifyConnection: func(tls.ConnectionState) error {
			time.Sleep(time.Millisecond)
			return errors.New("the certificate is revoked")
		},
	}
	for _, address := range []string{"127.0.0.1:46481", "127.0.0.1:46482", "127.0.0.1:46483"} {
		server := &http.Server{Handler: http.NotFoundHandler(), ErrorLog: log.New(io.Discard, "", 0)}
		go server.Serve(tls.NewListener(listenInMemory(t, address), rejects))
		addresses = append(addresses, "https://"+address)
	}
	return addresses, &tls.Config{RootCAs: pki.Pool, Certificates: []tls.Certificate{pki.Pair}, ServerName: "server.global.nomad"}
}

// An agent that rejects the client certificate does not read the request that has been written.
func TestRejectedCertificateWithCustomTransport(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		addresses, config := startRejectingAgents(t)
		plain := plainTransport()
		plain.TLSClientConfig = config
		custom := &http.Client{Transport: roundTripFunc(plain.RoundTrip)}
		client := testkit.NewClient(t, nomad.WithAddresses(addresses...), nomad.WithHTTPClient(custom))

		var wasWritten atomic.Bool
		trace := &httptrace.ClientTrace{WroteHeaders: func() { wasWritten.Store(true) }}
		err := dispatch(httptrace.WithClientTrace(t.Context(), trace), client)
		assert.ErrorContains(t, err, "remote error: tls: bad certificate")
		assert.NotErrorIs(t, err, nomad.ErrOutcomeUnknown)
		assert.True(t, wasWritten.Load())
	})
}

// An agent that requires a client certificate and gets none does not read the written request.
func TestMissingCertificateWithCustomTransport(t *testing.T) {
	for form, newTransport := range customTransports {
		t.Run(form, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				custom := &http.Client{Transport: newTransport(serveTLS(t, tls.RequireAnyClientCert))}
				client := testkit.NewClient(t, nomad.WithAddress("https://"+fakeAgent), nomad.WithHTTPClient(custom))

				var wasWritten atomic.Bool
				trace := &httptrace.ClientTrace{WroteHeaders: func() { wasWritten.Store(true) }}
				err := dispatch(httptrace.WithClientTrace(t.Context(), trace), client)
				assert.ErrorContains(t, err, "remote error: tls: certificate required")
				assert.NotErrorIs(t, err, nomad.ErrOutcomeUnknown)
				assert.True(t, wasWritten.Load())
			})
		})
	}
}
