// Agent makes the seven main calls of the agent API to the agent at NOMAD_ADDR. It changes nothing
// unless a flag asks for it:
//
//	go run ./examples/agent
//	go run ./examples/agent -update-servers 10.0.0.1:4647,10.0.0.2:4647
//	go run ./examples/agent -join 10.0.0.4:4648
//	go run ./examples/agent -force-leave server-3.global
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"os"
	"slices"
	"strings"

	"github.com/nomad-go/nomad"
)

type options struct {
	updateServers string
	join          string
	forceLeave    string
}

func main() {
	var opts options
	flag.StringVar(&opts.updateServers, "update-servers", "", "give a client agent these RPC `addresses` of servers, separated by commas")
	flag.StringVar(&opts.join, "join", "", "join a server to the server at this gossip `address`;\n"+
		"never join a new server that has bootstrap_expect = 1, because it can replace the cluster's data")
	flag.StringVar(&opts.forceLeave, "force-leave", "", "mark the failed server with this full `name` as left;\n"+
		"the check for a replacement misses one that is down, which is then removed from Raft too")
	flag.Parse()
	if flag.NArg() > 0 {
		log.Fatalf("unexpected argument %q", flag.Arg(0))
	}
	if err := run(context.Background(), opts, os.Stdout); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, opts options, out io.Writer) error {
	client, err := nomad.NewClient(nomad.FromEnvironment()) // NOMAD_ADDR, NOMAD_TOKEN, TLS
	if err != nil {
		return err
	}
	defer client.Close()

	// UpdateServers and Join come first, because an agent without a cluster can fail the other calls.
	if opts.updateServers != "" {
		if err := client.Agent.UpdateServers(ctx, strings.Split(opts.updateServers, ",")...); err != nil {
			return err
		}
	}
	if opts.join != "" {
		result, err := client.Agent.Join(ctx, opts.join)
		if err != nil {
			return err
		}
		fmt.Fprintln(out, "joined:", result.Joined)
	}

	health, err := client.Agent.Health(ctx)
	if err != nil && !errors.Is(err, nomad.ErrUnhealthy) { // An unhealthy agent reports its reasons.
		return err
	}
	fmt.Fprintln(out, "health:", health)

	self, err := client.Agent.Self(ctx)
	if err != nil {
		return err
	}
	fmt.Fprintln(out, "agent: Nomad", self.Config.Version, "in region", self.Config.Region)

	servers, err := client.Agent.Servers(ctx)
	switch {
	case errors.Is(err, nomad.ErrClientOnly): // Only a client agent has this list.
	case errors.Is(err, nomad.ErrUnavailable): // Servers does not fail over, but the calls below do.
		fmt.Fprintln(out, "cannot list the known servers:", err)
	case err != nil:
		return err
	}
	for _, address := range servers {
		fmt.Fprintln(out, "known server:", address)
	}

	members, err := client.Agent.Members(ctx)
	if err != nil {
		return err
	}
	for member := range members.All() {
		fmt.Fprintln(out, "member:", member.Name, member.Status)
	}

	if opts.forceLeave != "" {
		return forceLeave(ctx, client, members, opts.forceLeave, out)
	}
	return nil
}

// forceLeave marks a failed server as left. It checks the name and the leader first, because
// ForceLeave also returns nil for an unknown name, and in a region that has lost its quorum. It
// leaves a server alone if it has a replacement.
func forceLeave(ctx context.Context, client *nomad.Client, members *nomad.Members, name string, out io.Writer) error {
	i := slices.IndexFunc(members.Members, func(m nomad.Member) bool { return m.Name == name })
	if i < 0 {
		return fmt.Errorf("no member is named %q", name)
	}
	server := members.Members[i]
	if server.Status == nomad.StatusAlive {
		return fmt.Errorf("%s is listed as alive", name)
	}
	if replacement, ok := members.Replacement(server); ok {
		return fmt.Errorf("%s has the ID or address of %s, and would be removed from Raft too", replacement.Name, name)
	}
	region, err := client.With(nomad.WithRegion(server.Region()))
	if err != nil {
		return err
	}
	if _, err := region.Status.Leader(ctx); err != nil {
		return fmt.Errorf("forcing a server to leave requires a leader: %w", err)
	}
	if err := client.Agent.ForceLeave(ctx, name); err != nil {
		return err
	}
	fmt.Fprintln(out, "forced to leave:", name)
	return nil
}
