package ops

import (
	"context"
	"io"
	"net/http"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/nomad-go/nomad/nomadtest"
)

const profilerInUse = "cpu profiling already in use"

// fakeProfiler records one CPU profile at a time, and refuses others meanwhile. The agents of
// nomadtest do that too, but cannot record in simulated time.
func fakeProfiler(duration time.Duration) nomadtest.Fault {
	var recording sync.Mutex
	return func(w http.ResponseWriter, r *http.Request, respond http.HandlerFunc) {
		if !recording.TryLock() {
			nomadtest.Status(500, profilerInUse)(w, r, respond)
			return
		}
		defer recording.Unlock()
		time.Sleep(duration)
		nomadtest.Status(200, "a profile")(w, r, respond)
	}
}

func TestBundleOfAgentWithBothRoles(t *testing.T) {
	for _, duration := range []time.Duration{time.Second, time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			agent := nomadtest.New(t, nomadtest.Both(1), nomadtest.Debug()).Agents()[0]
			// A real agent takes a little longer than it was asked to record.
			agent.Inject(fakeProfiler(duration+200*time.Millisecond), nomadtest.On("pprof/profile"))
			files, m, code := bundleOf(t, agent, "-node-id", "all", "-pprof-duration", duration.String())
			assert.Equal(t, 0, code)
			assert.True(t, m.Complete, m.Problems)
			assert.Equal(t, "a profile", files["server/"+agent.MemberName()+"/profile_0000.prof"])
			assert.Equal(t, "a profile", files["client/"+agent.NodeID()+"/profile_0000.prof"])
		})
	}
}

// TestBundleOfSparseResponses checks how a bundle writes the values that responses leave out, and that
// it keeps a name which a document repeats.
func TestBundleOfSparseResponses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agent := nomadtest.New(t, nomadtest.Debug()).Agent("server-1")
		agent.Inject(nomadtest.Status(200, `{"server_id":"server-1.global"}`), nomadtest.On("schedulers"))
		agent.Inject(nomadtest.Status(200, `{"a":1,"a":2.50}`), nomadtest.On("/v1/metrics"))
		agent.Inject(nomadtest.Status(200, `{"ServerName":"server-1","ServerRegion":"global","Members":[
			{"Name":"server-1.global","Status":"alive","Tags":{"region":"global"}}]}`), nomadtest.On("members"))
		files, _, _ := bundleOf(t, agent)
		assert.Contains(t, files["cluster/schedulers.json"], `"schedulers": []`)
		assert.Contains(t, files["cluster/members.json"], `"Addr": null`)
		assert.Equal(t, "{\n  \"a\": 1,\n  \"a\": 2.50\n}\n", files["cluster/metrics.json"])
	})
}

func TestBundleReportsFailedProfile(t *testing.T) {
	for message, wantRequests := range map[string]int{profilerInUse: 2, "broken": 1} {
		synctest.Test(t, func(t *testing.T) {
			agent := nomadtest.New(t, nomadtest.Debug()).Agent("server-1")
			refusals := agent.Inject(nomadtest.Status(500, message), nomadtest.On("pprof/profile"))
			_, m, code := bundleOf(t, agent, "-pprof-duration", "1s")
			assert.Equal(t, 1, code)
			assert.Contains(t, partOf(t, m, "server/server-1.global/profile_0000.prof").Error, message)
			assert.Equal(t, wantRequests, refusals.Hits(), message)
		})
	}
}

func TestWaitForProfilerEndsWithContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agent := nomadtest.New(t, nomadtest.Debug()).Agent("server-1")
		refusals := agent.Inject(nomadtest.Status(500, profilerInUse), nomadtest.On("pprof/profile"))
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(20*time.Second, cancel)
		began := time.Now()
		args := []string{"bundle", "-o", "-", "-pprof-duration", "1m", "-address", agent.URL()}
		assert.NotZero(t, Run(ctx, args, io.Discard, io.Discard))
		assert.Equal(t, 20*time.Second, time.Since(began))
		assert.Equal(t, 1, refusals.Hits())
	})
}
