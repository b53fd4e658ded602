package nomadtest

import (
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"
)

// A Fault intercepts a request to an agent. It can respond itself, or call next to pass the request
// on to the next fault that applies and finally to the agent. It may pass a different request or
// writer to next.
//
// A panic in a fault crashes the program, just like a panic in the test itself. The exception is a
// panic with http.ErrAbortHandler, which only closes the connection.
type Fault func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc)

// An Injection is a fault that has been injected into an agent.
type Injection struct {
	owner     *faults
	fault     Fault
	patterns  []pattern
	remaining int           // number of requests left to affect; -1 means no limit
	duration  time.Duration // how long the fault lasts; 0 means no limit
	until     time.Time     // when the fault ends; the zero time means never
	share     float64       // fraction of the matching requests to affect, up to 1
	carry     float64       // fraction of a hit carried over from earlier requests
	hits      int
}

// FaultOption limits the requests that a fault applies to.
type FaultOption func(*Injection)

// On limits a fault to the given endpoints.
//
// An endpoint is either a path relative to /v1/agent/, such as "members" or "keyring/list", or an
// absolute path, such as "/v1/status/leader". A path that ends in a slash, such as "pprof/",
// matches everything below it.
//
// A method and a space may precede the path, as in "PUT /v1/jobs". The fault then applies only to
// requests with that method. PUT also matches POST, because a Client sends most PUTs as POST.
//
// On panics if the method is unknown, or if a path below /v1/agent/ is not a known endpoint.
func On(endpoints ...string) FaultOption {
	var patterns []pattern
	for _, endpoint := range endpoints {
		patterns = append(patterns, parsePattern(endpoint))
	}
	return func(i *Injection) { i.patterns = append(i.patterns, patterns...) }
}

// A pattern selects the requests for one argument of On.
type pattern struct {
	method string // empty for any method
	path   string // always absolute
}

// httpMethods lists the methods that On accepts.
var httpMethods = []string{
	http.MethodGet, http.MethodHead, http.MethodPost, http.MethodPut, http.MethodPatch, http.MethodDelete, http.MethodOptions,
}

// parsePattern parses an argument of On. It panics for an unknown method or an unknown path below
// /v1/agent/, and accepts any other absolute path.
func parsePattern(endpoint string) pattern {
	method, path, hasMethod := strings.Cut(endpoint, " ")
	// An absolute path can contain a space, for example in the ID of a job.
	if !hasMethod || strings.HasPrefix(endpoint, "/") {
		method = ""
		path = endpoint
	} else if !slices.Contains(httpMethods, method) {
		panic(fmt.Sprintf("nomadtest: On(%q): want one of the methods %s before the space", endpoint, strings.Join(httpMethods, ", ")))
	}
	name := strings.TrimPrefix(path, endpointPrefix)
	if strings.HasPrefix(name, "/") {
		return pattern{method: method, path: path}
	}
	names := endpointNames()
	if name == "" || !slices.ContainsFunc(names, func(known string) bool {
		return known == name || strings.HasSuffix(name, "/") && strings.HasPrefix(known, name)
	}) {
		panic(fmt.Sprintf("nomadtest: On(%q): want a path that begins with a slash, or one of %s", endpoint, strings.Join(names, ", ")))
	}
	return pattern{method: method, path: endpointPrefix + name}
}

func (p pattern) matches(r *http.Request) bool {
	isPUTSentAsPOST := p.method == http.MethodPut && r.Method == http.MethodPost
	if p.method != "" && p.method != r.Method && !isPUTSentAsPOST {
		return false
	}
	return r.URL.Path == p.path || strings.HasSuffix(p.path, "/") && strings.HasPrefix(r.URL.Path, p.path)
}

// Times limits a fault to the next n requests that it applies to. It panics if n is less than 1.
func Times(n int) FaultOption {
	panicUnless(n >= 1, "Times(%d): want 1 or more", n)
	return func(i *Injection) { i.remaining = n }
}

// For ends a fault once d has passed since the call to Inject.
func For(d time.Duration) FaultOption {
	panicUnless(d > 0, "For(%v): want more than 0", d)
	return func(i *Injection) { i.duration = d }
}

// Share applies a fault to the given fraction of the requests, spread evenly.
//
// For example, Share(0.25) applies the fault to every fourth request, starting with the fourth.
func Share(share float64) FaultOption {
	panicUnless(share > 0 && share <= 1, "Share(%v): want more than 0, and at most 1", share)
	return func(i *Injection) { i.share = share }
}

// faults holds the faults that have been injected into an agent.
type faults struct {
	mu         sync.Mutex
	injections []*Injection // replaced on every change, never modified in place
}

