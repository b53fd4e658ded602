//go:build linux

package main

import (
	"context"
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
)

const (
	interval  = 200 * time.Millisecond // between two reads, and between two writes
	callLimit = 30 * time.Second
	slowCall  = 2 * time.Second
	recovery  = 16 * time.Second // after each failure
)

// count is what has come of the calls of one set-up in one run.
type count struct{ reads, failedReads, failedWrites, doubledWrites, slowCalls int }

// measure runs all set-ups on a new cluster while it fails, and returns a count for each.
func measure(ctx context.Context, o options, f failure) ([]count, error) {
	cluster, err := realcluster.Start(ctx, realcluster.Options{Binary: o.binary})
	if err != nil {
		return nil, err
	}
	defer cluster.Close()
	url, stopBalancer, err := o.balancer.start(ctx, cluster)
	if err != nil {
		return nil, err
	}
	defer stopBalancer()
	sleep(ctx, 12*time.Second) // until all servers vote
	programs, err := newPrograms(ctx, cluster, url, o.logger.With("failure", f.name))
	if err != nil {
		return nil, err
	}

	working, stop := context.WithCancel(ctx)
	var running sync.WaitGroup
	for _, p := range programs {
		running.Go(func() { p.work(ctx, working) })
	}
	sleep(ctx, 3*time.Second)
	for round := 0; round < 3 && err == nil && ctx.Err() == nil; round++ {
		err = f.happen(ctx, cluster, round)
		sleep(ctx, recovery)
	}
	stop()
	running.Wait()
	if err != nil {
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
	var counts []count
	for _, p := range programs {
		b := p.ledger.Balance(dispatched)
		if b.Lost > 0 {
			return nil, fmt.Errorf("%s: %s: %d writes have succeeded and do not exist", f.name, p.name, b.Lost)
		}
		counts = append(counts, count{int(p.reads.Load()), int(p.failedReads.Load()), b.Failed, b.Doubled, int(p.slowCalls.Load())})
	}
	return counts, nil
}

// program reads a job and dispatches it.
type program struct {
	setup
	client *official.Client
	ledger ledger.Ledger
	logger *slog.Logger

	reads, failedReads, slowCalls atomic.Int32
}

// newPrograms registers the job through the load balancer, and returns a program for each set-up.
func newPrograms(ctx context.Context, cluster *realcluster.Cluster, balancer string, logger *slog.Logger) ([]*program, error) {
	client, err := nomad.NewClient(nomad.WithAddress(balancer))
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
	at := addresses{balancer: balancer, servers: append([]string{leader.URL()}, followers...), source: cluster.IP(201)}
	var programs []*program
	for id, s := range setups {
		p := &program{setup: s, ledger: ledger.Ledger{ID: id}, logger: logger.With("setup", s.name)}
		config, err := s.connect(at)
		if err != nil {
			return nil, err
		}
		p.client, err = official.NewClient(config)
		if err != nil {
			return nil, err
		}
		programs = append(programs, p)
	}
	return programs, nil
}

// work begins a read and a write in each interval, whether the last ones have ended or not, as long as working lasts.
func (p *program) work(ctx, working context.Context) {
	var calls sync.WaitGroup
	for working.Err() == nil {
		calls.Go(func() { p.timed(ctx, p.read) })
		calls.Go(func() { p.timed(ctx, p.write) })
		sleep(working, interval)
	}
	calls.Wait()
}

func (p *program) timed(ctx context.Context, call func(context.Context)) {
	ctx, cancel := context.WithTimeout(ctx, callLimit)
	defer cancel()
	began := time.Now()
	call(ctx)
	if time.Since(began) > slowCall {
		p.slowCalls.Add(1)
	}
}

func (p *program) read(ctx context.Context) {
	p.reads.Add(1)
	if _, _, err := p.client.Jobs().Info(ledger.Job, new(official.QueryOptions).WithContext(ctx)); err != nil {
		p.failedReads.Add(1)
		p.logger.Info("a read has failed", "error", err)
	}
}

func (p *program) write(ctx context.Context) {
	p.ledger.Record(func(name string) error {
		options := new(official.WriteOptions)
		if p.hasTokens {
			options.IdempotencyToken = name
		}
		_, _, err := p.client.Jobs().Dispatch(ledger.Job, nil, nil, name, options.WithContext(ctx))
		if err != nil {
			p.logger.Info("a write has failed", "error", err)
		}
		return err
	})
}
