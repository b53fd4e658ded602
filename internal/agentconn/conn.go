package agentconn

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"os"
	"strings"
	"sync/atomic"
	"time"
)

// conn is a connection to an agent, or to a proxy on the way there. net/http reads from it and writes to it.
type conn struct {
	net.Conn   // the socket, or TLS on it
	socket     *socket
	clientConn *http.ClientConn
	agent      *agent
	tls        *tls.ConnectionState // nil without TLS, and through a proxy
	created    time.Time
	maxAge     time.Duration // differs, so that connections that were made together do not end together
	timer      *time.Timer
	isSpare    bool // made to replace the last connection, and not for a request that waits
	isTunnel   bool // to a proxy, with TLS to the agent inside, so that Read does not see the responses

	// These are guarded by agent.mu.
	slot       chan struct{} // that it occupies; nil if it has none
	isAccepted bool          // the agent has responded, or has not refused a spare connection
	isClosed   bool

	lastUsed         atomic.Int64 // when the last request began or ended, in wall time: monotonic time can stand still during a suspend
	isIdle           atomic.Bool  // no request uses it
	awaitingResponse atomic.Bool  // RoundTrip has not returned

	isUsed       bool                  // a request has used it before
	hasResponded bool                  // a response to a request has begun
	notHTTP      bool                  // what has arrived is no HTTP response. net/http has the better error then
	lost         atomic.Pointer[error] // why the other side has ended the connection
	isUnserved   atomic.Bool           // the agent has refused the connection in a way that keeps it from reading a request
}

// connect makes the connection.
func (c *conn) connect(ctx context.Context) error {
	a, t := c.agent, c.agent.pool.transport.Clone()
	agentTLS, proxyTLS := a.tlsConfigs()
	t.TLSClientConfig = agentTLS // for TLS through a proxy
	t.DialContext = func(ctx context.Context, network, addr string) (net.Conn, error) {
		return c.dial(ctx, network, addr, nil)
	}
	t.DialTLSContext = func(ctx context.Context, network, addr string) (net.Conn, error) {
		if addr != a.addr {
			proxyTLS.ServerName = hostname(addr)
			return c.dial(ctx, network, addr, proxyTLS)
		}
		return c.dial(ctx, network, addr, agentTLS)
	}
	if t.Proxy != nil { // net/http would leave out the port, which NO_PROXY can name
		t.Proxy = func(*http.Request) (*url.URL, error) {
			return a.pool.transport.Proxy(&http.Request{URL: &url.URL{Scheme: a.scheme, Host: a.host}})
		}
	}
	var err error
	c.clientConn, err = t.NewClientConn(ctx, a.scheme, a.addr)
	if IsLost(err) { // also by a proxy: the agent has received no request
		err = &net.OpError{Op: "dial", Net: "tcp", Err: err}
	}
	return err
}

