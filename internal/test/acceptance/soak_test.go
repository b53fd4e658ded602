package acceptance_test

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
	"uuid"

	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/test/acceptance/testkit"
	"github.com/nomad-go/nomad/nomadtest"
)

var soak = flag.Duration("soak", 0, "how long TestSoak runs")

// TestSoak runs one Client for a while against an agent that restarts, stalls, resets connections, answers nonsense and
// rotates its certificates and token:
//
//	go test ./internal/test/acceptance -run Soak -soak 9m -v
//
// Once a minute the calls pause until idle connections are closed, and what is left is counted. Goroutines and heap must
// not grow, and no call may fail because of a rotation.
func TestSoak(t *testing.T) {
	if *soak == 0 {
		t.Skip("it runs for as long as -soak says")
	}
	cluster := nomadtest.New(t, nomadtest.MutualTLS(), nomadtest.ACLs())
	s := &trouble{cluster: cluster, agent: cluster.Agents()[0], token: filepath.Join(t.TempDir(), "token")}
	s.valid.Store([2]string{})
	s.agent.Inject(s.checkToken)
	_, err := s.rotateToken()
	require.NoError(t, err)
	client := testkit.NewClient(t, nomad.WithAddress(s.agent.URL()), nomad.WithTLS(cluster.TLSFiles()), nomad.WithTokenFile(s.token),
		nomad.WithTimeout(5*time.Second))
	ctx, cancel := context.WithCancel(t.Context())
	var group sync.WaitGroup
	defer group.Wait()
	defer cancel()
	const workers = 32
	idle := runtime.NumGoroutine() + workers
	for range workers {
		group.Go(func() { s.work(ctx, client.Agent) })
	}

	every, began, mostHeap := max(min(time.Minute, *soak/2), time.Second), time.Now(), 0
	for next := every; next <= *soak; next += every {
		for time.Since(began) < next {
			require.NoError(t, s.happen())
		}
		s.pause.Lock()
		goroutines, heap := s.measure(idle)
		s.pause.Unlock()
		t.Logf("%v: calls: %d, failed: %d, goroutines: %d, kB of heap: %d", time.Since(began).Round(time.Second),
			s.calls.Load(), s.failed.Load(), goroutines, heap)
		mostHeap = cmp.Or(mostHeap, heap+2000)
		require.LessOrEqual(t, goroutines, idle)
		require.LessOrEqual(t, heap, mostHeap)
		if err := s.refused.Load(); err != nil {
			require.NoError(t, *err, "because of a rotation")
		}
	}
}

// trouble is an agent in trouble, and the calls that it gets.
type trouble struct {
	cluster *nomadtest.Cluster
	agent   *nomadtest.Agent
	token   string       // the file
	valid   atomic.Value // of [2]string: the tokens that the agent takes
	used    atomic.Value // of string: the token of the last request

	pause         sync.RWMutex // held by those who make a call
	calls, failed atomic.Int64
	refused       atomic.Pointer[error] // the first one because of a rotation
}

// happen does one thing to the agent, and leaves it alone for a while.
func (s *trouble) happen() (err error) {
	faults := []nomadtest.Fault{
		nomadtest.Stall(), nomadtest.StallAfter(rand.IntN(500)), nomadtest.Reset(), nomadtest.ResetAfter(rand.IntN(500)),
		nomadtest.Truncate(rand.IntN(500)), nomadtest.Garbage(), nomadtest.Drip(10, 50*time.Millisecond), nomadtest.Delay(time.Second),
		nomadtest.Status(http.StatusServiceUnavailable, "busy"), nomadtest.Status(http.StatusInternalServerError, "oops"),
	}
	s.agent.Log("info", "soak", "still here")
	switch rand.IntN(14) {
	default:
		fault := s.agent.Inject(faults[rand.IntN(len(faults))], nomadtest.Times(1+rand.IntN(50)))
		sleepUpTo(3 * time.Second)
		fault.Remove()
	case 0:
		s.agent.Stop()
		sleepUpTo(3 * time.Second)
		s.agent.Start()
	case 1:
		s.cluster.RotateTLS()
	case 2, 3:
		var token string
		token, err = s.rotateToken()
		for err == nil && s.used.Load() != token { // the file stays as it is until the client has read it
			time.Sleep(10 * time.Millisecond)
		}
	}
	sleepUpTo(2 * time.Second)
	return err
}

