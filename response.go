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
	"reflect"
	"regexp"
	"strconv"
	"strings"
	"time"

	jsonv2 "github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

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
	Message        string    // of a proxy
	Healthy        *bool     // of a cluster
	Server, Client *struct { // of an agent
		OK      bool
		Message string
	}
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

var (
	// forwarded is the message of a server that forwarded the request. It has the status of the other agent.
	forwarded = regexp.MustCompile(`^(?:rpc error: )*RPC Error:: (\d{3}),(.*)`)

	// The messages of agents, in lower case. They have several statuses, and differ between versions.
	invalidToken  = regexp.MustCompile(`acl token (not found|expired|lookup failed)|invalid workload identity|failed to (resolve acl|parse signed|verify) token`)
	unknownTarget = regexp.MustCompile(`unknown (nomad server|node)|no path to region`)

	// lostConnection has what an agent says when its connection to another agent is lost. The cause is at the end: what stands before
	// it, such as "rpc error: failed to", also begins the messages of requests that always fail.
	lostConnection = regexp.MustCompile(`failed to (get conn|start stream): |rpc error: (.*: )?(unexpected )?eof$|` +
		`: (connection (refused|reset|reset by peer|write timeout)|broken pipe|i/o timeout|i/o deadline reached|keepalive timeout|no route to host|` +
		`session shutdown|stream closed|stream reset|streams exhausted|remote end is not accepting connections)$`)

	// noLeaderYet has what servers say while the leader is replaced.
	noLeaderYet = regexp.MustCompile(`not ready to serve consistent reads|not the leader|leadership (lost|transfer)|raft is already shutdown|timed out enqueuing operation|^no servers$`)

	// requiresTLS has what servers respond to a request without TLS: Go, nginx and Apache.
	requiresTLS = regexp.MustCompile(`http request to an https server|http request was sent to https port|speaking plain http to an ssl`)
)

// meaningOf says what a response that reports a failure means, and explains it where the agent's message does not. The
// rules come from recorded responses.
func (ep *endpoint) meaningOf(status int, text string) (kinds []error, hint string) {
	if m := forwarded.FindStringSubmatch(text); m != nil {
		status, _ = strconv.Atoi(m[1])
		text = m[2]
	}
	text = strings.TrimSpace(text)
	isDenied := status == http.StatusForbidden || strings.HasSuffix(text, "Permission denied") // the error of a file has a small p
	text = strings.ToLower(text)
	has := func(part string) bool { return strings.Contains(text, part) }
	means := func(hint string, kinds ...error) ([]error, string) { return kinds, hint }
	proxy := ""
	if strings.HasPrefix(text, "<") {
		proxy = "this may be the page of a proxy in front of the agent, or of another server"
	}
	switch {
	case status == http.StatusTemporaryRedirect, status == http.StatusPermanentRedirect: // http.Client has not followed it
		return means("the body of the request can be sent only once", ErrRedirect)
	case status < 400, status == http.StatusConflict: // whose text can be a variable
		return nil, ""
	case has("invalid method") && ep.role == "client":
		return means("this agent is not a client", ErrClientOnly)
	case has("invalid method") && ep.role == "server", has("server only endpoint"):
		return means("this agent is not a server", ErrServerOnly)
	case status == http.StatusBadRequest && requiresTLS.MatchString(text):
		return means("this agent requires an https:// address", http.ErrSchemeMismatch)
	case has("no cluster leader"), status == http.StatusInternalServerError && strings.HasSuffix(text, "no leader"):
		return means("", ErrNoLeader, ErrUnavailable)
	case status == http.StatusInternalServerError && (lostConnection.MatchString(text) || noLeaderYet.MatchString(text)):
		return means("", ErrUnavailable)
	case status != http.StatusNotFound && invalidToken.MatchString(text):
		return means("the ACL token is malformed, expired or unknown", ErrInvalidToken, ErrPermissionDenied)
	case has("server error authenticating request"):
		return means("the workload identity has expired, or its allocation has ended", ErrPermissionDenied)
	case status == http.StatusUnauthorized && text == "unauthorized":
		return means("the task API requires a token, such as the workload identity in NOMAD_TOKEN", ErrPermissionDenied)
	case status == http.StatusUnauthorized:
		return means("a proxy in front of the agent requires a user and password: see WithBasicAuth", ErrPermissionDenied)
	case status == http.StatusProxyAuthRequired:
		return means("the proxy on the way to the agent requires another user or password", ErrPermissionDenied)
	case isDenied && proxy == "" && ep.acl != "":
		return means("it requires a valid ACL token with "+ep.acl, ErrPermissionDenied)
	case isDenied:
		return means(proxy, ErrPermissionDenied)
	case status == http.StatusTooManyRequests:
		return means(proxy, ErrTooManyRequests, ErrUnavailable)
	case status == http.StatusRequestTimeout, status >= http.StatusBadGateway:
		return means(proxy, ErrUnavailable)
	case has("no path to node"): // while it restarts, or when it is down
		return means("the servers have no connection to the node", ErrUnavailable)
	case has("enterprise only"):
		return means("", ErrUnsupported)
	case status == http.StatusNotFound && text == "" && ep.since != "":
		return means(ep.name+" requires Nomad "+ep.since+" or later", ErrUnsupported)
	case status == http.StatusNotFound && text == "":
		return means("this agent does not have the endpoint", ErrUnsupported)
	case status == http.StatusNotFound, unknownTarget.MatchString(text):
		return means(proxy, ErrNotFound)
	case has("index error: "): // of the server's database
		return means("an ID in the request is malformed: want the full one", ErrInvalidArgument)
	case status == http.StatusBadRequest, status == http.StatusUnprocessableEntity, has("illegal base64"):
		return means(proxy, ErrInvalidArgument)
	}
	return nil, proxy
}

