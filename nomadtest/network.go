package nomadtest

import (
	"compress/flate"
	"compress/gzip"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"sync"
	"time"
)

// Agents use ports below the ephemeral port ranges of operating systems, so that a stopped agent's
// port is still free when the agent is restarted.
const (
	firstPort = 10000
	numPorts  = 22000
)

// takenPorts holds the ports of all agents, including stopped ones. It is guarded by mu.
var takenPorts = map[int]bool{}

// lastPort is the most recently taken port. Its initial value depends on the process ID, so that
// processes with consecutive IDs start far apart in the range.
var lastPort = firstPort + os.Getpid()%numPorts*13597%numPorts

// takePort reserves and returns a port that no other agent in this process is using.
func takePort() int {
	for range numPorts {
		lastPort = firstPort + (lastPort+1-firstPort)%numPorts
		if !takenPorts[lastPort] {
			takenPorts[lastPort] = true
			return lastPort
		}
	}
	panic(fmt.Sprintf("nomadtest: no port is left: a process can have %d agents at a time", numPorts/3))
}

// A connLimit limits the number of connections per client IP, as real agents do.
type connLimit struct {
	maxPerHost int // 0 means no limit

	mu    sync.Mutex
	conns map[net.Conn]string // the remote host of each open connection
	count map[string]int
	peak  int // the highest value that len(conns) has reached

	refused int

	// spent and last form a token bucket that limits how many refused connections get a 429
	// response. It holds refusalBurst tokens and gains refusalsPerSecond tokens each second.
	spent float64
	last  time.Time
}

const (
	refusalBurst      = 100
	refusalsPerSecond = 10

	tooMany = "Your IP is issuing too many concurrent connections, please rate limit your calls\n"
)

// track counts connections and refuses those above the limit.
//
// It runs in the goroutine that accepts connections, so that each connection is counted before it
// is served.
func (l *connLimit) track(conn net.Conn, state http.ConnState) {
	switch state {
	case http.StateNew:
		if refused, answer := l.add(conn); refused {
			if answer {
				conn.SetDeadline(time.Now().Add(10 * time.Millisecond))
				fmt.Fprintf(conn, "HTTP/1.1 429 Too Many Requests\r\nContent-Type: text/plain\r\nContent-Length: %d\r\n"+
					"Connection: close\r\n\r\n%s", len(tooMany), tooMany)
			}
			conn.Close()
		}
	case http.StateHijacked, http.StateClosed:
		l.remove(conn)
	}
}

func (l *connLimit) add(conn net.Conn) (refused, answer bool) {
	host, _, err := net.SplitHostPort(conn.RemoteAddr().String())
	if err != nil {
		return false, false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.maxPerHost == 0 || l.count[host] < l.maxPerHost {
		if l.conns == nil {
			l.conns = map[net.Conn]string{}
			l.count = map[string]int{}
		}
		l.conns[conn] = host
		l.count[host]++
		l.peak = max(l.peak, len(l.conns))
		return false, false
	}
	l.refused++
	now := time.Now()
	l.spent = max(0, l.spent-now.Sub(l.last).Seconds()*refusalsPerSecond)
	l.last = now
	if l.spent+1 > refusalBurst {
		return true, false
	}
	l.spent++
	return true, true
}

func (l *connLimit) remove(conn net.Conn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if host, ok := l.conns[conn]; ok {
		delete(l.conns, conn)
		l.count[host]--
	}
}

// breakConnections closes the sockets of all open connections, as a crash would. http.Server.Close
// would first send TLS's closing alert, and wait up to 5 s if unread data has filled the buffer. It
// holds a mutex meanwhile, which can stop the clock of a synctest bubble for good.
func (l *connLimit) breakConnections() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for conn := range l.conns {
		socketOf(conn).Close()
	}
}

// socketOf returns the connection below TLS, or conn itself if it does not use TLS.
func socketOf(conn net.Conn) net.Conn {
	if secure, ok := conn.(*tls.Conn); ok {
		return secure.NetConn()
	}
	return conn
}

// A wrappedWriter is embedded by types that wrap an http.ResponseWriter. It makes them implement
// http.Flusher, as the writers of net/http do.
type wrappedWriter struct{ http.ResponseWriter }

func (t wrappedWriter) Flush() { http.NewResponseController(t.ResponseWriter).Flush() }

func (t wrappedWriter) Unwrap() http.ResponseWriter { return t.ResponseWriter }

// pause waits for d. It aborts the handler if the request ends first.
func pause(r *http.Request, d time.Duration) {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-r.Context().Done():
		panic(http.ErrAbortHandler)
	}
}

// hijack takes over the connection behind w. It returns nil if w does not support that.
func hijack(w http.ResponseWriter) net.Conn {
	conn, _, err := http.NewResponseController(w).Hijack()
	if err != nil {
		return nil
	}
	return conn
}

// compressed returns a writer that compresses the response if the request accepts gzip or deflate,
// and a function to call at the end of the response.
//
// Like a real agent, it always sets the header "Vary: Accept-Encoding".
func compressed(w http.ResponseWriter, r *http.Request) (http.ResponseWriter, func()) {
	w.Header().Add("Vary", "Accept-Encoding")
	for encoding := range strings.SplitSeq(r.Header.Get("Accept-Encoding"), ",") {
		var c flushCloser
		switch encoding = strings.TrimSpace(encoding); encoding {
		case "gzip":
			c = gzip.NewWriter(w)
		case "deflate":
			c, _ = flate.NewWriter(w, flate.DefaultCompression)
		default:
			continue
		}
		w.Header().Set("Content-Encoding", encoding)
		return &compressor{w, c}, func() { c.Close() }
	}
	return w, func() {}
}

type flushCloser interface {
	io.WriteCloser
	Flush() error
}

type compressor struct {
	http.ResponseWriter
	c flushCloser
}

func (c *compressor) WriteHeader(status int) {
	c.Header().Del("Content-Length")
	c.ResponseWriter.WriteHeader(status)
}

func (c *compressor) Write(p []byte) (int, error) {
	c.Header().Del("Content-Length")
	return c.c.Write(p)
}

// Flush sends the data written so far.
func (c *compressor) Flush() {
	c.c.Flush()
	http.NewResponseController(c.ResponseWriter).Flush()
}

func (c *compressor) Unwrap() http.ResponseWriter { return c.ResponseWriter }
