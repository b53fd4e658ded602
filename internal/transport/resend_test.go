package transport_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/nomadtest"
)

// unmarked returns a fault that responds without Nomad's mark, as a proxy does.
func unmarked(status int, body string) nomadtest.Fault {
	return func(w http.ResponseWriter, _ *http.Request, _ http.HandlerFunc) {
		w.Header().Set("Vary", "Origin") // This keeps nomadtest from adding the mark.
		w.WriteHeader(status)
		io.WriteString(w, body)
	}
}

// marked returns a fault that responds with Nomad's mark, as an agent does. nomadtest.Status adds
// the mark only to a 403 or a 404.
func marked(status int, body string) nomadtest.Fault {
	return func(w http.ResponseWriter, _ *http.Request, _ http.HandlerFunc) {
		w.Header().Set("Vary", "Accept-Encoding")
		http.Error(w, body, status)
	}
}

// warmedUp returns an agent, and a Client that has had a response from it.
func warmedUp(t *testing.T) (*nomadtest.Agent, *nomad.Client) {
	agent := nomadtest.New(t).Agent("server-1")
	client := agent.Client()
	require.NoError(t, getPath(t.Context(), client, "/v1/jobs"))
	agent.ForgetRequests()
	return agent, client
}

// A proxy can send any of these pages after Nomad has applied the write. Neither the same agent nor
// another one may get the write again.
func TestWriteIsNotResentAfterErrorPage(t *testing.T) {
	for _, status := range []int{403, 404, 408, 409, 500, 502, 503, 504, 520} {
		synctest.Test(t, func(t *testing.T) {
			cluster, client := three(t, nomad.WithToken(nomadtest.ManagementToken))
			require.NoError(t, getPath(t.Context(), client, "/v1/jobs"))
			var writes atomic.Int32
			for _, agent := range cluster.Agents() {
				agent.Inject(func(w http.ResponseWriter, _ *http.Request, _ http.HandlerFunc) {
					writes.Add(1)
					w.Header().Set("Vary", "Origin")
					w.Header().Set("Content-Type", "text/html")
					w.WriteHeader(status)
					fmt.Fprintf(w, "<html>%s</html>", http.StatusText(status))
				}, nomadtest.On("/v1/jobs"))
			}
			assert.ErrorIs(t, put(t.Context(), client), nomad.ErrOutcomeUnknown, status)
			assert.ErrorIs(t, nomad.Classify(postAsOthers(client)), nomad.ErrOutcomeUnknown, status)
			assert.EqualValues(t, 2, writes.Load(), status)
		})
	}
}

// These failures can also follow a write that was applied.
func TestWriteIsNotResentAfterLateFailure(t *testing.T) {
	for name, fail := range map[string]nomadtest.Fault{
		"a proxy's 404 in plain text": unmarked(http.StatusNotFound, "no route"),
		"a lost connection":           nomadtest.Reset(),
	} {
		synctest.Test(t, func(t *testing.T) {
			agent, client := warmedUp(t)
			agent.Inject(nomadtest.Delay(2*time.Second), nomadtest.On("/v1/jobs"))
			agent.Inject(fail, nomadtest.On("/v1/jobs"))
			assert.ErrorIs(t, put(t.Context(), client), nomad.ErrOutcomeUnknown, name)
			assert.Len(t, agent.Requests(), 1, name)
		})
	}
}

// A denied write goes to the other agents, so a proxy's 403 must not pass for one of Nomad.
func TestWriteIsNotResentAfterDenialOfProxy(t *testing.T) {
	for body, isRefusal := range map[string]bool{"Forbidden": false, `{"message":"blocked"}`: false, "Permission denied": true} {
		synctest.Test(t, func(t *testing.T) {
			cluster, client := three(t, nomad.WithToken(nomadtest.ManagementToken))
			for _, agent := range cluster.Agents() {
				agent.Inject(unmarked(http.StatusForbidden, body), nomadtest.On("/v1/jobs"))
			}
			for _, err := range []error{put(t.Context(), client), nomad.Classify(postAsOthers(client))} {
				assert.ErrorIs(t, err, nomad.ErrPermissionDenied, body)
				assert.Equal(t, !isRefusal, errors.Is(err, nomad.ErrOutcomeUnknown), body)
			}
			assert.Equal(t, isRefusal, len(cluster.Agent("server-2").Requests()) > 0, body)
		})
	}
}

