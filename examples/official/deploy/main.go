// Deploy registers a job with Nomad's official client, and finds out whether that has worked even if servers fail meanwhile. It never overwrites a
// version that somebody else registers after it has read the job.
//
//	go build
//	NOMAD_ADDR=https://nomad.example.com ./deploy web.nomad.hcl
//
// The exit status is 0 if the job is registered, 1 if it is not, and 3 if that could not be found out. It requires Nomad 1.6 or later, and the ACL
// capabilities parse-job, read-job and submit-job.
//
// Build the program as shown, because go run turns the exit status 3 into 1.
package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log"
	"os"
	"reflect"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/failover"
)

func main() {
	log.SetFlags(0)
	if len(os.Args) != 2 {
		log.Fatal("usage: deploy JOB.nomad.hcl")
	}
	switch err := run(os.Args[1]); {
	case err == nil:
		fmt.Println("registered")
	case errors.Is(err, nomad.ErrOutcomeUnknown):
		log.Println("unknown:", err)
		os.Exit(3)
	default:
		log.Fatalln("not registered:", err)
	}
}

// run deploys the job in an HCL file. It gives up after two minutes.
func run(file string) error {
	source, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	// With FromEnvironment, the program also finds the task API when it runs as a task. Leave the option
	// out if you change the config: it lets NOMAD_ADDR win over config.Address, and any TLS variable
	// replaces all of config.TLSConfig.
	config := api.DefaultConfig()
	client, err := failover.NewClient(config, nomad.FromEnvironment(), nomad.WithWaitForReady())
	if err != nil {
		return err
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()

	job, err := parse(ctx, client, string(source))
	if err != nil {
		return fmt.Errorf("parsing %s: %w", file, err)
	}
	if job.Region == nil {
		job.Region = &config.Region
	}
	return deploy(ctx, client.Jobs(), job, string(source))
}

// parse has an agent parse a job file. It does not use Jobs.ParseHCL, which takes no context.
func parse(ctx context.Context, client *api.Client, source string) (*api.Job, error) {
	var job api.Job
	request := api.JobsParseRequest{JobHCL: source}
	options := new(api.WriteOptions).WithContext(ctx)
	_, err := client.Raw().Write("/v1/jobs/parse", request, &job, options)
	if errors.Is(nomad.Classify(err), nomad.ErrPermissionDenied) {
		// The token may be only for the namespace in the file, which is not known before parsing.
		options.Namespace = api.AllNamespacesNamespace
		_, err = client.Raw().Write("/v1/jobs/parse", request, &job, options)
	}
	return &job, err
}

// deploy registers a job at most once, as the successor of its current version. source is the HCL that the job was parsed from.
//
// It returns nil if the job is registered, or was the same already. If the error is a nomad.ErrOutcomeUnknown, the job may be registered. After any
// other error it is not, and nomad.ErrConflict means that somebody else was faster.
func deploy(ctx context.Context, jobs *api.Jobs, job *api.Job, source string) error {
	read, write := new(api.QueryOptions).WithContext(ctx), new(api.WriteOptions).WithContext(ctx)
	if job.Namespace != nil {
		read.Namespace, write.Namespace = *job.Namespace, *job.Namespace
	}
	if job.Region != nil {
		read.Region, write.Region = *job.Region, *job.Region
	}
	if read.Region == api.GlobalRegion {
		// Only a registration takes this name for the agent's own region. For a read, an empty name does.
		read.Params = map[string]string{"region": ""}
	}
	var index, version uint64 // The index 0 means that the job must not exist yet, and its first version is 0.
	current, _, err := jobs.Info(*job.ID, read)
	if err == nil {
		index, version = *current.JobModifyIndex, *current.Version+1
	} else if !errors.Is(nomad.Classify(err), nomad.ErrNotFound) {
		return fmt.Errorf("reading the job: %w", err)
	}

	// If a source is larger than job_max_source_size, Nomad drops it and stores a copy of the submission
	// of version 0. That submission is read now, because a new version can push it out of the history.
	mayBeCopy := func(*api.JobSubmission) bool { return false }
	if version > 0 {
		first, _, err := jobs.Submission(*job.ID, 0, read)
		if !errors.Is(nomad.Classify(err), nomad.ErrNotFound) {
			mayBeCopy = func(s *api.JobSubmission) bool { return err != nil || reflect.DeepEqual(s, first) }
		}
	}

	mark := rand.Text() // It goes into the submission, because a change of the job's Meta would restart the tasks.
	options := &api.RegisterOptions{EnforceIndex: true, ModifyIndex: index, Submission: &api.JobSubmission{
		Source: source, Format: "hcl2", VariableFlags: map[string]string{"deploy_mark": mark},
	}}
	mayBeRegistered := false
	for {
		_, _, err := jobs.RegisterOpts(job, options, write)
		if err == nil {
			return nil
		}
		err = nomad.Classify(err)
		mayBeRegistered = mayBeRegistered || errors.Is(err, nomad.ErrOutcomeUnknown)

		if errors.Is(err, nomad.ErrConflict) { // The next version exists. It can be our own, from an attempt whose response was lost.
			submission, _, readErr := jobs.Submission(*job.ID, int(version), read)
			switch {
			case readErr == nil && submission.VariableFlags["deploy_mark"] == mark:
				return nil
			case readErr == nil && mayBeRegistered && mayBeCopy(submission):
				err = fmt.Errorf("version %d exists, but Nomad may not have kept its source, which shows who registered it", version)
			case readErr == nil:
				return fmt.Errorf("%w: somebody else has registered version %d", nomad.ErrConflict, version)
			case mayBeRegistered:
				err = fmt.Errorf("reading the submission of version %d: %w", version, nomad.Classify(readErr))
			}
		}

		if errors.Is(err, nomad.ErrUnavailable) {
			select {
			case <-time.After(5 * time.Second): // Before Nomad 2.0.1, two requests at the same moment can both pass EnforceIndex.
				continue
			case <-ctx.Done():
			}
		}
		if mayBeRegistered {
			return fmt.Errorf("%w: %w", nomad.ErrOutcomeUnknown, err)
		}
		return err
	}
}