func sleepUpTo(d time.Duration) { time.Sleep(rand.N(d)) }

// rotateToken empties the file, replaces it by one with another token, and revokes the old one.
func (s *trouble) rotateToken() (token string, err error) {
	token = uuid.New().String()
	s.valid.Store([2]string{s.valid.Load().([2]string)[0], token})
	err = os.WriteFile(s.token, nil, 0o600)
	sleepUpTo(time.Second)
	err = errors.Join(err, os.WriteFile(s.token+".new", []byte(token), 0o600), os.Rename(s.token+".new", s.token))
	s.valid.Store([2]string{token, token})
	return token, err
}

// checkToken refuses requests with a token that was replaced.
func (s *trouble) checkToken(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
	token := r.Header.Get("X-Nomad-Token")
	if valid := s.valid.Load().([2]string); token != valid[0] && token != valid[1] {
		http.Error(w, "Permission denied", http.StatusForbidden)
		return
	}
	s.used.Store(token)
	r.Header.Set("X-Nomad-Token", nomadtest.ManagementToken) // the only one that the agent knows
	next(w, r)
}

// work makes calls until the context ends.
func (s *trouble) work(ctx context.Context, agent *nomad.Agent) {
	for ctx.Err() == nil {
		s.pause.RLock()
		err := call(ctx, agent)
		s.pause.RUnlock()
		s.calls.Add(1)
		if err != nil {
			s.failed.Add(1)
		}
		// A log that is cut before its first entry looks like one that is refused: ErrInvalidToken.
		denied := errors.Is(err, nomad.ErrPermissionDenied) && !errors.Is(err, nomad.ErrInvalidToken)
		if denied || err != nil && strings.Contains(err.Error(), "certificate") {
			s.refused.CompareAndSwap(nil, &err)
		}
		sleepUpTo(10 * time.Millisecond)
	}
}

// call makes one of several calls. Some callers give up early, or leave no time to send a request again with a new token: that is no
// failure.
func call(ctx context.Context, agent *nomad.Agent) (err error) {
	kind, patience := rand.IntN(8), time.Minute
	switch kind {
	case 0:
		patience = rand.N(3 * time.Second)
	case 1:
		patience = rand.N(5 * time.Millisecond)
	}
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	switch kind {
	case 0:
		var logs *nomad.LogStream
		if logs, err = agent.Monitor(ctx, nomad.MonitorOptions{JSON: true}); err == nil {
			for _, err = range logs.Entries() {
			}
		}
	case 2:
		_, err = agent.Self(ctx)
	case 3:
		_, err = agent.Health(ctx)
	default:
		_, err = agent.Members(ctx)
	}
	if deadline, _ := ctx.Deadline(); time.Until(deadline) < time.Second {
		return nil
	}
	return err
}

// measure returns the number of goroutines and the kilobytes of heap that are left when idle connections are closed. The agent
// has a goroutine for each connection.
func (s *trouble) measure(idle int) (goroutines, heap int) {
	for began := time.Now(); runtime.NumGoroutine() > idle && time.Since(began) < 30*time.Second; {
		time.Sleep(100 * time.Millisecond)
	}
	s.agent.ForgetRequests()
	runtime.GC()
	runtime.GC() // what finalizers let go
	var memory runtime.MemStats
	runtime.ReadMemStats(&memory)
	return runtime.NumGoroutine(), int(memory.HeapAlloc >> 10)
}
