package nomad

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/nomad-go/nomad/internal/agentconn"
)

// maxErrorBody is how many bytes of a response that reports a failure say what it means.
const maxErrorBody = 64 << 10

// readBody reads a body of up to limit bytes.
func readBody(ctx context.Context, into *bytes.Buffer, body io.Reader, limit int64) error {
	n, err := into.ReadFrom(io.LimitReader(body, limit+1))
	switch {
	case ctx.Err() != nil && n > 0:
		return fmt.Errorf("%w: it had not ended after %d bytes; read a stream with HTTPClient", causeOf(ctx), n)
	case ctx.Err() != nil:
		return causeOf(ctx)
	case n > limit:
		return fmt.Errorf("%w: the limit is %d bytes, WithMaxResponseSize raises it", ErrResponseTooLarge, limit)
	case err != nil:
		return failure{error: fmt.Errorf("%w: it ended after %d bytes: %w", ErrInvalidResponse, n, err), passes: agentconn.IsLost(err)}
	}
	return nil
}

// check returns what is wrong with a response. If nothing is, it decompresses the body.
func (r *request) check(ctx context.Context, res *http.Response) error {
	contentType := res.Header.Get("Content-Type")
	switch {
	case res.StatusCode >= 400, res.StatusCode >= 300 && !r.isLent:
		return r.failureOf(ctx, res)
	case r.isLent:
		return nil
	case strings.HasPrefix(contentType, "text/html") && !r.anyContent:
		return fmt.Errorf("%w: status %d, content type %q: it is a web page, not a response of Nomad's API", ErrInvalidResponse, res.StatusCode, contentType)
	case res.StatusCode < 200, res.StatusCode == http.StatusPartialContent:
		return fmt.Errorf("%w: status %d", ErrInvalidResponse, res.StatusCode)
	}
	return r.decompress(res)
}

// decompress decompresses the body of a response, but not for other code: that does it by itself.
func (r *request) decompress(res *http.Response) error {
	if r.isLent {
		return nil
	}
	return unzip(res)
}

// unzip decompresses the body of a response.
func unzip(res *http.Response) error {
	if res.Header.Get("Content-Encoding") != "gzip" {
		return nil
	}
	unzipped, err := gzip.NewReader(res.Body)
	if err == io.EOF { // without a body, as the response to a HEAD
		return nil
	}
	if err != nil {
		return fmt.Errorf("%w: it is not gzip: %w", ErrInvalidResponse, err)
	}
	res.Body = body{unzipped, res.Body}
	return nil
}

// failureOf returns what a response means that reports a failure. The response can still be read. The health of an agent is none.
func (r *request) failureOf(ctx context.Context, res *http.Response) error {
	var raw, text bytes.Buffer
	err := readBody(ctx, &raw, res.Body, smallResponse)
	if ctx.Err() != nil { // of any other error, the status says more
		return err
	}
	res.Body = body{io.MultiReader(bytes.NewReader(raw.Bytes()), res.Body), res.Body}
	content := &http.Response{Header: res.Header, Body: io.NopCloser(bytes.NewReader(raw.Bytes()))}
	if unzip(content) == nil {
		readBody(ctx, &text, content.Body, smallResponse)
	}
	if doc, err := documentOf(text.String()); res.StatusCode == r.endpoint.unhealthy && err == nil && doc.isHealth() {
		return r.decompress(res)
	}
	return r.responseError(res, text.String())
}

// responseError makes an error of a response that reports a failure.
func (r *request) responseError(res *http.Response, text string) *APIError {
	start := text[:min(len(text), maxErrorBody)]
	kinds, hint := r.endpoint.meaningOf(res.StatusCode, start)
	if strings.HasPrefix(strings.TrimSpace(start), "{") { // such as a variable with its secrets
		doc, _ := documentOf(start) // as far as it fits
		start = doc.message()
	}
	e := r.apiError(res.StatusCode, start, kinds...)
	e.body, e.hint, e.retryAfter = &text, hint, retryAfter(res.Header)
	return e
}

// document is what agents and proxies say in JSON about a failure.
type document struct {
	Message        string     // of a proxy
	Healthy        *bool      // of a cluster
	Server, Client *roleState // of an agent
}

// roleState is the health of an agent in one role.
type roleState struct {
	OK      bool
	Message string
}

func documentOf(text string) (d document, err error) {
	err = json.Unmarshal([]byte(text), &d)
	return d, err
}

// isHealth reports whether the document is the health of an agent or a cluster. Proxies use the same statuses.
func (d document) isHealth() bool { return d.Healthy != nil || d.Server != nil || d.Client != nil }

func (d document) message() string {
	if d.Message != "" {
		return d.Message
	}
	var parts []string
	if d.Server != nil && !d.Server.OK {
		parts = append(parts, "server: "+d.Server.Message)
	}
	if d.Client != nil && !d.Client.OK {
		parts = append(parts, "client: "+d.Client.Message)
	}
	return strings.Join(parts, "; ")
}

// retryAfter returns how long a response asks to wait: a number of seconds, or until a date.
func retryAfter(header http.Header) time.Duration {
	if date, err := http.ParseTime(header.Get("Retry-After")); err == nil {
		return time.Until(date)
	}
	seconds, _ := strconv.ParseUint(header.Get("Retry-After"), 10, 31)
	return time.Duration(seconds) * time.Second
}

// isResponse reports whether an error is a response.
func isResponse(err error) bool {
	_, ok := errors.AsType[*APIError](err)
	return ok
}

// showsOutage reports whether the error of a question says that the agent or its leader cannot be reached. A question that is refused or dropped says nothing:
// a proxy may limit the rate of requests, or forward only some paths.
func showsOutage(err error) bool {
	return errors.Is(err, ErrUnavailable) && !errors.Is(err, ErrTooManyRequests) && !agentconn.IsLost(err)
}

// isNoPath reports whether an agent says that it knows no living server of a region.
func isNoPath(err error) bool {
	response, ok := errors.AsType[*APIError](err)
	return ok && strings.Contains(response.Message, "No path to region")
}
