//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	official "github.com/hashicorp/nomad/api"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/bench/internal/ledger"
	"github.com/nomad-go/nomad/internal/test/realcluster"
	"github.com/nomad-go/nomad/internal/wait"
)

const (
	interval  = 200 * time.Millisecond // between two calls of the same kind
	callLimit = 30 * time.Second
	slowCall  = 2 * time.Second
	recovery  = 16 * time.Second // after each failure
)

// count is what has come of the calls of one set-up in one run.
type count struct {
	reads int // There are as many registrations, and as many dispatches.

	failedReads, failedRegistrations, failedDispatches, doubledDispatches, slowCalls int
}

// measure runs all set-ups on a new cluster while it fails, and returns a count for each.
func measure(ctx context.Context, o options, f failure) ([]count, error) {
	cluster, err := realcluster.Start(ctx, realcluster.Options{Binary: o.binary})
	if err != nil {
		return nil, err
	}
	defer cluster.Close()
	// An agent limits the connections of each IP address. Behind a shared balancer, one set-up would use up those of the others.
	at := make([]addresses, len(setups))
	for id, s := range setups {
		at[id].source = cluster.IP(200 + id)
		if !s.usesBalancer() {
			continue
		}
		url, stopBalancer, err := o.balancer.start(ctx, cluster, at[id].source)
		if err != nil {
			return nil, err
		}
		defer stopBalancer()
		at[id].balancer = url
	}
	wait.Sleep(ctx, 12*time.Second) // until all servers vote
	programs, err := newPrograms(ctx, cluster, at, o.logger.With("failure", f.name))
	if err != nil {
		return nil, err
	}

	working, stop := context.WithCancel(ctx)
	var running sync.WaitGroup
	errs := make([]error, len(programs))
	for i, p := range programs {
		running.Go(func() { errs[i] = p.work(ctx, working) })
	}
	wait.Sleep(ctx, 3*time.Second)
	for round := 0; round < 3 && err == nil && ctx.Err() == nil; round++ {
		err = f.happen(ctx, cluster, round)
		wait.Sleep(ctx, recovery)
	}
	stop()
	running.Wait()
	if err := errors.Join(errors.Join(errs...), err); err != nil {
		return nil, fmt.Errorf("%s: %w", f.name, err)
	}

	client, err := cluster.Client()
	if err != nil {
		return nil, err
	}
	defer client.Close()
	dispatched, err := ledger.Dispatched(ctx, client)
	if err != nil {
		return nil, err
	}
	registered, err := ledger.Registered(ctx, client)
	if err != nil {
		return nil, err
	}
	var counts []count
	for _, p := range programs {
		dispatches, registrations := p.dispatches.Balance(dispatched), p.registrations.Balance(registered)
		if lost := dispatches.Lost + registrations.Lost; lost > 0 {
			return nil, fmt.Errorf("%s: %s: %d writes have succeeded and do not exist", f.name, p.name, lost)
		}
		counts = append(counts, count{
			reads:               int(p.reads.Load()),
			failedReads:         int(p.failedReads.Load()),
			failedRegistrations: registrations.Failed,
			failedDispatches:    dispatches.Failed,
			doubledDispatches:   dispatches.Doubled,
			slowCalls:           int(p.slowCalls.Load()),
		})
	}
	return counts, nil
}

// program reads a job, dispatches it, and registers other jobs.
type program struct {
	setup
	at     addresses
	logger *slog.Logger

	dispatches, registrations     ledger.Ledger
	reads, failedReads, slowCalls atomic.Int32
}

// newPrograms registers the job, and returns a program for each set-up. It adds the servers to the addresses of the set-ups.
func newPrograms(ctx context.Context, cluster *realcluster.Cluster, at []addresses, logger *slog.Logger) ([]*program, error) {
	client, err := cluster.Client()
	if err != nil {
		return nil, err
	}
	defer client.Close()
	if err := ledger.Register(ctx, client); err != nil {
		return nil, err
	}
	leader, err := cluster.Leader(ctx)
	if err != nil {
		return nil, err
	}
	followers := slices.DeleteFunc(cluster.URLs(), func(url string) bool { return url == leader.URL() })
	var programs []*program
	for id, s := range setups {
		p := &program{setup: s, at: at[id], logger: logger.With("setup", s.name)}
		p.at.servers = append([]string{leader.URL()}, followers...)
		p.dispatches.ID, p.registrations.ID = id, id
		programs = append(programs, p)
	}
	return programs, nil
}

// work begins a read, a registration and a dispatch in each interval, whether the last ones have ended or not, as long as working lasts.
// It returns an error only if it cannot create a client.
func (p *program) work(ctx, working context.Context) error {
	open := p.open
	if !p.isOneCall {
		client, closeClient, err := p.open(p.at)
		if err != nil {
			return err
		}
		defer closeClient()
		open = func(addresses) (*official.Client, func(), error) { return client, func() {}, nil }
	}
	var calls sync.WaitGroup
	defer calls.Wait()
	for working.Err() == nil {
		for _, call := range []func(context.Context, *official.Jobs){p.read, p.register, p.dispatch} {
			client, closeClient, err := open(p.at)
			if err != nil {
				return err
			}
			calls.Go(func() {
				defer closeClient()
				p.timed(ctx, client.Jobs(), call)
			})
		}
		wait.Sleep(working, interval)
	}
	return nil
}

func (p *program) timed(ctx context.Context, jobs *official.Jobs, call func(context.Context, *official.Jobs)) {
	ctx, cancel := context.WithTimeout(ctx, callLimit)
	defer cancel()
	began := time.Now()
	call(ctx, jobs)
	if time.Since(began) > slowCall {
		p.slowCalls.Add(1)
	}
}

func (p *program) read(ctx context.Context, jobs *official.Jobs) {
	p.reads.Add(1)
	if _, _, err := jobs.Info(ledger.Job, new(official.QueryOptions).WithContext(ctx)); err != nil {
		p.failedReads.Add(1)
		p.logger.Info("a read has failed", "error", err)
	}
}

// register registers a new job. Only the set-ups with this library see that it is marked as idempotent.
func (p *program) register(ctx context.Context, jobs *official.Jobs) {
	p.registrations.Record(func(name string) error {
		_, _, err := jobs.Register(ledger.NewJob(name), new(official.WriteOptions).WithContext(nomad.Idempotent(ctx)))
		if err != nil {
			p.logger.Info("a registration has failed", "error", err)
		}
		return err
	})
}

func (p *program) dispatch(ctx context.Context, jobs *official.Jobs) {
	p.dispatches.Record(func(name string) error {
		options := new(official.WriteOptions)
		if p.hasTokens {
			options.IdempotencyToken = name
		}
		_, _, err := jobs.Dispatch(ledger.Job, nil, nil, name, options.WithContext(ctx))
		if err != nil {
			p.logger.Info("a dispatch has failed", "error", err)
		}
		return err
	})
}
