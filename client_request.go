package nomad

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	jsonv2 "encoding/json/v2"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"reflect"
	"regexp"
	"strings"
	"time"
	"unicode"

	"github.com/nomad-go/nomad/internal/lenient"
	"github.com/nomad-go/nomad/internal/transport"
)

// addressOf returns the address of the agent that c is using, for messages. It returns "" for a nil
// or zero Client, so that a zero Agent or Status can be printed.
func addressOf(c *Client) string {
	if c == nil || c.transport == nil {
		return ""
	}
	return c.transport.AddressInUse()
}

// A request combines an HTTP request with its endpoint and its options for the transport.
type request struct {
	http     *http.Request
	endpoint *endpoint
	call     transport.Call
}

// newRequest creates a request to an endpoint. The transport adds the token, the Client's headers,
// the namespace and the region.
func (c *Client) newRequest(ep *endpoint, query url.Values) *request {
	address := &url.URL{Scheme: c.baseURL.Scheme, Host: c.baseURL.Host, RawQuery: query.Encode()}
	transport.SetPath(address, c.baseURL.EscapedPath()+ep.path)
	r := &request{endpoint: ep}
	r.http = &http.Request{Method: ep.method, URL: address, Proto: "HTTP/1.1", ProtoMajor: 1, ProtoMinor: 1, Header: http.Header{}}
	if c.settings.config.Compression {
		r.http.Header.Set("Accept-Encoding", "gzip")
	}
	r.call.Query = query
	r.call.Endpoint = transport.Endpoint{Name: ep.name, Path: ep.path, Role: ep.role, ACL: ep.acl, Since: ep.since, Unhealthy: ep.unhealthyStatus, Secrets: ep.secrets}
	return r
}

// newJSONRequest is like newRequest, but encodes body as JSON and attaches it to the request.
func (c *Client) newJSONRequest(ep *endpoint, body any) (*request, error) {
	encoded, err := jsonv2.Marshal(body)
	if err != nil {
		return nil, invalidArgument(ep.name, "%v", err)
	}
	r := c.newRequest(ep, nil)
	r.setBody(encoded)
	r.http.Header.Set("Content-Type", "application/json")
	return r, nil
}

// setBody sets the request's body in a way that lets the transport send it again on a retry.
func (r *request) setBody(text []byte) {
	r.http.ContentLength = int64(len(text))
	r.http.GetBody = func() (io.ReadCloser, error) {
		if len(text) == 0 {
			return http.NoBody, nil
		}
		return io.NopCloser(bytes.NewReader(text)), nil
	}
	r.http.Body, _ = r.http.GetBody()
}

// send sends r and returns the response. A response that reports a failure is returned as an error.
func (c *Client) send(ctx context.Context, r *request) (*http.Response, error) {
	res, err := c.httpClient.Do(r.http.WithContext(transport.WithCall(ctx, &r.call)))
	if err != nil {
		// Strip the url.Error, because its message includes the query, which can contain secrets.
		return nil, r.error(errors.Unwrap(err))
	}
	if err := r.call.Failure(); err != nil {
		res.Body.Close()
		return nil, r.error(err)
	}
	return res, nil
}

// do sends r and decodes the response into out. A single timeout covers all attempts, including the
// time to read the response.
func (c *Client) do(ctx context.Context, r *request, out any) (*http.Response, error) {
	ctx, cancel := transport.WithTimeout(ctx, c.settings.config.Timeout+r.call.Wait)
	defer cancel()
	r.call.MaxSize = cmp.Or(c.settings.config.MaxResponseSize, r.endpoint.maxSize, transport.SmallResponse)
	_, r.call.AllowHTML = out.(*[]byte)
	res, err := c.send(ctx, r)
	if err != nil {
		return nil, err
	}
	defer res.Body.Close()
	if err := r.endpoint.decodeResponse(res, r.call.Body(), r.call.MaxSize, out); err != nil {
		return nil, r.error(err)
	}
	return res, nil
}

// get sends r and decodes the response into a new T.
func (c *Client) get[T any](ctx context.Context, r *request) (*T, error) {
	out := new(T)
	if _, err := c.do(ctx, r, out); err != nil {
		return nil, err
	}
	return out, nil
}

// error prepares an error for the caller of a request that has been sent. It adds a description of
// the request and, for a write, whether it may have taken effect.
func (r *request) error(err error) error { return publicError(r.call.Wrap(err)) }

// apiError returns an APIError for a response that the caller has already classified. The error
// matches each of kinds.
func (r *request) apiError(status int, text string, kinds ...error) error {
	return newAPIError(r.call.NewError(status, text, kinds...))
}