// A program's own test injects a 403 with any text, and expects a plain denial.
func TestInjectedDenialIsARefusal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agent, client := warmedUp(t)
		agent.Inject(nomadtest.Status(http.StatusForbidden, "no"))
		err := put(t.Context(), client)
		assert.ErrorIs(t, err, nomad.ErrPermissionDenied)
		assert.NotErrorIs(t, err, nomad.ErrOutcomeUnknown)
	})
}

// A slow read is ended and sent again when there is a new leader. A write has to be left alone.
func TestSlowWriteOutlastsNewLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster, client := three(t)
		require.NoError(t, getPath(t.Context(), client, "/v1/jobs"))
		cluster.Agent("server-1").Inject(nomadtest.Delay(15*time.Second), nomadtest.On("/v1/jobs"))
		cluster.Agent("server-1").Inject(registersJob, nomadtest.On("/v1/jobs"))
		time.AfterFunc(time.Second, func() { cluster.Agent("server-2").TakeLead() })
		assert.NoError(t, put(t.Context(), client))
	})
}

// A redirect that the official client has not followed shows that the write was not carried out.
func TestRedirectIsARefusal(t *testing.T) {
	assert.NotErrorIs(t, nomad.Classify(statusError{status: http.StatusMultipleChoices}), nomad.ErrOutcomeUnknown)
}

// A refusal is not retried just because the Client's certificate files could be renewed.
func TestRefusalIsFinalWithCertificateFiles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.MutualTLS())
		agent := cluster.Agent("server-1")
		client := agent.Client(nomad.WithTLS(cluster.TLSFiles()))
		agent.Inject(nomadtest.Status(400, "Job must be specified"), nomadtest.On("/v1/jobs"))
		assert.ErrorIs(t, put(t.Context(), client), nomad.ErrInvalidArgument)
		assert.Len(t, agent.Requests(), 1)
	})
}

// Only a blocking query that a proxy may have cut off for being idle is retried with a shorter wait.
func TestWaitOfRetriedQuery(t *testing.T) {
	for _, row := range []struct {
		status      int
		after, want time.Duration
	}{
		{504, 15 * time.Second, 5 * time.Second},
		{504, 10 * time.Second, 50 * time.Second},
		{503, 15 * time.Second, 45 * time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			agent, client := warmedUp(t)
			agent.Inject(nomadtest.Delay(row.after), nomadtest.On("/v1/job/web"), nomadtest.Times(1))
			agent.Inject(nomadtest.Status(row.status, ""), nomadtest.On("/v1/job/web"), nomadtest.Times(1))
			agent.Inject(registersJob, nomadtest.On("/v1/job/web"))
			_, err := client.Do(t.Context(), &nomad.Request{Path: "/v1/job/web", Query: url.Values{"index": {"7"}, "wait": {"1m"}}}, nil)
			require.NoError(t, err)
			require.Len(t, agent.Requests(), 2)
			wait, err := time.ParseDuration(agent.Requests()[1].Query.Get("wait"))
			require.NoError(t, err)
			assert.InDelta(t, row.want.Seconds(), wait.Seconds(), 0.2, row)
		})
	}
}

func TestTimeoutNamesEarlierFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agent, client := warmedUp(t)
		agent.Inject(nomadtest.Status(503, "busy"), nomadtest.On("/v1/jobs"), nomadtest.Times(1))
		agent.Inject(nomadtest.Stall(), nomadtest.On("/v1/jobs"))
		for _, suffix := range []string{"503 busy)", "context deadline exceeded"} {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			err := getPath(ctx, client, "/v1/jobs")
			cancel()
			require.ErrorIs(t, err, context.DeadlineExceeded)
			assert.True(t, strings.HasSuffix(err.Error(), suffix), err)
		}
	})
}

