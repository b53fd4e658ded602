package watch_test

import (
	"context"
	"fmt"
	"log"

	"github.com/nomad-go/nomad/nomadtest"
	"github.com/nomad-go/nomad/watch"
)

func ExampleEvents() {
	cluster := nomadtest.NewCluster()
	defer cluster.Close()
	client := cluster.Client("server-1")

	opts := watch.EventOptions{Topics: map[string][]string{"Job": nil}, Namespace: "default"}
	for event, err := range watch.Events(context.Background(), client, opts) {
		if err != nil {
			log.Fatal(err) // the context has ended, the Client was closed, or an option is invalid
		}
		switch event.Kind {
		case watch.Gap:
			fmt.Println("list the jobs, because", event.Err)
			job := map[string]any{"ID": "web", "Version": 3}
			cluster.Publish(nomadtest.Event{Topic: "Job", Type: "JobRegistered", Key: "web", Namespace: "default", Object: job}) // causes a Change
		case watch.Change:
			var job struct { // or an api.Job of the official client
				ID      string
				Version int
			}
			if err := event.Decode(&job); err != nil {
				log.Fatal(err)
			}
			fmt.Println(job.ID, "has version", job.Version)
			return // ends the watch
		default:
			fmt.Println(event) // an outage, or its end
		}
	}
	// Output:
	// list the jobs, because the watch has just begun
	// web has version 3
}
