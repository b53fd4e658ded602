package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nomad-go/nomad/nomadtest"
)

// jobs are the jobs of a cluster in memory. Its agents list them, and send an event for each change.
type jobs struct {
	cluster *nomadtest.Cluster

	mu    sync.Mutex
	all   map[string]job
	index uint64
}

func (j *jobs) change(namespace, id string, isPurge bool) {
	j.mu.Lock()
	defer j.mu.Unlock()
	changed := job{Namespace: namespace, ID: id, Status: "running", JobModifyIndex: j.index}
	j.index = j.cluster.Publish(nomadtest.Event{Topic: "Job", Key: id, Namespace: namespace, Object: changed, Deleted: isPurge})
	j.all[changed.name()] = changed
	if isPurge {
		delete(j.all, changed.name())
	}
}

func (j *jobs) serveList(w http.ResponseWriter, _ *http.Request, _ http.HandlerFunc) {
	j.mu.Lock()
	defer j.mu.Unlock()
	w.Header().Set("X-Nomad-Index", fmt.Sprint(j.index))
	w.Header().Set("X-Nomad-KnownLeader", "true")
	json.NewEncoder(w).Encode(slices.Collect(maps.Values(j.all)))
}

// TestTable lets something happen after a minute, and compares the table with the cluster after three minutes. Every second
// list fails.
func TestTable(t *testing.T) {
	for name, test := range map[string]struct {
		version string
		resync  time.Duration
		happens func(*jobs, *nomadtest.Agent)
	}{
		"jobs change": {"1.11.3", time.Hour, func(j *jobs, _ *nomadtest.Agent) {
			j.change("default", "db", false)
			j.change("default", "web", true)
		}},
		"a purge has no event":      {"1.6.3", 2 * time.Minute, func(j *jobs, _ *nomadtest.Agent) { j.change("default", "web", true) }},
		"a purge looks like a stop": {"1.9.7", 2 * time.Minute, func(j *jobs, _ *nomadtest.Agent) { j.change("default", "web", true) }},
		"a namespace is created": {"1.11.3", time.Hour, func(j *jobs, _ *nomadtest.Agent) {
			j.cluster.AddNamespace("prod")
			j.change("prod", "web", false)
			j.change("default", "db", false)
		}},
		"events are lost": {"1.11.3", time.Hour, func(j *jobs, server *nomadtest.Agent) {
			server.Stop()
			j.change("default", "web", true)
			for i := range 200 {
				j.change("default", fmt.Sprint("batch-", i), false)
			}
			server.Start()
		}},
		"events are older than the list": {"1.6.3", time.Hour, func(j *jobs, server *nomadtest.Agent) {
			server.Stop()
			for range 200 {
				j.change("default", "db", false)
			}
			j.change("default", "db", true)
			j.change("default", "web", false)
			server.Start()
		}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.Version(test.version))
				server := cluster.Agent("server-1")
				actual := &jobs{cluster: cluster, all: map[string]job{}}
				server.Inject(nomadtest.Status(500, "broken"), nomadtest.On("/v1/jobs"), nomadtest.Share(0.5))
				server.Inject(actual.serveList, nomadtest.On("/v1/jobs"))
				actual.change("default", "web", false)

				ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
				defer cancel()
				kept := &table{jobs: map[string]job{}, out: io.Discard}
				var running sync.WaitGroup
				running.Go(func() { kept.run(ctx, server.Client(), test.resync) })
				time.Sleep(time.Minute)
				test.happens(actual, server)
				running.Wait()
				if !maps.Equal(kept.jobs, actual.all) {
					t.Errorf("the table has %v, and the cluster %v", kept.jobs, actual.all)
				}
			})
		})
	}
}

func TestIDsAreEscaped(t *testing.T) {
	var out strings.Builder
	rows := &table{jobs: map[string]job{}, out: &out}
	hostile := job{Namespace: "default", ID: "a\n\x1b[2J", Status: "running"}
	rows.set(hostile)
	rows.remove(hostile.name())
	if want := `default/a\n\x1b[2J running 0` + "\n" + `default/a\n\x1b[2J removed` + "\n"; out.String() != want {
		t.Errorf("output is %q; want %q", out.String(), want)
	}
}