// If all agents fail, the error is that of the agent in use, even if the Client has only just switched.
func TestErrorIsFromAgentInUse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster, client := three(t, nomad.WithToken(nomadtest.ManagementToken), nomad.WithRetries(0))
		require.NoError(t, getPath(t.Context(), client, "/v1/jobs"))
		for _, agent := range cluster.Agents() {
			agent.Inject(nomadtest.Delay(time.Second), nomadtest.On("/v1/jobs"))
			agent.Inject(nomadtest.Status(403, "Permission denied"), nomadtest.On("/v1/jobs"))
		}
		time.Sleep(time.Second)
		cluster.Agent("server-1").Stop()
		err := getPath(t.Context(), client, "/v1/jobs")
		assert.ErrorIs(t, err, nomad.ErrPermissionDenied)
		assert.ErrorContains(t, err, client.CurrentAddress())
	})
}

// A proxy that replaces Nomad's 404 with its own page still forwards probes. Its 404 is then an
// answer, and no reason to doubt the agent or to hold back the next write.
func TestReplacedNotFound(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster, client := three(t)
		require.NoError(t, getPath(t.Context(), client, "/v1/jobs"))
		time.Sleep(time.Second)
		agent := cluster.Agent("server-1")
		var mu sync.Mutex
		var paths []string
		agent.Inject(func(w http.ResponseWriter, r *http.Request, respond http.HandlerFunc) {
			mu.Lock()
			paths = append(paths, r.URL.Path)
			mu.Unlock()
			respond(w, r)
		})
		agent.Inject(unmarked(http.StatusNotFound, "<html>Not Found</html>"), nomadtest.On("/v1/job/gone"))
		agent.Inject(registersJob, nomadtest.On("/v1/jobs"))
		assert.ErrorIs(t, getPath(t.Context(), client, "/v1/job/gone"), nomad.ErrNotFound)
		assert.NoError(t, put(t.Context(), client))
		assert.Equal(t, []string{"/v1/job/gone", "/v1/status/leader", "/v1/job/gone", "/v1/jobs"}, paths)
	})
}

// After two writes have got the 404 page of a proxy without a route, the next one is held back.
func TestErrorPagesHoldBackWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agent, client := warmedUp(t)
		agent.Inject(unmarked(http.StatusNotFound, "<html>Not Found</html>"), nomadtest.For(5*time.Second))
		agent.Inject(registersJob, nomadtest.On("/v1/jobs"))
		require.ErrorIs(t, put(t.Context(), client), nomad.ErrOutcomeUnknown)
		require.ErrorIs(t, put(t.Context(), client), nomad.ErrOutcomeUnknown)
		assert.NoError(t, put(t.Context(), client))
	})
}

// A call that fails fast ends once the probe for a proxy's 404 has taken 2 s. Otherwise it is retried.
func TestNotFoundWithSlowProbe(t *testing.T) {
	for _, row := range []struct{ failsFast, isProbeSlow, isRetried bool }{
		{true, true, false},
		{true, false, true},
		{false, true, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			agent, client := warmedUp(t)
			if row.isProbeSlow {
				agent.Inject(nomadtest.Delay(3*time.Second), nomadtest.On("/v1/status/leader"))
			}
			agent.Inject(unmarked(http.StatusNotFound, "404 page not found"))
			ctx := t.Context()
			if row.failsFast {
				ctx = nomad.FailFast(ctx)
			}
			assert.ErrorIs(t, getPath(ctx, client, "/v1/jobs"), nomad.ErrUnavailable, row)
			assert.Equal(t, row.isRetried, len(agent.Requests()) > 1, row)
		})
	}
}
