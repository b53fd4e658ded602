package transport

import (
	"net/http"
	"strconv"
	"strings"
	"testing"
)

// This file keeps proxies from sending a write twice. By default, nginx repeats a PUT at another server
// if the first one fails, and a response need not show that it has passed through nginx. nginx does not
// repeat a POST, and nearly all of Nomad's endpoints accept both methods.

const (
	minTestPort  = 10000         // The servers of httptest and nomadtest have ports from here up.
	inMemoryHost = "example.com" // The server of httptest.NewTestServer has this host, without a port.
)

// isSaferAsPOST reports whether the request is a PUT that must not run twice, and that Nomad also
// accepts as a POST.
func (r *request) isSaferAsPOST() bool {
	if r.original.Method != http.MethodPut || r.repeat == always {
		return false
	}
	return strings.HasPrefix(r.path, "/v1/") && !r.route.requiresPUT
}

// mayBeFake reports whether the agent may be the fake of a test, which often insists on PUT. The
// address alone does not show that, because a tunnel to a proxy can have the same kind of address.
func (a *agent) mayBeFake() bool {
	if !testing.Testing() || a.hasServerHeader.Load() {
		return false
	}
	port, _ := strconv.Atoi(a.url.Port())
	return a.url.Host == inMemoryHost || port >= minTestPort && a.isOnThisMachine()
}
