package nomad

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/nomad-go/nomad/internal/show"
)

// Schedulers lists the scheduler workers of a server.
type Schedulers struct {
	// ServerID is the full name of the server.
	ServerID   string      `json:"server_id"`
	Schedulers []Scheduler `json:"schedulers"`
}

// String returns the server and the number of its workers.
func (s Schedulers) String() string {
	return fmt.Sprintf("%s: %d schedulers", show.Line(s.ServerID), len(s.Schedulers))
}

func (s *Schedulers) check() error {
	if s.ServerID == "" {
		return errors.New("it has no server_id")
	}
	return nil
}

// Scheduler is a worker that evaluates jobs.
type Scheduler struct {
	ID string `json:"id"`

	// EnabledSchedulers lists the job types that the worker evaluates, and "_core" for Nomad's
	// internal work.
	EnabledSchedulers []string `json:"enabled_schedulers"`

	Started time.Time `json:"started"`

	// Status is the state of the worker: Starting, Started, Pausing, Paused, Resuming, Stopping or
	// Stopped. A leader pauses three quarters of its workers.
	Status string `json:"status"`

	// WorkloadStatus says what the worker is doing, such as WaitingToDequeue, Scheduling or
	// Backoff.
	WorkloadStatus string `json:"workload_status"`
}

// String returns the worker's ID, status and workload status.
func (s Scheduler) String() string {
	return show.Line(s.ID + ": " + s.Status + ", " + s.WorkloadStatus)
}

var schedulersEndpoint = &endpoint{name: "Schedulers", method: http.MethodGet, path: "/v1/agent/schedulers", role: "server", acl: "agent:read", since: "1.2.4"}

// Schedulers returns the scheduler workers of a server.
//
// The call goes to the first server among the Client's addresses, and does not fail over.
//
// It requires a server (ErrServerOnly) and the ACL capability agent:read.
//
// Endpoint: GET /v1/agent/schedulers
func (a *Agent) Schedulers(ctx context.Context) (*Schedulers, error) {
	return a.client.get[Schedulers](ctx, a.client.newRequest(schedulersEndpoint, nil))
}

// SchedulerConfig is the configuration of a server's scheduler workers.
type SchedulerConfig struct {
	// ServerID is the full name of the server. UpdateSchedulerConfig ignores it.
	ServerID string `json:"server_id"`

	// NumSchedulers is the number of workers. Since Nomad 1.10, it cannot exceed the server's number
	// of CPU cores.
	NumSchedulers int `json:"num_schedulers"`

	// EnabledSchedulers lists the schedulers that the workers run: any of "service", "batch",
	// "system" and "sysbatch", and always "_core".
	EnabledSchedulers []string `json:"enabled_schedulers"`
}

// String returns the configuration on one line.
func (s SchedulerConfig) String() string {
	return show.Line(fmt.Sprintf("%s: %d schedulers of %v", s.ServerID, s.NumSchedulers, s.EnabledSchedulers))
}

func (s *SchedulerConfig) check() error {
	if s.ServerID == "" {
		return errors.New("it has no server_id")
	}
	return nil
}

var schedulerConfigEndpoint = &endpoint{name: "SchedulerConfig", method: http.MethodGet, path: "/v1/agent/schedulers/config", role: "server", acl: "agent:read", since: "1.2.4"}

// SchedulerConfig returns the configuration of a server's scheduler workers.
//
// The call goes to the first server among the Client's addresses, and does not fail over.
//
// It requires a server (ErrServerOnly) and the ACL capability agent:read.
//
// Endpoint: GET /v1/agent/schedulers/config
func (a *Agent) SchedulerConfig(ctx context.Context) (*SchedulerConfig, error) {
	return a.client.get[SchedulerConfig](ctx, a.client.newRequest(schedulerConfigEndpoint, nil))
}

var updateSchedulerConfigEndpoint = &endpoint{name: "UpdateSchedulerConfig", method: http.MethodPut, path: "/v1/agent/schedulers/config", role: "server", acl: "agent:write", since: "1.2.4"}

// UpdateSchedulerConfig changes the configuration of a server's scheduler workers until the server
// restarts or receives SIGHUP. It returns the new configuration.
//
// Nomad may ignore a change to EnabledSchedulers if NumSchedulers stays the same. In that case the
// error is ErrNotApplied.
//
// The call goes to the first server among the Client's addresses, and does not fail over. If you gave
// no server's address, it goes to any discovered server that can be reached, so check ServerID.
//
// It requires a server (ErrServerOnly) and the ACL capability agent:write.
//
// Endpoint: PUT /v1/agent/schedulers/config
func (a *Agent) UpdateSchedulerConfig(ctx context.Context, config *SchedulerConfig) (*SchedulerConfig, error) {
	if config == nil {
		return nil, invalidArgument("UpdateSchedulerConfig", "the SchedulerConfig is nil")
	}
	if config.NumSchedulers < 0 {
		return nil, invalidArgument("UpdateSchedulerConfig", "NumSchedulers: %d: want 0 or more", config.NumSchedulers)
	}
	if !slices.Contains(config.EnabledSchedulers, "_core") {
		return nil, invalidArgument("UpdateSchedulerConfig", "EnabledSchedulers: %q: want a list with _core", config.EnabledSchedulers)
	}
	r, err := a.client.newJSONRequest(updateSchedulerConfigEndpoint, config)
	if err != nil {
		return nil, err
	}
	updated, err := a.client.get[SchedulerConfig](ctx, r)
	if err != nil {
		return nil, err
	}
	// The response holds the server's current configuration, which shows whether the update was
	// applied.
	if updated.NumSchedulers != config.NumSchedulers || !sameNames(updated.EnabledSchedulers, config.EnabledSchedulers) {
		text := fmt.Sprintf("the update was not applied: the server still has %d schedulers for %q", updated.NumSchedulers, updated.EnabledSchedulers)
		return nil, r.apiError(http.StatusOK, text, ErrNotApplied)
	}
	return updated, nil
}

// sameNames reports whether a and b contain the same names, ignoring order and duplicates.
func sameNames(a, b []string) bool {
	unique := func(names []string) []string { return slices.Compact(slices.Sorted(slices.Values(names))) }
	return slices.Equal(unique(a), unique(b))
}
