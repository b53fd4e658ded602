package transport

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
)

// readJob finds out which namespace and region a request with a job is for: those of the job, or else the Client's. Agents look at the query first, and
// would take the Client's for those of the request.
func (r *request) readJob(ctx context.Context) error {
	if !r.route.hasJob {
		return nil
	}
	isOneShot := r.body.upload != nil
	var sent struct {
		Job struct {
			Namespace, Region string
			Multiregion       *struct{}
		}
	}
	if err := r.decodeBody(ctx, &sent); err != nil {
		return err
	}
	r.isMultiregion = r.isWrite && sent.Job.Multiregion != nil

	// The official client's Job.Canonicalize fills in "default" and "global", so they do not count.
	if sent.Job.Region != "global" {
		r.jobRegion = sent.Job.Region
	}
	if r.namespace+r.region == "" {
		// The request is sent as it was made, so the body of an io.Reader is still sent only once.
		if isOneShot {
			body, _ := r.body.open()
			r.body = requestBody{upload: &upload{body: body}, length: r.original.ContentLength}
		}
		return nil
	}
	r.region = cmp.Or(r.jobRegion, r.region)
	if sent.Job.Namespace != "default" {
		r.namespace = cmp.Or(sent.Job.Namespace, r.namespace)
	}
	return nil
}

// decodeBody decodes the body of a request into out, and keeps it for sending. A body that is not
// such a document is for the agent to refuse, so only a failure to read it is an error.
func (r *request) decodeBody(ctx context.Context, out any) error {
	body, err := r.body.open()
	if body == nil || err != nil {
		return err
	}
	text, err := readAll(ctx, body)
	if err != nil {
		return err
	}
	r.body = bodyOf(text)
	_ = json.Unmarshal(text, out)
	return nil
}

// readAll reads a body and closes it. If the context ends first, it does not wait for a Read in progress, as package http does not either: closing some
// readers, such as a terminal, ends no Read, and others cannot be closed.
func readAll(ctx context.Context, body io.ReadCloser) ([]byte, error) {
	defer body.Close()
	type reading struct {
		text []byte
		err  error
	}
	results := make(chan reading, 1)
	go func() {
		text, err := io.ReadAll(body)
		results <- reading{text, err}
	}()
	select {
	case got := <-results:
		if got.err != nil {
			return nil, fmt.Errorf("the body cannot be read: %w", got.err)
		}
		return got.text, nil
	case <-ctx.Done():
		return nil, Cause(ctx)
	}
}
