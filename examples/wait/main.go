// Wait returns when the Nomad agent at NOMAD_ADDR is healthy. It is for scripts that have just started the agent, or that start a
// program which needs it.
//
// If NOMAD_ADDR has several addresses, any of those agents can end the wait. To wait for one agent,
// give only its address.
package main

import (
	"context"
	"flag"
	"log"
	"time"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/watch"
)

func main() {
	timeout := flag.Duration("timeout", time.Minute, "how long to wait")
	flag.Parse()
	client, err := nomad.NewClient(nomad.FromEnvironment())
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), *timeout)
	defer cancel()
	if err := watch.UntilHealthy(ctx, client.Agent); err != nil {
		log.Fatal(err) // why it is not healthy
	}
}
