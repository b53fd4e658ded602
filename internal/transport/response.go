package transport

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"
)

// These are the default limits of a response in bytes.
const (
	SmallResponse = 1 << 20  // for all that does not grow with the cluster
	largeResponse = 64 << 20 // for the list of members, and for what is read of a response to other clients before they get it
)

// reportsFailure reports whether the status of a response is that of a failure. Other clients follow redirects themselves.
func (r *request) reportsFailure(res *http.Response) bool {
	return res.StatusCode >= http.StatusBadRequest || r.isFromLibrary && res.StatusCode >= http.StatusMultipleChoices
}

// readSuccess reads the body of a response that reports no failure, unless it is a stream. So a response that breaks off is a failed attempt.
func (r *request) readSuccess(ctx context.Context, res *http.Response) error {
	if r.isStream && res.Header.Get("Content-Length") != "0" || !r.isFromLibrary && res.StatusCode == http.StatusSwitchingProtocols {
		return nil
	}
	limit := int64(largeResponse)
	if r.isFromLibrary {
		limit = r.MaxSize
		if err := CheckResponse(res, r.AllowHTML); err != nil {
			return err
		}
	}
	if r.mayBeStream(res) {
		res.Body = newInterruptibleBody(res.Body, streamAfter)
	}
	text, err := buffer(res, limit)
	switch {
	case err == errStillOpen:
		return nil
	case err != nil && ctx.Err() != nil && r.isFromLibrary && len(text) > 0:
		return fmt.Errorf("%w: it had not ended after %d bytes; read a stream with HTTPClient", Cause(ctx), len(text))
	case err != nil && ctx.Err() != nil:
		return Cause(ctx)
	case err != nil:
		return cutShort(len(text), err)
	case r.isFromLibrary && !isBuffered(res):
		return fmt.Errorf("%w: the limit is %d bytes, WithMaxResponseSize raises it", ErrResponseTooLarge, limit)
	}
	return nil
}

// streamAfter is how long a response that may be a stream is buffered before it is passed on.
const streamAfter = time.Second

// mayBeStream reports whether a response to another client may come from an endpoint that streams
// and is not in the route table. Such a response has neither a length nor an index.
func (r *request) mayBeStream(res *http.Response) bool {
	return !r.isFromLibrary && res.ContentLength < 0 && res.Header.Get(indexHeader) == ""
}

// cutShort is the error of a body that could not be read to its end.
func cutShort(size int, err error) error {
	return failure{error: fmt.Errorf("%w: it ended after %d bytes: %w", ErrInvalidResponse, size, err), temporary: true}
}

// CheckResponse refuses a response that reports no failure, but cannot be a document of the API either. It decompresses the body of any other.
func CheckResponse(res *http.Response, allowHTML bool) error {
	contentType := res.Header.Get("Content-Type")
	switch {
	case res.StatusCode >= 300: // readFailure has found a document about health in it.
	case strings.HasPrefix(contentType, "text/html") && !allowHTML:
		return fmt.Errorf("%w: status %d, content type %q: it is a web page, not a response of Nomad's API", ErrInvalidResponse, res.StatusCode, contentType)
	case res.StatusCode < 200, res.StatusCode == http.StatusPartialContent:
		return fmt.Errorf("%w: status %d", ErrInvalidResponse, res.StatusCode)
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
	res.Body = readCloser{unzipped, res.Body}
	return nil
}

// gzipReaders holds the readers of plainText, which looks into every small compressed response. A new
// reader allocates 40 KiB.
var gzipReaders = sync.Pool{New: func() any { return new(gzip.Reader) }}

// plainText returns the decompressed start of a body, up to limit bytes.
func plainText(header http.Header, body []byte, limit int64) []byte {
	if header.Get("Content-Encoding") != "gzip" {
		return body
	}
	unzipped := gzipReaders.Get().(*gzip.Reader)
	defer gzipReaders.Put(unzipped)
	if err := unzipped.Reset(bytes.NewReader(body)); err != nil {
		return nil
	}
	text, _ := io.ReadAll(io.LimitReader(unzipped, limit))
	return text
}

// readFailure returns what a response means that reports a failure. The response can still be read. A document about health is no failure.
func (r *request) readFailure(ctx context.Context, res *http.Response) error {
	body, err := buffer(res, SmallResponse)
	if err != nil && ctx.Err() != nil {
		return Cause(ctx)
	}
	text := string(plainText(res.Header, body, SmallResponse))
	if err != nil && res.StatusCode == http.StatusInternalServerError { // Other statuses have a meaning without their message.
		cut := r.classify(res, text)
		cut.addNote(messageIsCut)
		return cut
	}
	if res.StatusCode == cmp.Or(r.route.unhealthy, r.Endpoint.Unhealthy) {
		if doc, err := documentOf(text); err == nil && doc.isHealth() {
			return nil
		}
	}
	return r.classify(res, text)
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

func documentOf(text string) (doc document, err error) {
	err = json.Unmarshal([]byte(text), &doc)
	return doc, err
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
	_, ok := errors.AsType[*StatusError](err)
	return ok
}

// isFromNomad reports whether an error is a response with Nomad's mark.
func isFromNomad(err error) bool {
	response, ok := errors.AsType[*StatusError](err)
	return ok && response.hasMark
}

// isErrorPage reports whether an error is a web page with which a proxy reports a failure of a server.
func isErrorPage(err error) bool {
	response, ok := errors.AsType[*StatusError](err)
	return ok && response.StatusCode >= http.StatusInternalServerError && strings.HasPrefix(response.Message, "<")
}

// isNoPath reports whether an agent says that it knows no living server of a region.
func isNoPath(err error) bool {
	response, ok := errors.AsType[*StatusError](err)
	return ok && strings.Contains(response.Message, "No path to region")
}
