// Official lists jobs with Nomad's official client, to which package failover adds retries and
// failover. NOMAD_ADDR can name several agents, separated by commas.
package main

import (
	"context"
	"fmt"
	"log"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/failover"
)

func main() {
	// With FromEnvironment, the program also finds the task API when it runs as a task. Leave the option
	// out if you change the config: it lets NOMAD_ADDR win over config.Address, and any TLS variable
	// replaces all of config.TLSConfig.
	client, err := failover.NewClient(api.DefaultConfig(), nomad.FromEnvironment())
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	if err := list(context.Background(), client); err != nil {
		log.Fatal(err)
	}
}

// list prints the number of members, and the jobs.
func list(ctx context.Context, client *api.Client) error {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second) // The official client has no timeout.
	defer cancel()

	members, err := client.Agent().MembersOpts(new(api.QueryOptions).WithContext(ctx))
	if err != nil {
		return err
	}
	fmt.Printf("%d members, reported by %s.%s\n", len(members.Members), members.ServerName, members.ServerRegion)

	everywhere := &api.QueryOptions{Namespace: api.AllNamespacesNamespace}
	jobs, _, err := client.Jobs().List(everywhere.WithContext(ctx))
	if err != nil {
		return err
	}
	fmt.Println("jobs:", len(jobs))
	for _, job := range jobs {
		fmt.Printf("%s %q %s\n", job.Namespace, job.ID, job.Status) // An ID can contain any character.
	}
	return nil
}
