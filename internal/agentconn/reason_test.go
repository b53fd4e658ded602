package agentconn_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net/http"
	"os"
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

// A controller is a long-running program with its agent, which uses TLS 1.3. The agent accepts any
// client until the test calls verifyClients.
type controller struct {
	client *nomad.Client
	agent  *agent
	pki    testkit.PKI

	// agentTLS is the agent's configuration for new connections.
	agentTLS atomic.Pointer[tls.Config]

	dialDelay *atomic.Int64
}

func newController(t *testing.T, hasCertificate bool) *controller {
	c := &controller{pki: testkit.NewPKI(t)}
	c.agentTLS.Store(&tls.Config{Certificates: []tls.Certificate{c.pki.Pair}})
	config := &tls.Config{GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) {
		return c.agentTLS.Load(), nil
	}}
	c.agent = serve(t, &agent{limit: 100, tls: config}, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/v1/event/stream" {
			io.WriteString(w, "{}\n")
			w.(http.Flusher).Flush()
			<-r.Context().Done()
		}
	})
	// Slow dials keep the tests quick, because a call that waits makes one handshake after another.
	c.dialDelay = delayConnections(t, 400*ms)
	files := nomad.TLS{CAFile: c.pki.CAFile, ServerName: "server.global.nomad"}
	if hasCertificate {
		files.CertFile = c.pki.CertFile
		files.KeyFile = c.pki.KeyFile
	}
	c.client = connect(t, nomad.WithAddress("https://"+address), nomad.WithTLS(files))
	_, err := get(t.Context(), c.client, "/v1/x")
	require.NoError(t, err)
	return c
}

// verifyClients makes the agent require a client certificate from one of the authorities. The
// agent's clock is the given number of years ahead.
func (c *controller) verifyClients(authorities *x509.CertPool, yearsAhead int) {
	c.agentTLS.Store(&tls.Config{
		Certificates: []tls.Certificate{c.pki.Pair},
		ClientAuth:   tls.RequireAndVerifyClientCert,
		ClientCAs:    authorities,
		Time:         func() time.Time { return time.Now().AddDate(yearsAhead, 0, 0) },
	})
}

func (c *controller) expireCertificate() { c.verifyClients(c.pki.Pool, 100) }

// callFor makes ten calls a second, one after the other, and requires that all of them succeed.
func (c *controller) callFor(t *testing.T, duration time.Duration) {
	for range duration / (100 * ms) {
		_, err := get(t.Context(), c.client, "/v1/x")
		require.NoError(t, err)
		time.Sleep(100 * ms)
	}
}

// occupyLastConnection uses the only connection until the Client has tried to replace it, and then
// opens a stream on it. Any further call needs a new connection.
func (c *controller) occupyLastConnection(t *testing.T) (stream io.Closer) {
	c.callFor(t, 6*time.Second)
	res, err := c.client.HTTPClient().Get("https://" + address + "/v1/event/stream")
	require.NoError(t, err)
	t.Cleanup(func() { res.Body.Close() })
	return res.Body
}

// failedCalls makes several kinds of calls that all have to fail, and returns their errors by name.
// It checks that each call has waited for a connection as it would at a full agent.
func (c *controller) failedCalls(t *testing.T) map[string]error {
	errs := map[string]error{}
	fails := func(name string, wait time.Duration, call func() error) {
		began := time.Now()
		errs[name] = call()
		require.Error(t, errs[name], name)
		assert.InDelta(t, wait.Seconds(), time.Since(began).Seconds(), 0.5, name)
	}
	fails("a read with a deadline", 2*time.Second, func() error {
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		_, err := get(ctx, c.client, "/v1/x")
		return err
	})
	fails("a write", nomad.DefaultTimeout, func() error { return dispatch(t.Context(), c.client, nil) })
	fails("a write through HTTPClient", 30*time.Second, func() error {
		_, err := c.client.HTTPClient().Post("https://"+address+"/v1/jobs", "", strings.NewReader("{}"))
		return nomad.Classify(err)
	})
	assert.Zero(t, c.agent.reads("PUT /v1/job/pay/dispatch")+c.agent.reads("POST /v1/jobs"))
	return errs
}

// TestRejectedCertificateWithOpenStream checks that only the text of the error differs from the
// error for a full agent.
func TestRejectedCertificateWithOpenStream(t *testing.T) {
	otherCluster := x509.NewCertPool()
	otherCluster.AddCert(&x509.Certificate{Raw: []byte{1}, RawSubject: []byte("another name")})
	for _, test := range []struct {
		name           string
		hasCertificate bool
		reject         func(*controller)
		want           string
	}{
		{
			"expired", true, (*controller).expireCertificate,
			"tls: expired certificate: the agent refused the client certificate, because it has expired",
		},
		{
			"another authority", true, func(c *controller) { c.verifyClients(otherCluster, 0) },
			"tls: certificate required: the agent refused the client certificate: it does not trust the authority",
		},
		{
			"none given", false, func(c *controller) { c.verifyClients(c.pki.Pool, 0) },
			"tls: certificate required: the agent requires a client certificate: set ",
		},
	} {
		inBubble(t, test.name, func(t *testing.T) {
			c := newController(t, test.hasCertificate)
			test.reject(c)
			c.occupyLastConnection(t)
			for name, err := range c.failedCalls(t) {
				// The error of a call that has timed out has the alert in parentheses.
				text := strings.Replace(err.Error(), "): ", ": ", 1)
				assert.Contains(t, text, test.want, name)
				assert.NotContains(t, text, "no more connections", name)
				assert.NotContains(t, text, "too many requests", name)
				assert.Equal(t, "ErrTooManyRequests", testkit.Meaning(err), name)
				assert.ErrorIs(t, err, nomad.ErrUnavailable, name)
				assert.NotErrorIs(t, err, nomad.ErrOutcomeUnknown, name)
			}
		})
	}
}

