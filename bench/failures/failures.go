//go:build linux

package main

import (
	"context"
	"time"

	"github.com/nomad-go/nomad/internal/test/realcluster"
	"github.com/nomad-go/nomad/internal/wait"
)

// failure is something that happens to a cluster three times in a row.
type failure struct {
	name   string
	happen func(ctx context.Context, cluster *realcluster.Cluster, round int) error
}

var failures = []failure{
	{"each server is restarted", restart},
	{"the leader is killed", kill},
	{"the leader hangs", hang},
	{"all servers are replaced", replace},
}

func restart(ctx context.Context, cluster *realcluster.Cluster, round int) error {
	server := cluster.Servers()[round]
	server.Stop()
	wait.Sleep(ctx, 2*time.Second)
	return server.Start()
}

func kill(ctx context.Context, cluster *realcluster.Cluster, _ int) error {
	leader, err := cluster.Leader(ctx)
	if err != nil {
		return err
	}
	leader.Kill()
	wait.Sleep(ctx, 5*time.Second)
	return leader.Start()
}

func hang(ctx context.Context, cluster *realcluster.Cluster, _ int) error {
	leader, err := cluster.Leader(ctx)
	if err != nil {
		return err
	}
	leader.Freeze()
	wait.Sleep(ctx, 10*time.Second)
	leader.Thaw()
	return nil
}

func replace(ctx context.Context, cluster *realcluster.Cluster, round int) error {
	added, err := cluster.AddServer()
	if err != nil {
		return err
	}
	wait.Sleep(ctx, 20*time.Second) // Autopilot lets it vote after 10 s
	old := cluster.Servers()[round]
	old.Stop()
	wait.Sleep(ctx, 8*time.Second)
	client, err := added.Client()
	if err != nil {
		return err
	}
	defer client.Close()
	return client.Agent.ForceLeave(ctx, old.Name+".global")
}
