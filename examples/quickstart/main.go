// Quickstart makes the main calls of package nomad, and prints each one above its result. It uses the agent at NOMAD_ADDR and
// changes nothing there, or else a cluster in memory, in which the server in use crashes and is replaced.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/nomadtest"
)

func main() {
	asJSON := flag.Bool("json", false, "print a JSON object for each call, one a line")
	demo := flag.Bool("demo", false, "use a cluster in memory, also if NOMAD_ADDR is set")
	flag.Parse()
	run := onAgent
	if *demo || os.Getenv("NOMAD_ADDR") == "" && os.Getenv("NOMAD_UNIX_ADDR") == "" {
		fmt.Fprintln(os.Stderr, "quickstart: using a cluster in memory; set NOMAD_ADDR to use an agent")
		run = inMemory
	}
	if err := run(context.Background(), &printer{out: os.Stdout, asJSON: *asJSON}); err != nil {
		fmt.Fprintln(os.Stderr, "quickstart:", err)
		os.Exit(2)
	}
}

func onAgent(ctx context.Context, p *printer) error {
	client, err := nomad.NewClient(nomad.FromEnvironment()) // NOMAD_ADDR, NOMAD_TOKEN, …
	if err != nil {
		return err
	}
	defer client.Close()
	read(ctx, p, client)
	return p.err
}

// read makes the calls that change nothing.
func read(ctx context.Context, p *printer, client *nomad.Client) {
	health, err := client.Agent.Health(ctx)
	p.print("client.Agent.Health(ctx)", "a server is healthy while its region has a leader", health, err)
	self, err := client.Agent.Self(ctx)
	p.print("client.Agent.Self(ctx)", "the agent's configuration and statistics", self, err)
	members, err := client.Agent.Members(ctx)
	p.print("client.Agent.Members(ctx)", "the servers of all regions, as the agent sees them", members, err)
}

func inMemory(ctx context.Context, p *printer) error {
	cluster := nomadtest.NewCluster(nomadtest.Servers(3), nomadtest.ClientAgents(1))
	defer cluster.Close()
	client, err := nomad.NewClient(nomad.WithAddresses(cluster.URL("server-3"), cluster.URL("server-1"), cluster.URL("server-2")))
	if err != nil {
		return err
	}
	defer client.Close()
	read(ctx, p, client)

	cluster.Agent("server-3").Stop() // a crash
	self, err := client.Agent.Self(ctx)
	p.print("client.Agent.Self(ctx)", "failover: server-3 has crashed, and the same Client goes on with another server", self, err)
	fourth := cluster.AddServer("server-4", nomadtest.Unjoined())
	joined, err := client.Agent.Join(ctx, fourth.SerfAddr())
	p.print("client.Agent.Join(ctx, address)", "server-4 replaces it", joined, err)
	members, err := client.Agent.Members(ctx)
	p.print("client.Agent.Members(ctx)", "a server that has crashed stays in the list", members, err)
	err = client.Agent.ForceLeave(ctx, "server-3.global")
	p.print(`client.Agent.ForceLeave(ctx, "server-3.global")`, "it will not come back, so the others stop trying to reach it", "done", err)

	node := cluster.Client("client-1")
	err = node.Agent.UpdateServers(ctx, fourth.RPCAddr())
	p.print("node.Agent.UpdateServers(ctx, address)", "the agent of a node uses the new server", "done", err)
	servers, err := node.Agent.Servers(ctx)
	p.print("node.Agent.Servers(ctx)", "the servers that it uses", servers, err)
	return p.err
}

// printer prints calls with their results, until one fails.
type printer struct {
	out    io.Writer
	asJSON bool
	err    error
}

func (p *printer) print(call, about string, result any, err error) {
	if errors.Is(err, nomad.ErrUnhealthy) { // the result says why
		err = nil
	}
	if p.err == nil {
		p.err = err
	}
	if p.err != nil {
		return
	}
	members, isList := result.(*nomad.Members)
	switch {
	case p.asJSON:
		p.err = json.NewEncoder(p.out).Encode(map[string]any{"call": call, "result": result})
	case isList:
		fmt.Fprintf(p.out, "%s // %s\n", call, about)
		for m := range members.All() {
			fmt.Fprintf(p.out, "  %-16s  %s  %-6s  %s\n", m.Name, m.SerfAddr(), m.Status, m.Version())
		}
		_, p.err = fmt.Fprintln(p.out)
	default:
		_, p.err = fmt.Fprintf(p.out, "%s // %s\n  %v\n\n", call, about, result)
	}
}