// Once its last connection has ended, an agent that refuses new ones no longer counts as full.
func TestRejectedCertificateAfterStream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newController(t, true)
		c.expireCertificate()
		require.NoError(t, c.occupyLastConnection(t).Close())
		synctest.Wait()
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		err := dispatch(ctx, c.client, nil)
		assert.ErrorContains(t, err, "the agent refused the client certificate")
		assert.Empty(t, testkit.Meaning(err))
		assert.ErrorIs(t, err, nomad.ErrUnavailable)
		assert.NotErrorIs(t, err, nomad.ErrOutcomeUnknown)
	})
}

// A sequential caller keeps its old connection, and rarely tries to replace it.
func TestRejectedCertificateWithoutStream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newController(t, true)
		c.expireCertificate()
		c.callFor(t, time.Minute)
		open, _, accepted := c.agent.counts()
		assert.Equal(t, 1, open)
		assert.InDelta(t, 6, accepted-1, 1, "new connections in a minute")
	})
}

func TestRenewedCertificate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newController(t, true)
		renewed := testkit.NewPKI(t)
		c.verifyClients(renewed.Pool, 0)
		c.occupyLastConnection(t)
		callWithDeadline := func() error {
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
			defer cancel()
			_, err := get(ctx, c.client, "/v1/x")
			return err
		}
		require.ErrorContains(t, callWithDeadline(), "the agent refused the client certificate")

		require.NoError(t, os.WriteFile(c.pki.CertFile, renewed.CertPEM, 0o600))
		require.NoError(t, os.WriteFile(c.pki.KeyFile, renewed.KeyPEM, 0o600))
		require.NoError(t, callWithDeadline())
		require.NoError(t, dispatch(t.Context(), c.client, nil))

		// The next call times out while it waits for a connection, a few seconds after the alert.
		synctest.Wait()
		c.client.HTTPClient().CloseIdleConnections()
		c.dialDelay.Store(int64(time.Hour))
		err := callWithDeadline()
		require.ErrorIs(t, err, context.DeadlineExceeded)
		assert.NotContains(t, err.Error(), "certificate")
	})
}

// TestRefusalWithOpenStream checks that an error names a load balancer only if the agent has not
// said that it is full, and that it does not repeat an earlier alert.
func TestRefusalWithOpenStream(t *testing.T) {
	for name, isSilent := range map[string]bool{"closed silently": true, "with a 429": false} {
		inBubble(t, name, func(t *testing.T) {
			c := newController(t, true)
			c.expireCertificate()
			c.occupyLastConnection(t)
			c.verifyClients(c.pki.Pool, 0)
			c.agent.isSilent = isSilent
			c.agent.set(0, false)
			for name, err := range c.failedCalls(t) {
				assert.ErrorContains(t, err, "the agent accepts no more connections from this address", name)
				assert.Equal(t, isSilent, strings.Contains(err.Error(), "load balancer"), "%s: %v", name, err)
				assert.NotContains(t, err.Error(), "certificate", name)
				assert.ErrorIs(t, err, nomad.ErrTooManyRequests, name)
				assert.NotErrorIs(t, err, nomad.ErrOutcomeUnknown, name)
			}
		})
	}
}

// TestWriteCanceledByRejectedCertificate has a wrapper that cancels a write, which an agent has
// received, with the error of a call that got no connection. That error proves nothing about the
// write.
func TestWriteCanceledByRejectedCertificate(t *testing.T) {
	const path = "/v1/job/pay/dispatch"
	for name, causeFor := range map[string]func(error) error{
		"the error itself": func(err error) error { return err },
		"only its text":    func(err error) error { return fmt.Errorf("a check failed: %v", err) },
	} {
		inBubble(t, name, func(t *testing.T) {
			c := newController(t, true)
			c.expireCertificate()
			c.occupyLastConnection(t)
			_, rejected := get(t.Context(), c.client, "/v1/x")
			require.ErrorIs(t, rejected, nomad.ErrTooManyRequests)

			cancelsWrites := func(next http.RoundTripper) http.RoundTripper {
				return testkit.RoundTripper(func(req *http.Request) (*http.Response, error) {
					if req.URL.Path != path {
						return next.RoundTrip(req)
					}
					ctx, cancel := context.WithCancelCause(req.Context())
					time.AfterFunc(100*ms, func() { cancel(causeFor(rejected)) })
					return next.RoundTrip(req.WithContext(ctx))
				})
			}
			cluster := nomadtest.New(t, nomadtest.Servers(2))
			var dispatches atomic.Int32
			for _, server := range cluster.Agents() {
				server.Inject(func(_ http.ResponseWriter, r *http.Request, _ http.HandlerFunc) {
					dispatches.Add(1)
					<-r.Context().Done()
				}, nomadtest.On(path))
			}
			addresses := nomad.WithAddresses(cluster.URL("server-1"), cluster.URL("server-2"))
			client := cluster.Client("server-1", addresses, nomad.WithTransport(cancelsWrites))
			assert.ErrorIs(t, dispatch(t.Context(), client, nil), nomad.ErrOutcomeUnknown)
			assert.EqualValues(t, 1, dispatches.Load())
		})
	}
}
