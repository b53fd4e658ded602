package main

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/nomadtest"
)

// A lockServer grants a lock and renews it twice. Every later renewal gets its fault.
type lockServer struct {
	fault nomadtest.Fault

	mu        sync.Mutex
	renewedAt []time.Time
	failures  int
}

func (s *lockServer) serve(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
	var variable api.Variable
	if err := json.NewDecoder(r.Body).Decode(&variable); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	if r.URL.Query().Has("lock-renew") && !s.renew() {
		s.fault(w, r, next)
		return
	}
	variable.Lock.ID = "holder"
	w.Header().Set("X-Nomad-Index", "1")
	json.NewEncoder(w).Encode(variable)
}

// renew records an attempt to renew the lock, and reports whether it succeeds.
func (s *lockServer) renew() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.renewedAt) == 2 {
		s.failures++
		return false
	}
	s.renewedAt = append(s.renewedAt, time.Now())
	return true
}

// lastRenewal returns the time of the last successful renewal. It ends the test unless a later
// renewal has failed.
func (s *lockServer) lastRenewal(t *testing.T) time.Time {
	t.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.failures == 0 {
		t.Fatalf("no renewal has failed, and %d have succeeded", len(s.renewedAt))
	}
	return s.renewedAt[len(s.renewedAt)-1]
}

// failSlowly responds like a client agent whose packets to its servers are dropped.
func failSlowly(w http.ResponseWriter, r *http.Request, _ http.HandlerFunc) {
	select {
	case <-time.After(6 * time.Second):
		http.Error(w, "rpc error: failed to get conn: dial tcp 10.0.0.1:4647: i/o timeout", http.StatusInternalServerError)
	case <-r.Context().Done():
	}
}

// Nomad can give a lock to another program twice the TTL after its last renewal. A holder that
// cannot renew its lock must have been told to stop by then, or two programs lead.
func TestHolderStopsBeforeLockIsFreed(t *testing.T) {
	for name, fault := range map[string]nomadtest.Fault{
		"slow failures": failSlowly,
		"a hung agent":  nomadtest.Stall(),
	} {
		for _, ttl := range []time.Duration{10 * time.Second, api.DefaultLockTTL} {
			t.Run(name+"/"+ttl.String(), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) { testHolderStops(t, fault, ttl) })
			})
		}
	}
}

func testHolderStops(t *testing.T, fault nomadtest.Fault, ttl time.Duration) {
	server := &lockServer{fault: fault}
	agent := nomadtest.New(t).Agent("server-1")
	agent.Inject(server.serve, nomadtest.On("/v1/var/"))
	client := agent.Client()
	official, err := api.NewClient(&api.Config{Address: client.Address(), HttpClient: client.HTTPClient()})
	if err != nil {
		t.Fatal(err)
	}
	locks, err := official.Locks(api.WriteOptions{}, api.Variable{Path: "leader", Lock: &api.VariableLock{TTL: ttl.String()}})
	if err != nil {
		t.Fatal(err)
	}

	// Stopping the agent ends a renewal that has no timeout, so that the test fails and does not hang.
	giveUp := time.AfterFunc(10*time.Minute, agent.Stop)
	defer giveUp.Stop()

	var ledAt, stoppedAt time.Time
	err = official.NewLockLeaser(locks).Start(t.Context(), func(ctx context.Context) error {
		ledAt = time.Now()
		<-ctx.Done()
		stoppedAt = time.Now()
		return nil
	})
	synctest.Wait() // Start does not wait for the holder's function to return.

	if ledAt.IsZero() {
		t.Fatalf("the holder has never led: %v", err)
	}
	if worked := stoppedAt.Sub(server.lastRenewal(t)); worked <= 0 || worked >= 2*ttl {
		t.Errorf("the holder was told to stop %v after its last renewal, want more than 0 and less than %v", worked, 2*ttl)
	}
	if !errors.Is(nomad.Classify(err), nomad.ErrUnavailable) {
		t.Errorf("got %v, want ErrUnavailable", err)
	}
}
