package transport

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
)

// readJob inspects the job in a request's body, if there is one. It makes the job's namespace and
// region take precedence over the Client's. Otherwise the Client's values would be added to the
// query, where they would override the values in the job.
func (r *request) readJob(ctx context.Context) error {
	if !r.route.hasJob {
		return nil
	}
	isOneShot := r.body.upload != nil
	var sent struct {
		Job struct {
			Namespace, Region string
			Multiregion       struct{ Regions []struct{} }
		}
	}
	if err := r.decodeBody(ctx, &sent); err != nil {
		return err
	}
	r.isMultiregion = r.isWrite && len(sent.Job.Multiregion.Regions) > 0

	// The official client's Job.Canonicalize fills in the namespace "default" and the region
	// "global", so these values are treated as unset.
	if sent.Job.Region != "global" {
		r.jobRegion = sent.Job.Region
	}
	if r.namespace+r.region == "" {
		// The Client has no namespace or region to add, so leave the request unchanged. decodeBody
		// has made the body repeatable. Undo that if the caller's body could be read only once.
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

// decodeBody decodes the request's JSON body into out, and keeps a copy for sending. It returns an
// error only if the body cannot be read. Rejecting malformed JSON is left to the agent.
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

// readAll reads body to its end and closes it. Like net/http, it returns without waiting for a
// pending Read when ctx ends, because some readers cannot be closed, and closing others, such as a
// terminal, does not interrupt a Read.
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
