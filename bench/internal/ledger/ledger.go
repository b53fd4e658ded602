// Package ledger keeps an account of numbered dispatches of a job, and compares it with the jobs that exist afterwards.
package ledger

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"sync"

	official "github.com/hashicorp/nomad/api"

	"github.com/nomad-go/nomad"
)

// Job is the ID of the job that is dispatched.
const Job = "work"

// Register registers the job. It never runs.
func Register(ctx context.Context, client *nomad.Client) error {
	job := official.NewBatchJob(Job, Job, "global", 50).AddTaskGroup(official.NewTaskGroup("group", 1).AddTask(official.NewTask("task", "raw_exec")))
	job.ParameterizedJob = new(official.ParameterizedJobConfig)
	_, err := client.Do(ctx, &nomad.Request{Method: http.MethodPut, Path: "/v1/jobs", Body: official.JobRegisterRequest{Job: job}, Idempotent: true}, nil)
	return err
}

// Dispatched returns how many jobs exist for each dispatch, by its name.
func Dispatched(ctx context.Context, client *nomad.Client) (map[string]int, error) {
	const prefix = Job + "/dispatch-"
	var jobs []struct{ ID string }
	if _, err := client.Do(ctx, &nomad.Request{Path: "/v1/jobs", Query: url.Values{"prefix": {prefix}}}, &jobs); err != nil {
		return nil, err
	}
	counts := map[string]int{}
	for _, job := range jobs {
		name, _, _ := strings.Cut(strings.TrimPrefix(job.ID, prefix), "-")
		counts[name]++
	}
	return counts, nil
}

// Ledger has the results of the dispatches of one program. It is safe for concurrent use.
type Ledger struct {
	ID int // tells its dispatches from those of other programs

	mu      sync.Mutex
	count   int
	results map[string]error
}

// Record makes a dispatch and notes its error. dispatch has to send the name as the job's IdPrefixTemplate.
func (l *Ledger) Record(dispatch func(name string) error) error {
	l.mu.Lock()
	l.count++
	name := fmt.Sprintf("p%dn%d", l.ID, l.count)
	l.mu.Unlock()

	err := dispatch(name)

	l.mu.Lock()
	defer l.mu.Unlock()
	if l.results == nil {
		l.results = map[string]error{}
	}
	l.results[name] = err
	return err
}

// Balance counts the dispatches of a Ledger by what has come of them.
type Balance struct {
	Succeeded int
	Failed    int
	Unknown   int     // of those that failed, the ones whose error is nomad.ErrOutcomeUnknown
	Doubled   int     // there are several jobs, whatever the error is
	Lost      int     // there is no job, although the dispatch has succeeded
	Denied    []error // there is a job, although this error says that nothing was done
}

// Balance compares the results with what Dispatched has returned.
func (l *Ledger) Balance(dispatched map[string]int) Balance {
	l.mu.Lock()
	defer l.mu.Unlock()
	var b Balance
	for name, err := range l.results {
		jobs := dispatched[name]
		if jobs > 1 {
			b.Doubled++
		}
		if err == nil {
			b.Succeeded++
		} else {
			b.Failed++
		}
		switch {
		case errors.Is(err, nomad.ErrOutcomeUnknown):
			b.Unknown++
		case err == nil && jobs == 0:
			b.Lost++
		case err != nil && jobs > 0:
			b.Denied = append(b.Denied, err)
		}
	}
	return b
}