// isResponse reports whether an error is a response.
func isResponse(err error) bool { return errors.As(err, new(*APIError)) }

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

// decodeResponse decodes the body of a response, which was read with a limit, into out.
func (ep *endpoint) decodeResponse(res *http.Response, body []byte, limit int64, out any) error {
	decode := ep.decode
	if decode == nil {
		decode = func(body []byte, out any) error { return decodeJSON(body, out) }
	}
	var err error
	if !ep.isAnyDocument {
		err = checkValues(body, limit)
	}
	if err == nil {
		err = decode(body, out)
	}
	if result, ok := out.(interface{ check() error }); err == nil && ok {
		err = result.check() // whether it is the document of the endpoint
	}
	if err != nil {
		return fmt.Errorf("%w: status %d, content type %q: %w", ErrInvalidResponse, res.StatusCode, res.Header.Get("Content-Type"), err)
	}
	return nil
}

// decodeJSON decodes a JSON value. Logs and host data hold whatever bytes a machine has, so invalid UTF-8 is replaced.
func decodeJSON(body []byte, out any, opts ...jsonv2.Options) error {
	if string(bytes.TrimSpace(body)) == "null" {
		return errors.New("it is null")
	}
	return jsonv2.Unmarshal(body, out, append(opts, jsontext.AllowInvalidUTF8(true))...)
}

// decodeAny decodes the response to Do as encoding/json does.
func decodeAny(body []byte, out any) error {
	switch out := out.(type) {
	case nil:
		return nil
	case *[]byte:
		*out = bytes.Clone(body)
		return nil
	}
	decoded := reflect.New(reflect.TypeOf(out).Elem()) // it replaces what out held
	if err := json.Unmarshal(body, decoded.Interface()); err != nil {
		return err
	}
	reflect.ValueOf(out).Elem().Set(decoded.Elem())
	return nil
}

// decodeChange decodes the response to a change, which can succeed without a body, as when a variable is deleted.
func decodeChange(body []byte, out any) error {
	if _, isRaw := out.(*[]byte); !isRaw && len(body) == 0 {
		body = []byte("null")
	}
	return decodeAny(body, out)
}

// decodeEmpty accepts an empty body. Anything else is not from the agent.
func decodeEmpty(body []byte, _ any) error {
	switch string(bytes.TrimSpace(body)) {
	case "", "null", "{}":
		return nil
	}
	return errors.New("want an empty response")
}
