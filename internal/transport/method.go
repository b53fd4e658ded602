package transport

import (
	"context"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/nomad-go/nomad/internal/agentconn"
)

// This file keeps proxies from sending a write twice. By default, nginx repeats a PUT at another server
// if the first one fails, and a response need not show that it has passed through nginx. nginx does not
// repeat a POST, and nearly all of Nomad's endpoints accept both methods.

const (
	minTestPort = 10000           // The servers of httptest and nomadtest have ports from here up.
	pingTimeout = 2 * time.Second // A first write waits this long to learn whether it goes to a proxy.
)

// isSaferAsPOST reports whether the request is a PUT that must not run twice, and that Nomad also
// accepts as a POST.
func (r *request) isSaferAsPOST() bool {
	if r.original.Method != http.MethodPut || r.repeat == always {
		return false
	}
	return strings.HasPrefix(r.path, "/v1/") && !r.route.requiresPUT
}

// mayBeFake reports whether an address may belong to the fake agent of a test, which often insists on
// PUT. A tunnel to a proxy can have the same kind of address, so one that has never responded is pinged.
func (t *Transport) mayBeFake(ctx context.Context, to *agent) bool {
	if port, _ := strconv.Atoi(to.url.Port()); port < minTestPort || !to.isOnThisMachine() {
		return false
	}
	if t.conns.pool != nil && to.respondedAt.Load() == 0 {
		t.ping(ctx, to)
	}
	return !to.hasServerHeader.Load()
}

// ping records who responds at an address. It ignores a failure, which the write reports if it recurs.
func (t *Transport) ping(call context.Context, to *agent) {
	// The ping does not get the values of the call's context, because the caller's trace is among them.
	ctx, cancel := context.WithTimeout(t.conns.lifetime, pingTimeout)
	defer cancel()
	defer context.AfterFunc(call, cancel)()
	ctx = agentconn.WithTicket(ctx, &agentconn.Ticket{ServerName: t.config.ServerName, SkipsPing: true})
	if res, err := t.conns.pool.RoundTrip(agentconn.NewPing(to.url.Scheme, to.url.Host).WithContext(ctx)); err == nil {
		res.Body.Close()
		// The status is left out, because a success without Nomad's mark would make an agent look fake.
		to.noteResponse(&http.Response{Header: res.Header})
	}
}
