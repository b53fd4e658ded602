package ops

import (
	"context"
	"io"
	"net/http"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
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

// TestBundleOfDeepJSON has a response of 18 KB that would have 160 MB with indentation.
func TestBundleOfDeepJSON(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agent := nomadtest.New(t, nomadtest.Debug()).Agent("server-1")
		agent.Inject(nomadtest.Status(200, nestedLists(9000)), nomadtest.On("/v1/jobs"))
		agent.Inject(nomadtest.Status(200, nestedLists(100)), nomadtest.On("/v1/deployments"))
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		files, m, code := bundleOf(t, agent)
		runtime.ReadMemStats(&after)
		assert.Less(t, after.TotalAlloc-before.TotalAlloc, uint64(150<<20))
		assert.Equal(t, 1, code)
		assert.Equal(t, namesByMessage{"the file is too large; raise -max-size": {"region global"}}, m.Problems)
		assert.NotContains(t, files, "region/global/jobs.json")
		assert.JSONEq(t, nestedLists(100), files["region/global/deployments.json"])
	})
}

// TestJSONUsesItsIndentedSize checks the rule that a file may take half of the space that is left.
func TestJSONUsesItsIndentedSize(t *testing.T) {
	const want = "{\n  \"SecretID\": \"<redacted>\"\n}\n"
	value := map[string]string{"SecretID": strings.Repeat("x", 1000)}
	p := part{bytesLeft: new(atomic.Int64)}
	p.bytesLeft.Store(int64(2*len(want) - 1))
	assert.Error(t, p.addJSON(value))
	assert.Zero(t, p.content.Len())

	p.bytesLeft.Add(1)
	assert.NoError(t, p.addJSON(value))
	assert.Equal(t, want, p.content.String())
	assert.Equal(t, int64(len(want)), p.bytesLeft.Load())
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
