package nomad_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net/netip"
	"strings"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/nomadtest"
)

// The Client uses the first server until it fails, and then continues with another one.
func ExampleWithAddresses() {
	cluster := nomadtest.NewCluster(nomadtest.Servers(3))
	defer cluster.Close()
	ctx := context.Background()

	client, err := nomad.NewClient(nomad.WithAddresses(cluster.URL("server-1"), cluster.URL("server-2")))
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	members, err := client.Agent.Members(ctx)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(members.ServerName, "responds")

	cluster.Agent("server-1").Stop()
	members, err = client.Agent.Members(ctx)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(members.ServerName, "responds")
	// Output:
	// server-1 responds
	// server-2 responds
}

// The Client knows only the local client agent, and finds the servers by itself.
func ExampleWithDiscovery() {
	cluster := nomadtest.NewCluster(nomadtest.Servers(1), nomadtest.ClientAgents(1))
	defer cluster.Close()
	ctx := context.Background()

	// Real agents usually share one HTTP port, and WithDiscovery(0) is enough. Simulated agents do not.
	server := netip.MustParseAddrPort(strings.TrimPrefix(cluster.URL("server-1"), "http://"))
	client, err := nomad.NewClient(nomad.WithAddress(cluster.URL("client-1")), nomad.WithDiscovery(int(server.Port())))
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	// Only a server can join others, so the call goes to the server that the Client has discovered.
	added := cluster.AddServer("server-2", nomadtest.Unjoined())
	result, err := client.Agent.Join(ctx, added.SerfAddr())
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(result)
	// Output: joined 1
}

// A dashboard reports that the region has no leader, instead of waiting for an election.
func ExampleFailFast() {
	cluster := nomadtest.NewCluster(nomadtest.Servers(3))
	defer cluster.Close()
	client := cluster.Client("server-1")
	cluster.Agent("server-2").Stop()
	cluster.Agent("server-3").Stop()

	_, err := client.Status.Peers(nomad.FailFast(context.Background()))
	fmt.Println(errors.Is(err, nomad.ErrNoLeader))
	// Output: true
}