// Inject adds a fault to the agent. Without options the fault applies to every request until it is
// removed. Inject panics if the fault is nil.
//
// If several faults apply to a request, the first one injected runs first. Delay, Drip, ResetAfter,
// Truncate and StallAfter pass the request on to the next fault. The others respond themselves, so
// later faults neither run nor count the request.
//
// The probes that a Client sends on its own behalf are affected only by faults without Times and
// Share, and Hits does not count them.
func (all *faults) Inject(f Fault, opts ...FaultOption) *Injection {
	panicUnless(f != nil, "Inject: the fault is nil")
	i := &Injection{owner: all, fault: f, remaining: -1, share: 1}
	for n, opt := range opts {
		panicUnless(opt != nil, "Inject: option %d is nil", n+1)
		opt(i)
	}
	if i.duration > 0 {
		i.until = time.Now().Add(i.duration)
	}
	all.mu.Lock()
	defer all.mu.Unlock()
	all.injections = append(slices.Clone(all.injections), i)
	return i
}

// Remove removes the fault from the agent. It does not affect requests that are already being
// handled.
func (i *Injection) Remove() {
	i.owner.mu.Lock()
	defer i.owner.mu.Unlock()
	i.owner.injections = slices.DeleteFunc(slices.Clone(i.owner.injections), func(other *Injection) bool { return other == i })
}

// Format prints the number of requests that the fault was applied to, regardless of the verb.
func (i *Injection) Format(f fmt.State, _ rune) {
	fmt.Fprintf(f, "nomadtest.Injection(%d hits)", i.Hits())
}

// Hits returns how many requests the fault was applied to.
func (i *Injection) Hits() int {
	i.owner.mu.Lock()
	defer i.owner.mu.Unlock()
	return i.hits
}

// isInjectedFor reports whether a fault was injected with an On option that matches r.
func (all *faults) isInjectedFor(r *http.Request) bool {
	all.mu.Lock()
	defer all.mu.Unlock()
	return slices.ContainsFunc(all.injections, func(i *Injection) bool { return len(i.patterns) > 0 && i.appliesTo(r) })
}

// hit reports whether the fault applies to a request, and counts it if so.
func (i *Injection) hit(r *http.Request) bool {
	isOver := i.remaining == 0 || !i.until.IsZero() && !time.Now().Before(i.until)
	if isOver || !i.appliesTo(r) {
		return false
	}
	if isProbe(r) {
		// Only faults that affect every request apply to a probe, so that probes do not use up the
		// hits meant for the test's own requests.
		return i.remaining < 0 && i.share == 1
	}
	i.carry += i.share
	// Allow for rounding errors: adding 0.1 ten times gives slightly less than 1.
	if i.carry < 1-1e-9 {
		return false
	}
	i.carry--
	i.hits++
	i.remaining = max(i.remaining-1, -1)
	return true
}

func (i *Injection) appliesTo(r *http.Request) bool {
	return len(i.patterns) == 0 || slices.ContainsFunc(i.patterns, func(p pattern) bool { return p.matches(r) })
}

// apply runs a request through the faults that apply to it, and then through the agent's handler.
func (all *faults) apply(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
	all.mu.Lock()
	injections := all.injections
	all.mu.Unlock()
	all.applyNext(injections, w, r, next)
}

func (all *faults) applyNext(injections []*Injection, w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
	all.mu.Lock()
	at := slices.IndexFunc(injections, func(i *Injection) bool { return i.hit(r) })
	all.mu.Unlock()
	if at < 0 {
		next(w, r)
		return
	}
	if r, ok := w.(*recorder); ok {
		// If an earlier fault has wrapped the writer, the request is already marked.
		r.markFault()
	}
	injections[at].fault(w, r, func(w http.ResponseWriter, r *http.Request) { all.applyNext(injections[at+1:], w, r, next) })
}

// Delay holds the request for d before the agent handles it. If the client gives up first, the
// agent never handles the request, so a write that times out is not applied.
//
// For a write that is applied although its response is lost, use StallAfter(0) or ResetAfter(0).
// They send only the status and the headers.
func Delay(d time.Duration) Fault {
	panicUnless(d >= 0, "Delay(%v): want 0 or more", d)
	return func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
		pause(r, d)
		next(w, r)
	}
}

// Status responds with the given status code and body. The content type is JSON for status 200 and
// plain text otherwise. A test can use it to make an agent return its own data:
//
//	jobs := `[{"ID": "web", "Status": "running"}]`
//	agent.Inject(nomadtest.Status(200, jobs), nomadtest.On("GET /v1/jobs"))
func Status(status int, body string) Fault {
	panicUnless(status >= 200 && status <= 599, "Status(%d): want 200 to 599", status)
	return func(w http.ResponseWriter, _ *http.Request, _ http.HandlerFunc) {
		contentType := "text/plain; charset=utf-8"
		if status == http.StatusOK {
			contentType = "application/json"
		}
		w.Header().Set("Content-Type", contentType)
		w.WriteHeader(status)
		w.Write([]byte(body))
	}
}

// Redirect responds with status 307 and the given location.
func Redirect(location string) Fault {
	return func(w http.ResponseWriter, _ *http.Request, _ http.HandlerFunc) {
		w.Header().Set("Location", location)
		w.WriteHeader(http.StatusTemporaryRedirect)
	}
}

// Reset resets the connection without a response.
func Reset() Fault {
	return func(w http.ResponseWriter, _ *http.Request, _ http.HandlerFunc) { reset(w) }
}