// An endpoint describes one endpoint of Nomad's API: how to call it, what it requires, and how to
// decode its response.
type endpoint struct {
	name   string // the name of the Go method that calls the endpoint
	method string // the HTTP method
	path   string // the URL path, already escaped
	role   string // the role that the agent must have, if any: "server" or "client"
	acl    string // the required ACL capability, if any

	// since, if not empty, is the Nomad version that added the endpoint. Older agents lack it.
	since string

	// maxSize is the default limit for the size of a response, in bytes. If it is zero,
	// transport.SmallResponse is used.
	maxSize int64

	// secrets, if not nil, matches text that must be redacted from the endpoint's messages.
	secrets *regexp.Regexp

	// unhealthyStatus is the HTTP error status with which the endpoint still sends its normal
	// document, to report that something is unhealthy.
	unhealthyStatus int

	// decode decodes the body of a response. If it is nil, lenient.Decode is used.
	decode func(body []byte, out any) error

	// isAnyDocument is set for Client.Do. There the caller chooses the type to decode into, so the
	// number of values in the response is not limited.
	isAnyDocument bool
}

// decodeResponse decodes the body of a response into out and validates the result. limit is the
// size limit with which the body was read. It also bounds the memory that decoding may use.
func (ep *endpoint) decodeResponse(res *http.Response, body []byte, limit int64, out any) error {
	decode := ep.decode
	if decode == nil {
		decode = func(body []byte, out any) error { return lenient.Decode(body, out) }
	}
	var err error
	if !ep.isAnyDocument {
		err = lenient.CheckValues(body, limit)
	}
	if err == nil {
		err = decode(body, out)
	}
	if result, ok := out.(interface{ check() error }); err == nil && ok {
		// Valid JSON is not enough: the document must have the shape that this endpoint sends.
		err = result.check()
	}
	if err != nil {
		return fmt.Errorf("%w: status %d, content type %q: %w", ErrInvalidResponse, res.StatusCode, res.Header.Get("Content-Type"), err)
	}
	return nil
}

// decodeAny decodes a response for Client.Do, using encoding/json. It copies the raw body if out is
// a *[]byte, and does nothing if out is nil.
func decodeAny(body []byte, out any) error {
	switch out := out.(type) {
	case nil:
		return nil
	case *[]byte:
		*out = bytes.Clone(body)
		return nil
	}
	// Decode into a new value, so that the result replaces the old contents of out instead of being
	// merged with them, and so that an error leaves out unchanged.
	decoded := reflect.New(reflect.TypeOf(out).Elem())
	if err := json.Unmarshal(body, decoded.Interface()); err != nil {
		return err
	}
	reflect.ValueOf(out).Elem().Set(decoded.Elem())
	return nil
}

// decodeWrite is like decodeAny, but also accepts an empty body. Some writes, such as deleting a
// variable, succeed without sending one.
func decodeWrite(body []byte, out any) error {
	if _, isRaw := out.(*[]byte); !isRaw && len(body) == 0 {
		body = []byte("null")
	}
	return decodeAny(body, out)
}

// decodeEmpty checks the response of an endpoint that returns no data. A body with any content
// cannot have come from the agent, so it is an error.
func decodeEmpty(body []byte, _ any) error {
	switch string(bytes.TrimSpace(body)) {
	case "", "null", "{}":
		return nil
	}
	return errors.New("want an empty response")
}

// stallLimit is how long a read from a stream may wait for data. Agents send a heartbeat every
// second, so a longer silence means that the stream has stalled.
const stallLimit = 10 * time.Second

// A stream is a response whose body is read as it arrives, such as a log or a profile.
type stream struct {
	request  *request
	watchdog transport.Watchdog
	body     io.ReadCloser
	date     time.Time // the time in the response's Date header, or zero if there is none
}

// open sends the stream's request and returns once the response has started. The timeout also
// applies to reading the body, unless the caller clears it with s.watchdog.ClearLimit.
func (c *Client) open(ctx context.Context, s *stream) error {
	ctx = s.watchdog.Start(ctx, stallLimit)
	s.watchdog.SetLimit(c.settings.config.StreamTimeout + s.request.call.Wait)
	res, err := c.send(ctx, s.request)
	if err != nil {
		s.Close()
		return err
	}
	s.body = res.Body
	s.date, _ = http.ParseTime(res.Header.Get("Date"))
	return nil
}

// Read reads from the body of the response.
func (s *stream) Read(p []byte) (int, error) {
	if err := s.contextErr(); err != nil {
		return 0, err
	}
	s.watchdog.Await()
	defer s.watchdog.Arrived()
	n, err := s.body.Read(p)
	if err != nil && err != io.EOF {
		err = s.error(fmt.Errorf("%w: %w", ErrInvalidResponse, err))
	}
	return n, err
}

// contextErr returns the reason why the stream's context has ended, or nil if it has not. Readers
// check it first, so that they return no buffered data after the stream has ended.
func (s *stream) contextErr() error {
	if s.watchdog.Err() == nil {
		return nil
	}
	return s.error(nil)
}

// error adds a description of the request to err. If the stream's context has ended, the reason for
// that replaces err, which is then only a consequence.
func (s *stream) error(err error) error {
	if cause := s.watchdog.Err(); cause != nil {
		err = cause
	}
	return s.request.error(err)
}