// dial connects to an agent or a proxy, with TLS if there is a configuration for it.
func (c *conn) dial(ctx context.Context, network, addr string, config *tls.Config) (net.Conn, error) {
	began := time.Now()
	raw, err := c.agent.pool.transport.DialContext(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	c.created, c.isTunnel, c.socket = time.Now(), addr != c.agent.addr && c.agent.scheme == "https", &socket{Conn: raw}
	c.Conn = c.socket
	if config != nil {
		err = c.encrypt(ctx, config)
	}
	if err == nil {
		err = c.awaitRefusal(ctx, time.Since(began))
	}
	if err != nil {
		raw.Close()
		return nil, err
	}
	return c, nil
}

// awaitRefusal waits for the agent to refuse the connection, if that is full or if there is time. A request that is sent too early
// may be lost. The refusal takes as long to arrive as the connection has taken.
func (c *conn) awaitRefusal(ctx context.Context, distance time.Duration) error {
	wait := refusalTime
	if c.isSpare {
		wait = spareRefusalTime
	} else if c.agent.refusal() == nil {
		return nil
	}
	defer context.AfterFunc(ctx, func() { c.Conn.Close() })()
	c.Conn.SetReadDeadline(time.Now().Add(wait + distance))
	defer c.Conn.SetReadDeadline(time.Time{})
	first := make([]byte, 256)
	switch n, err := c.Conn.Read(first); {
	case ctx.Err() != nil:
		return ctx.Err()
	case errors.Is(err, os.ErrDeadlineExceeded):
		return nil
	default:
		return c.agent.refused(isFull(first[:n]))
	}
}

// reserve reserves the connection for a request. It returns false if the connection has ended, or ends now because of its age.
func (c *conn) reserve() bool {
	if c.clientConn.Reserve() != nil {
		return false
	}
	now := time.Now()
	idle := time.Duration(now.UnixNano() - c.lastUsed.Swap(now.UnixNano()))
	ends, needsSpare := c.checkAge(now)
	if ends || idle > maxIdle { // the timer stands still while the machine is suspended
		c.clientConn.Close()
		return false
	}
	c.awaitingResponse.Store(true)
	c.isIdle.Store(false)
	c.socket.sent.Store(false)
	c.timer.Reset(slowRequest)
	if needsSpare {
		c.agent.dialSpare()
	}
	return true
}

// checkAge reports whether the connection ends because of its age, or needs a spare one because it is old and the last one.
func (c *conn) checkAge(now time.Time) (ends, needsSpare bool) {
	a := c.agent
	a.mu.Lock()
	defer a.mu.Unlock()
	limit := c.maxAge
	if now.Sub(a.lastRefusal) < fullFor { // a process with more connections gives them up sooner
		limit = limit * 4 / time.Duration(4+a.usable)
	}
	if now.Sub(c.created) < limit {
		return false, false
	}
	if a.usable <= 1 {
		return false, true
	}
	c.releaseSlot() // at once, so that no two connections end at the same time and leave none
	return true, false
}

// roundTrip sends a request on the reserved connection.
func (c *conn) roundTrip(req *http.Request) (*http.Response, error) {
	if trace := httptrace.ContextClientTrace(req.Context()); trace != nil && trace.GotConn != nil {
		trace.GotConn(httptrace.GotConnInfo{Conn: c, Reused: c.isUsed})
	}
	res, err := c.clientConn.RoundTrip(req)
	if err == nil {
		if !c.isUsed {
			c.accepted()
		}
		if res.TLS == nil {
			res.TLS = c.tls
		}
	}
	c.isUsed = true
	c.awaitingResponse.Store(false)
	c.stateChanged(c.clientConn)
	return res, err
}

// stateChanged makes the connection available to the next request if the last one has ended. net/http calls it at the end of a
// response, which can be before RoundTrip has returned the response.
func (c *conn) stateChanged(*http.ClientConn) {
	if c.awaitingResponse.Load() || c.clientConn.Available() == 0 || !c.isIdle.CompareAndSwap(false, true) {
		return
	}
	now := time.Now().UnixNano()
	took := time.Duration(now - c.lastUsed.Swap(now))
	if c.agent.pool.open.Err() != nil || !c.regainSlot(took) {
		c.closeIfIdle()
		return
	}
	c.timer.Reset(maxSurplusIdle)
	select {
	case c.agent.idle <- c:
	default:
		c.closeIfIdle()
	}
}

// regainSlot notes how long a request took. It returns false if that was so long that the connection has lost its slot, and there
// is no other one.
func (c *conn) regainSlot(took time.Duration) bool {
	a := c.agent
	a.mu.Lock()
	defer a.mu.Unlock()
	a.latency = min(took, a.latency*3/2+100*time.Microsecond) // grows step by step: a single slow response says nothing
	if c.slot != nil {
		return true
	}
	if c.isClosed || !a.takeSlot() {
		return false
	}
	c.slot = a.baseSlots
	a.usable++
	return true
}

// releaseSlot gives up the connection's slot. The caller holds agent.mu.
func (c *conn) releaseSlot() {
	if c.slot == nil {
		return
	}
	<-c.slot
	c.slot = nil
	if c.isAccepted {
		c.agent.usable--
	}
}

// accepted notes that the agent has accepted the connection.
func (c *conn) accepted() {
	a := c.agent
	a.mu.Lock()
	defer a.mu.Unlock()
	if c.isClosed || c.isAccepted { // a spare connection was accepted before its first request
		return
	}
	c.isAccepted, a.hasServed = true, true
	a.accepted++
	if c.slot != nil {
		a.usable++
	}
}

// Close ends the connection.
func (c *conn) Close() error {
	a := c.agent
	a.mu.Lock()
	c.releaseSlot()
	if c.isAccepted {
		a.accepted--
	}
	c.isClosed = true
	a.mu.Unlock()
	return c.Conn.Close()
}

// closeIfIdle closes the connection unless a request uses it.
func (c *conn) closeIfIdle() {
	if c.clientConn.Reserve() == nil {
		c.clientConn.Close()
	}
}

// timeout is called when a request has taken long, or when the connection has been idle for a while.
func (c *conn) timeout() {
	a := c.agent
	a.mu.Lock()
	isIdle, isLast := c.isIdle.Load(), a.usable == 1
	if !isIdle || !isLast { // at once, so that two connections whose time is over together do not both take the other for the last one
		c.releaseSlot()
	}
	a.mu.Unlock()
	idle := time.Duration(time.Now().UnixNano() - c.lastUsed.Load())
	if isIdle && isLast && idle < maxIdle {
		c.timer.Reset(maxSurplusIdle)
	} else {
		c.closeIfIdle() // also if net/http has not reported the end of a response, because it came very soon after the last one
	}
}

// Read notes why the connection has ended, because net/http returns errors of its own.
func (c *conn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	switch {
	case !c.hasResponded && isFull(p[:n]):
		c.isUnserved.Store(c.agent.scheme == "http" && bytes.HasPrefix(p[:n], rawRefusal))
		n, err = 0, c.agent.refused(true)
	case n > 0 && c.isIdle.Load() && !c.isTunnel: // nobody has asked for it, and net/http would write it to the log
		n, err = 0, io.EOF
	case n > 0 && !c.hasResponded && c.awaitingResponse.Load(): // and not the handshake of a proxy
		c.hasResponded = c.isTunnel || strings.HasPrefix("HTTP/1.", string(p[:min(n, 7)]))
		c.notHTTP = !c.hasResponded
	case !c.hasResponded && c.isRefusal(err):
		c.agent.refused(false)
	}
	if err != nil && !c.notHTTP && !errors.Is(err, net.ErrClosed) {
		c.lost.Store(&err)
	}
	return n, err
}

// isRefusal reports whether the end of a connection on which nothing has arrived means that the agent has refused it. Later,
// something on the way has cut it.
func (c *conn) isRefusal(err error) bool {
	return IsLost(err) && !errors.Is(err, net.ErrClosed) && time.Since(c.created) < time.Second
}

// rawRefusal is how an agent itself begins its refusal of a connection. A proxy that passes it on, and may use TLS on the way to the agent, writes other headers.
var rawRefusal = []byte("HTTP/1.1 429 Too Many Requests\r\nContent-Type: text/plain\r\nContent-Length: ")

// isFull reports whether an agent says that it is full. The 429 of a proxy says something else.
func isFull(first []byte) bool {
	return bytes.HasPrefix(first, []byte("HTTP/1.1 429 ")) && IsRefusal(first)
}

// socket notes whether something of a request has been sent.
type socket struct {
	net.Conn
	sent atomic.Bool // since the last request began
}

// Write reports success if the other side has closed the connection. With an error net/http would stop reading, and the agent's
// refusal, or a response that it has sent before, would be lost. Read reports the end of the connection.
func (s *socket) Write(p []byte) (int, error) {
	before := s.sent.Swap(true) // the response can be there before Write returns
	n, err := s.Conn.Write(p)
	if n == 0 && err != nil {
		s.sent.Store(before)
	}
	if err != nil && !errors.Is(err, net.ErrClosed) {
		return len(p), nil
	}
	return n, err
}