// ResetAfter resets the connection after the headers and n bytes of the body.
//
// If the body has no more than n bytes, the connection is reset before the last byte. A stream of
// no more than n bytes arrives in full, and the connection is reset when the stream ends.
func ResetAfter(n int) Fault {
	return cut("ResetAfter", n, func(w http.ResponseWriter, _ *http.Request) { reset(w) })
}

// Truncate closes the connection after the headers and n bytes of the body.
//
// If the body has no more than n bytes, the connection is closed before the last byte. A stream of
// no more than n bytes arrives in full, and the connection is closed when the stream ends.
func Truncate(n int) Fault {
	return cut("Truncate", n, func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) })
}

// Garbage responds with bytes that are not HTTP, and closes the connection.
func Garbage() Fault {
	return func(w http.ResponseWriter, _ *http.Request, _ http.HandlerFunc) {
		if conn := hijack(w); conn != nil {
			conn.Write([]byte("\x16\x03\x01 these are not the bytes\r\nthat you are looking for\x00\xff\xfe\r\n\r\n"))
			conn.Close()
		}
		panic(http.ErrAbortHandler)
	}
}

// Stall never responds. It holds the request until the client gives up or the agent stops.
func Stall() Fault {
	return func(_ http.ResponseWriter, r *http.Request, _ http.HandlerFunc) { stall(nil, r) }
}

// StallAfter sends the headers and n bytes of the body, and then stalls until the client gives up
// or the agent stops.
//
// If the body has no more than n bytes, its last byte is not sent. A stream of no more than n bytes
// arrives in full, but never ends.
func StallAfter(n int) Fault { return cut("StallAfter", n, stall) }

func stall(_ http.ResponseWriter, r *http.Request) {
	<-r.Context().Done()
	panic(http.ErrAbortHandler)
}

// Drip sends the body n bytes at a time, with a pause after each chunk.
func Drip(n int, every time.Duration) Fault {
	panicUnless(n >= 1 && every >= 0, "Drip(%d, %v): want 1 byte or more, and 0 or more", n, every)
	return func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
		next(&dripper{wrappedWriter: wrappedWriter{w}, r: r, n: n, every: every}, r)
	}
}

type dripper struct {
	wrappedWriter
	r     *http.Request
	n     int
	every time.Duration
}

func (d *dripper) Write(p []byte) (written int, err error) {
	for chunk := range slices.Chunk(p, d.n) {
		n, err := d.ResponseWriter.Write(chunk)
		written += n
		if err != nil {
			return written, err
		}
		if c, ok := d.ResponseWriter.(*cutter); ok {
			// Dripping does not make the response a stream, so the cutter keeps its last byte.
			c.wrappedWriter.Flush()
		} else {
			d.Flush()
		}
		pause(d.r, d.every)
	}
	return written, nil
}

// cut returns a Fault that sends the headers and the first n bytes of the body, and then calls end,
// which must not return.
func cut(name string, n int, end func(http.ResponseWriter, *http.Request)) Fault {
	panicUnless(n >= 0, "%s(%d): want 0 or more", name, n)
	return func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
		c := &cutter{wrappedWriter: wrappedWriter{w}, remaining: n, end: func() {
			http.NewResponseController(w).Flush()
			end(w, r)
		}}
		next(c, r)
		c.finish()
	}
}

// A cutter is a writer that cuts a response short. It holds back the last byte written to it, so
// that even a body below the limit stays incomplete.
type cutter struct {
	wrappedWriter
	remaining int
	held      []byte
	finished  bool
	end       func()
}

func (c *cutter) Write(p []byte) (int, error) {
	if c.finished {
		return 0, net.ErrClosed
	}
	if len(p) == 0 {
		return 0, nil
	}
	given := append(c.held, p...)
	c.held = slices.Clone(given[len(given)-1:])
	c.send(given[:len(given)-1])
	return len(p), nil
}

// Flush sends the data written so far. For a stream, which has no Content-Length, that includes the
// byte that was held back, because the reader needs it to complete the latest line or frame.
func (c *cutter) Flush() {
	isStream := c.Header().Get("Content-Length") == ""
	if isStream && len(c.held) > 0 && !c.finished {
		c.send(c.held)
		c.held = nil
	}
	c.wrappedWriter.Flush()
}

// send passes p on, and cuts the response if that reaches the limit.
func (c *cutter) send(p []byte) {
	if len(p) >= c.remaining {
		c.ResponseWriter.Write(p[:c.remaining])
		c.finish()
	}
	c.remaining -= len(p)
	c.ResponseWriter.Write(p)
}

func (c *cutter) finish() {
	if !c.finished {
		c.finished = true
		c.end()
	}
}

// reset closes the connection behind w with a TCP reset, and aborts the handler.
func reset(w http.ResponseWriter) {
	if conn := hijack(w); conn != nil {
		conn = socketOf(conn)
		if t, ok := conn.(interface{ SetLinger(seconds int) error }); ok {
			t.SetLinger(0)
		}
		conn.Close()
	}
	panic(http.ErrAbortHandler)
}
