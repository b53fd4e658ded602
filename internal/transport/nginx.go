package transport

import (
	"errors"
	"net/http"
	"strings"
	"sync/atomic"
)

// This file keeps nginx from sending a write twice. By default, nginx repeats a PUT at another server
// if the first one fails. It does not repeat a POST, and nearly all of Nomad's endpoints accept both
// methods. Other addresses keep getting PUT, which fake agents and the rules of proxies may require.

// isNginx reports whether the value of a header Server names nginx, or its distribution OpenResty.
func isNginx(server string) bool {
	name, _, _ := strings.Cut(server, "/")
	return name == "nginx" || name == "openresty"
}

// needsPOSTAtNginx reports whether the request is a PUT that must not run twice, and that Nomad also
// accepts as a POST.
func (r *request) needsPOSTAtNginx() bool {
	if r.original.Method != http.MethodPut || r.repeat == always {
		return false
	}
	return strings.HasPrefix(r.path, "/v1/") && !r.route.requiresPUT
}

// chooseMethod decides whether the attempt is sent as a POST instead of a PUT. If its agent has never
// responded, that is left to a firstWrite.
func (a *attempt) chooseMethod() {
	req := a.request
	req.isSentAsPOST = false
	if a.agent == nil || !req.needsPOSTAtNginx() {
		return
	}
	// This is read first, because noteResponse sets it after isNginx.
	hasResponded := a.agent.respondedAt.Load() != 0
	req.isSentAsPOST = a.agent.isNginx.Load()
	if !hasResponded && !req.isSentAsPOST {
		a.sends.first = &firstWrite{agent: a.agent, body: req.body}
	}
}

// A firstWrite is a PUT that would need POST at nginx, for an address that has never responded. Only
// the pool can ask who responds there, because a wrapper may send the write elsewhere, or nowhere.
type firstWrite struct {
	agent *agent
	body  requestBody

	// wasStopped is set once the write has been kept from going out as a PUT.
	wasStopped atomic.Bool
}

// errNeedsPOST is seen only by the program's wrappers.
var errNeedsPOST = errors.New("nomad: the PUT was not sent, because nginx could repeat it: a POST follows")

// chooseMethod is an agentconn.MethodChooser. At nginx it stops the write, so that the attempt starts
// over as a POST, because a wrapper may have signed the method. It changes the method in place only
// if a wrapper has used up the body, or has sent the write again by itself.
func (w *firstWrite) chooseMethod(server string) (string, error) {
	if !isNginx(server) {
		return http.MethodPut, nil
	}
	w.agent.isNginx.Store(true)
	if w.body.isSpent() || w.wasStopped.Swap(true) {
		return http.MethodPost, nil
	}
	return "", errNeedsPOST
}

// mustStartOver reports whether the attempt is a first write that was stopped, and has had no effect.
func (a *attempt) mustStartOver() bool {
	first := a.sends.first
	return first != nil && first.wasStopped.Load() && a.sends.n.Load() == 0 && !first.body.isSpent()
}
