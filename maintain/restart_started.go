package maintain

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/reach"
	"github.com/nomad-go/nomad/internal/show"
	"github.com/nomad-go/nomad/survey"
)

// An effort limits the requests that look for one server behind a load balancer. It is multiplied by the
// number of servers.
type effort int

const (
	// thorough misses a server once in 500 million times if the load balancer picks at random.
	thorough effort = 20

	// brief is for a search that is repeated anyway, and for a server that may be down.
	brief effort = 2
)

// startTime returns when a server's scheduler workers were started, which is the only trace that Nomad
// keeps of a restart. It survives elections, and reloads that leave the workers alone.
func (r *roll) startTime(ctx context.Context, server survey.RegionServer, effort effort) (time.Time, error) {
	name := show.Line(server.Member.Name)
	workers, err := r.findSchedulers(nomad.FailFast(ctx), server, effort)
	switch {
	case err != nil:
		return time.Time{}, fmt.Errorf("cannot read the start time of %s: %w", name, err)
	case len(workers) == 0:
		return time.Time{}, fmt.Errorf("%s has no scheduler workers, whose start time would show its restart; raise its num_schedulers", name)
	}
	return slices.MinFunc(workers, func(a, b nomad.Scheduler) int { return a.Started.Compare(b.Started) }).Started, nil
}

// findSchedulers asks a server for its workers at its own address, or else at those of the Client.
func (r *roll) findSchedulers(ctx context.Context, server survey.RegionServer, effort effort) ([]nomad.Scheduler, error) {
	agents := make([]*nomad.Client, 1)
	var err error
	if server.NotChecked == nil {
		agents[0], err = survey.Direct(r.client, server.Address, nomad.RoleServer, server.Member.Region())
	} else {
		agents, err = reach.Agents(ctx, r.client)
	}
	if err != nil {
		return nil, err
	}
	var why error
	for _, agent := range agents {
		workers, err := r.search(ctx, agent, server.Member.Name, effort)
		if err == nil {
			return workers, nil
		}
		if why == nil || errors.Is(why, nomad.ErrServerOnly) {
			why = err
		}
	}
	return nil, why
}

// search asks one address for its workers until the named server responds. Only the first request can
// reuse a connection, which would always lead to the same server behind a load balancer.
func (r *roll) search(ctx context.Context, agent *nomad.Client, name string, effort effort) ([]nomad.Scheduler, error) {
	ctx, cancel := context.WithTimeout(ctx, r.settings.Timeout)
	defer cancel()
	first, why := agent.Agent.Schedulers(ctx)
	if why == nil && first.ServerID == name {
		return first.Schedulers, nil
	}
	mayBeOneOfSeveral := r.settings.AcceptsUnchecked && errors.As(why, new(*nomad.APIError))
	if why != nil && !mayBeOneOfSeveral {
		return nil, why
	}
	for range int(effort) * len(r.region.Servers) {
		var next nomad.Schedulers
		switch err := reach.Probe(ctx, agent, "/v1/agent/schedulers", nomad.DefaultMaxResponseSize, &next); {
		case err == nil && next.ServerID == name:
			return next.Schedulers, nil
		case err == nil:
			why = nil // The first failure was that of one agent only.
		}
	}
	return nil, cmp.Or(why, fmt.Errorf("only other servers respond at %s, as behind a single tunnel or a sticky load balancer; "+
		"list an address for each server", agent.Address()))
}
