package ops

import (
	"bytes"
	"context"
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"io"
	"net/url"
	"sync/atomic"
	"time"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/acltoken"
	"github.com/nomad-go/nomad/internal/show"
	"github.com/nomad-go/nomad/internal/wait"
)

// A part is one file that a bundle should contain. Its exported fields are its entry in the manifest.
type part struct {
	File  string `json:"file"`
	Bytes int64  `json:"bytes"`

	// Error says why the file is missing or, if Bytes is not 0, why it is truncated. Skipped says why
	// the file does not apply, which does not make the bundle incomplete.
	Error   string   `json:"error,omitempty"`
	Skipped string   `json:"skipped,omitempty"`
	Notes   []string `json:"notes,omitempty"`

	// fetch requests the content, and stores it with addJSON, addEntry or addProfile.
	fetch func(ctx context.Context, p *part) error

	// region names the region that checks the ACL token for this file. It is empty for the files
	// about the cluster as a whole.
	region string

	// endpoint is the path that the file is requested from. It is only set by directParts.
	endpoint string

	isLog bool

	// denied is set if Error is due to a missing permission.
	denied bool

	content   bytes.Buffer
	redactor  redactor
	multiline multilineState

	// bytesLeft is the unused part of -max-size, which all files of the bundle share.
	bytesLeft *atomic.Int64
}

// reserve takes the space for size more bytes of content from -max-size. A file may not grow beyond
// the space that remains for the other files, so that one huge file cannot crowd out the rest.
func (p *part) reserve(size int64) error {
	left := p.bytesLeft.Add(-size)
	if left < int64(p.content.Len())+size {
		p.bytesLeft.Add(size)
		return errors.New("the file is too large; raise -max-size")
	}
	return nil
}

// add appends bytes to the content without redacting them, so only the other add methods may call it.
func (p *part) add(data []byte) error {
	if err := p.reserve(int64(len(data))); err != nil {
		return err
	}
	p.content.Write(data)
	return nil
}

// discard removes the content, and the notes about it.
func (p *part) discard() {
	p.bytesLeft.Add(int64(p.content.Len()))
	p.content.Reset()
	p.Notes = nil
}

// addJSON encodes a value as JSON, redacts and indents it, and appends it to the content.
func (p *part) addJSON(value any) error {
	text, err := show.JSON(value, show.MemberNulls, jsontext.AllowDuplicateNames(true))
	if err != nil {
		return err
	}
	text, err = p.redactor.json(text)
	if err != nil {
		return err
	}
	size, err := indentedSize(text)
	if err != nil {
		return err
	}
	if err := p.reserve(size); err != nil {
		return err
	}
	p.content.Grow(int(size))
	return writeIndented(&p.content, text)
}

// addEntry redacts a log entry and appends it to the content. Its time is converted to UTC, so that the
// logs of agents in different time zones can be compared.
func (p *part) addEntry(entry nomad.LogEntry) error {
	entry = p.redactor.entry(entry, &p.multiline)
	entry.Time = entry.Time.UTC()
	return p.add([]byte(entry.String() + "\n"))
}

// addProfile appends a profile to the content. A profile needs no redaction, because it contains only
// function names and addresses, and not the contents of memory.
func (p *part) addProfile(profile io.Reader) error {
	buffer := make([]byte, 32<<10)
	for {
		n, readErr := profile.Read(buffer)
		if err := p.add(buffer[:n]); err != nil {
			return err
		}
		if readErr == io.EOF {
			return nil
		}
		if readErr != nil {
			return readErr
		}
	}
}

// jsonPart returns a part that contains the result of get as JSON.
func jsonPart[T any](file string, get func(context.Context) (T, error)) *part {
	fetch := func(ctx context.Context, p *part) error {
		value, err := get(ctx)
		// ErrUnhealthy comes with a report of what is unhealthy, which belongs in the bundle.
		if err != nil && !errors.Is(err, nomad.ErrUnhealthy) {
			return err
		}
		return p.addJSON(value)
	}
	return &part{File: file, fetch: fetch}
}

// endpointPart returns a part that contains the response of an API endpoint. If the token is refused,
// the error names the given ACL capability, unless that is empty.
func endpointPart(file string, client *nomad.Client, path, capability string) *part {
	return jsonPart(file, func(ctx context.Context) (json.RawMessage, error) {
		var response json.RawMessage
		query := url.Values{"stale": {""}, "namespace": {"*"}}
		_, err := client.Do(ctx, &nomad.Request{Path: path, Query: query}, &response)
		if capability != "" && acltoken.IsRefused(err) {
			err = fmt.Errorf("%w: it requires a valid ACL token with %s", err, capability)
		}
		return response, err
	})
}

// profilePart returns a part that contains a profile of an agent.
func profilePart(file string, r route, opts nomad.ProfileOptions) *part {
	opts.Target = r.target
	fetch := func(ctx context.Context, p *part) error {
		profile, err := r.client.Agent.Profile(ctx, opts)
		// An agent that is both server and client is asked for a CPU profile in each role, but can
		// record only one at a time. The request that it refuses waits for the other one to finish.
		if responseContains(err, "cpu profiling already in use") {
			wait.Sleep(ctx, opts.Duration+time.Second)
			profile, err = r.client.Agent.Profile(ctx, opts)
		}
		if err != nil {
			return err
		}
		defer profile.Close()
		return p.addProfile(profile)
	}
	return &part{File: file, fetch: fetch}
}
