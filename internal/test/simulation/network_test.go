package simulation

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"strconv"
	"syscall"
	"time"

	"github.com/nomad-go/nomad/internal/memnet"
)

// refusal is what an agent sends on a connection that is above its limit.
const refusal = "HTTP/1.1 429 Too Many Requests\r\nContent-Type: text/plain\r\nContent-Length: 81\r\n\r\n" +
	"Your IP is issuing too many concurrent connections, please rate limit your calls\n"

// eventInterval is the time between two frames of an event stream.
const eventInterval = 2 * second

// agentTLS is the TLS configuration of all agents. TestPromises sets it.
var agentTLS *tls.Config

func (w *world) dial(ctx context.Context, network, address string) (net.Conn, error) {
	h := hostAt(address)
	connected := w.now() + w.latency
	w.await(ctx, w.latency, func(time.Duration) bool { return false })
	w.await(ctx, horizon, func(t time.Duration) bool { return !w.has(h, t, unplug) && !w.has(nobody, t, blackout) })
	w.awaitRoute(ctx, h)
	if h == nobody || ctx.Err() != nil || w.has(h, w.now(), kill) {
		return nil, &net.OpError{Op: "dial", Net: network, Err: cmp.Or(ctx.Err(), error(syscall.ECONNREFUSED))}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	near, err := memnet.DialContext(nil)(ctx, network, "simulation")
	if err != nil {
		return nil, err
	}
	far, _ := w.listener.Accept()
	backend := h
	if w.setup == layer4 {
		backends := w.backends(w.now())
		backend = nobody
		if len(backends) > 0 {
			backend = oneOf(rand.New(rand.NewPCG(w.seed, uint64(connected))), backends...)
		}
	}
	isFull := backend < firstProxy && w.has(backend, w.now(), full)
	switch {
	case backend == nobody, w.has(backend, w.now(), kill), isFull && !w.mayWordRefusal():
		time.AfterFunc(w.latency/2, func() { far.Close() })
	case isFull:
		w.running.Go(func() { w.refuse(far, h, backend) })
	default:
		w.conns[far] = [2]host{h, backend}
		w.running.Go(func() { w.serve(far, h, backend) })
	}
	return near, nil
}

// mayWordRefusal reports whether a full agent says why it refuses another connection. It does so for
// the first 100, and then for 10 a second. The caller holds mu.
func (w *world) mayWordRefusal() bool {
	if w.nextWord >= w.now()+10*second {
		return false
	}
	w.nextWord = max(w.nextWord, w.now()) + second/10
	return true
}

// shakeHands returns the connection with TLS on it if the agents use TLS, or nil if that has failed.
func (w *world) shakeHands(conn net.Conn, h, backend host) net.Conn {
	if !w.hasTLS {
		return conn
	}
	if !w.travel(h) || !w.work(backend, 0) || !w.travel(h) {
		return nil
	}
	encrypted := tls.Server(conn, agentTLS)
	if encrypted.Handshake() != nil {
		return nil
	}
	return encrypted
}

// refuse refuses a connection at an agent that is full. With TLS, the agent can still run a request
// that arrives together with the end of the handshake.
func (w *world) refuse(raw net.Conn, h, backend host) {
	defer raw.Close()
	conn := w.shakeHands(raw, h, backend)
	if conn == nil {
		return
	}
	if w.hasTLS {
		conn.SetReadDeadline(time.Now().Add(ms))
		if r, _ := w.receive(bufio.NewReader(conn), h); r != nil {
			w.running.Go(func() { w.agent(backend, r) })
		}
	}
	time.Sleep(w.latency / 2)
	io.WriteString(conn, refusal)
}

// receive reads a request, and lets it travel to a host. The request is nil for a ping.
func (w *world) receive(in *bufio.Reader, h host) (r *request, ok bool) {
	req, err := http.ReadRequest(in)
	if err != nil {
		return nil, false
	}
	io.Copy(io.Discard, req.Body)
	if !w.travel(h) {
		return nil, false
	}
	if req.Method == http.MethodOptions {
		return nil, true
	}
	id, _ := strconv.Atoi(req.Header.Get("X-Request"))
	w.mu.Lock()
	defer w.mu.Unlock()
	r = w.requests[id]
	r.arrivals++
	r.http = req
	return r, true
}

// serve serves a connection to a host. If that is a layer-4 proxy, it leads on to a backend.
func (w *world) serve(raw net.Conn, h, backend host) {
	defer raw.Close()
	conn := w.shakeHands(raw, h, backend)
	if conn == nil {
		return
	}
	for in := bufio.NewReaderSize(conn, 512); ; {
		var rep reply
		switch r, ok := w.receive(in, h); {
		case !ok:
			return
		case r == nil && w.work(backend, 0):
			rep = reply{status: http.StatusOK}
		case r == nil:
		case backend >= firstProxy:
			rep = w.proxy(h, r)
		default:
			rep = w.agent(backend, r)
		}
		if !w.travel(h) || rep.status == 0 {
			return
		}
		if rep.provesRefusal() {
			rep.meta += refusalHeader + ": true\r\n"
		}
		head := fmt.Sprintf("HTTP/1.1 %d %s\r\n%s%s", rep.status, http.StatusText(rep.status),
			cmp.Or(rep.header, "Vary: Accept-Encoding\r\n"), rep.meta)
		text := fmt.Sprintf("%sContent-Length: %d\r\n\r\n%s", head, len(rep.body), rep.body)
		switch {
		case rep.isCut:
			io.WriteString(conn, text[:len(text)-1])
			return
		case rep.isStream:
			io.WriteString(conn, head+"Connection: close\r\n\r\n")
			w.sendEvents(conn, h, rep)
			return
		}
		io.WriteString(conn, text)
	}
}

// sendEvents sends frames until the program closes the stream, or a host on its way is killed.
func (w *world) sendEvents(conn net.Conn, h host, rep reply) {
	for {
		_, err := io.WriteString(conn, rep.body+"\n")
		if err != nil || !w.work(rep.source, eventInterval) || !w.travel(h) {
			return
		}
	}
}