// Close ends the stream and closes its connection. It can be called more than once, and from
// another goroutine.
func (s *stream) Close() error {
	// Stop the watchdog before closing the body, so that a Read in progress fails with ErrClosed.
	s.watchdog.Stop()
	if s.body != nil {
		s.body.Close()
	}
	return nil
}

// encodeBody encodes the Body of a Request as JSON. It refuses a body with a Secret, because Nomad
// would store "<redacted>" in place of the value.
func encodeBody(body any) ([]byte, error) {
	text, err := json.Marshal(body)
	if err != nil {
		return nil, fmt.Errorf("it cannot be encoded as JSON: %w", err)
	}
	// The text alone proves nothing, because an ordinary string can have the same content.
	if bytes.Contains(text, []byte(`\u003credacted\u003e`)) && holdsSecret(reflect.ValueOf(body), map[reference]bool{}) {
		return nil, errors.New(`it holds a Secret, which would be sent as "<redacted>": use Secret.Reveal to send its value`)
	}
	return text, nil
}

// A reference identifies what a pointer, a map or a slice refers to.
type reference struct {
	typ     reflect.Type
	address uintptr
	length  int
}

// holdsSecret reports whether a Secret that is not empty can be reached from v. seen holds the
// references that have been followed, because fields that JSON leaves out can form a cycle.
func holdsSecret(v reflect.Value, seen map[reference]bool) bool {
	if kind := v.Kind(); kind == reflect.Pointer || kind == reflect.Map || kind == reflect.Slice {
		ref := reference{typ: v.Type(), address: v.Pointer()}
		if kind == reflect.Slice {
			ref.length = v.Len()
		}
		if seen[ref] {
			return false
		}
		seen[ref] = true
	}
	switch v.Kind() {
	case reflect.Pointer, reflect.Interface:
		return holdsSecret(v.Elem(), seen)
	case reflect.Struct:
		if v.Type() == reflect.TypeFor[Secret]() {
			return !v.IsZero()
		}
		for field, value := range v.Fields() {
			if field.Tag.Get("json") != "-" && holdsSecret(value, seen) {
				return true
			}
		}
	case reflect.Map, reflect.Slice, reflect.Array:
		for key, element := range v.Seq2() {
			if holdsSecret(key, seen) || holdsSecret(element, seen) {
				return true
			}
		}
	}
	return false
}

// escapePath returns path in fully escaped form. The input may be escaped fully, partly or not at
// all. It rejects a path that an agent would resolve to a different one: agents treat /v1/var/a//b
// as /v1/var/a/b, and /v1/var/a/../b as /v1/var/b.
func escapePath(path string) (string, error) {
	if !strings.HasPrefix(path, "/") || strings.HasPrefix(path, "//") {
		return "", errors.New("want one such as /v1/jobs")
	}
	if strings.ContainsAny(path, "?#") {
		return "", errors.New("it has a query or fragment in it: use Query, and %3F and %23 in a name")
	}
	if strings.Contains(path, "//") {
		return "", errors.New("it has // in it: use %2F for a slash in a name, as url.PathEscape does")
	}
	var escaped strings.Builder
	escaped.Grow(len(path))
	for part := range strings.SplitSeq(path[1:], "/") {
		name, err := url.PathUnescape(part)
		if err != nil || name == "." || name == ".." {
			return "", errors.New("it has . or .. or an invalid escape in it")
		}
		escaped.WriteByte('/')
		escaped.WriteString(url.PathEscape(name))
	}
	return escaped.String(), nil
}

// httpToken matches a valid header name or method name, which RFC 9110 calls a token.
var httpToken = regexp.MustCompile("^[!#$%&'*+.^_`|~0-9A-Za-z-]+$")

// reservedHeaders lists the headers that callers may not set, because an option or the connection
// sets them. Each value is the explanation for the error message.
var reservedHeaders = map[string]string{
	"X-Nomad-Token":     "use WithToken or WithTokenFile",
	"User-Agent":        "use WithUserAgent",
	"Accept-Encoding":   "use WithCompression",
	"Host":              "it is set from the address",
	"Content-Length":    "it belongs to the connection",
	"Transfer-Encoding": "it belongs to the connection",
	"Connection":        "it belongs to the connection",
	"Upgrade":           "it belongs to the connection",
}

// checkHeader returns an error if a header is reserved, or if its name or a value is invalid.
func checkHeader(name string, values ...string) error {
	if !httpToken.MatchString(name) {
		return errors.New("not the name of a header")
	}
	if why := reservedHeaders[name]; why != "" {
		return errors.New(why)
	}
	return checkHeaderValues(values...)
}

// checkHeaderValues returns an error if a value contains a character that is not allowed in a
// header, such as a line break.
func checkHeaderValues(values ...string) error {
	for _, value := range values {
		if strings.ContainsFunc(value, func(r rune) bool { return !unicode.IsPrint(r) }) {
			return errors.New("the value has a character that a header cannot carry")
		}
	}
	return nil
}
