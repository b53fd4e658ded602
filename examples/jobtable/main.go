// Jobtable is a controller that keeps a table of all jobs up to date, and prints each row that changes. It lists the jobs, follows
// their events, and lists them again whenever events may be missing.
//
// The token needs the ACL capabilities read-job and list-jobs in every namespace. Nomad silently leaves
// the namespaces where it lacks list-jobs out of the list, so their jobs look removed.
package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"log"
	"net/url"
	"os"
	"strconv"
	"time"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/watch"
)

// job is a row of the table. Lists and events both have these fields.
type job struct {
	Namespace, ID, Status string
	JobModifyIndex        uint64
}

func (j job) name() string { return j.Namespace + "/" + j.ID }

type table struct {
	jobs   map[string]job // by name
	listed uint64         // the index of the last list
	out    io.Writer
}

func main() {
	resync := flag.Duration("resync", 5*time.Minute, "how often to list the jobs anyway: before Nomad 1.11.3, no event says that a job is gone")
	flag.Parse()
	if *resync < time.Second {
		log.Fatalf("-resync %v: want 1s or more", *resync)
	}
	client, err := nomad.NewClient(nomad.FromEnvironment())
	if err != nil {
		log.Fatal(err)
	}
	t := &table{jobs: map[string]job{}, out: os.Stdout}
	t.run(context.Background(), client, *resync)
}

// run starts over after each period of resync, and after a failure. Each round begins with a Gap, and so with a list.
func (t *table) run(ctx context.Context, client *nomad.Client, resync time.Duration) {
	for ctx.Err() == nil {
		round, cancel := context.WithTimeout(ctx, resync)
		err := t.follow(round, client)
		if round.Err() == nil {
			log.Print(err)
			time.Sleep(time.Second)
		}
		cancel()
	}
}

func (t *table) follow(ctx context.Context, client *nomad.Client) error {
	opts := watch.EventOptions{Topics: map[string][]string{"Job": nil}, Namespace: "*"}
	for event, err := range watch.Events(ctx, client, opts) {
		_, isInTable := t.jobs[event.Namespace+"/"+event.Key]
		switch {
		case err != nil:
		case event.Kind == watch.Gap:
			err = t.list(ctx, client)
		case event.Kind != watch.Change:
			log.Print(event) // an outage, or its end
		case event.Index < t.listed: // the list is newer
		case event.Index == t.listed && !isInTable: // a purge, which looks like a stop before Nomad 1.11.3
		case event.Deleted:
			t.remove(event.Namespace + "/" + event.Key)
		default:
			var changed job
			if err = event.Decode(&changed); err == nil {
				t.set(changed)
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (t *table) list(ctx context.Context, client *nomad.Client) error {
	var jobs []job
	res, err := client.Do(ctx, &nomad.Request{Path: "/v1/jobs", Query: url.Values{"namespace": {"*"}}}, &jobs)
	if err != nil {
		return err
	}
	t.listed = res.Index()
	exists := map[string]bool{}
	for _, j := range jobs {
		exists[j.name()] = true
		t.set(j)
	}
	for name := range t.jobs {
		if !exists[name] {
			t.remove(name)
		}
	}
	return nil
}

func (t *table) set(j job) {
	if t.jobs[j.name()] != j {
		t.jobs[j.name()] = j
		fmt.Fprintln(t.out, printable(j.name()), j.Status, j.JobModifyIndex)
	}
}

func (t *table) remove(name string) {
	delete(t.jobs, name)
	fmt.Fprintln(t.out, printable(name), "removed")
}

// printable escapes the line breaks and escape sequences that a job's ID can contain.
func printable(name string) string {
	quoted := strconv.Quote(name)
	return quoted[1 : len(quoted)-1]
}
