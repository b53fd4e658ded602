package nomad

import (
	"bytes"
	"errors"
	"io"
	"net/http"
	"regexp"
	"strings"

	"github.com/nomad-go/nomad/internal/agentconn"
)

// errMadeUp reports a response that must not be used, not even by other code.
var errMadeUp = errors.New("nomad: the agent has sent an empty response that may not come from a server, as one does that is being stopped")

// trust says whether a response can be used.
//
// A client agent that is being stopped drops requests, or the responses of servers, and reports success with values of zero: its lists are empty, a job that
// exists is not found, and one that it did not register has the status 200. A server responds in the same way if there was nothing to do. So a response
// that shows no trace of a server counts only if the agent is not being stopped: see isRunning.
type trust int

const (
	isGenuine trust = iota
	isDoubtful
	isMadeUp
)

// regionsPath is what isRunning asks for. It requires no token and no leader, and a server always knows its own region.
const regionsPath = "/v1/regions"

// maxBlank is the size in bytes above which a document has more than values of zero.
const maxBlank = 1 << 10

var (
	// zeroDocument is an object that has only values of zero.
	zeroDocument = regexp.MustCompile(`^\{("\w+":(0|false|null|""|"0s"|\[\]),?){2,}\}$`)

	// bareResult is the response to a change that the agent writes by itself, whatever the server has said.
	bareResult = regexp.MustCompile(`^(|null|true|false)$`)

	// neverEmpty has the reads without an index whose result is not an object, each with what no server sends unless the query has stale.
	neverEmpty = map[string]string{"/v1/status/leader": `""`, "/v1/status/peers": "[]", regionsPath: "null"}
)

// trustIn looks for the trace of a server in a response: an index, what it knows of the leader, or any value in its document.
func (r *request) trustIn(res *http.Response) trust {
	index, knowsLeader := res.Header.Get("X-Nomad-Index"), res.Header.Get("X-Nomad-KnownLeader")
	isStale := r.isStale()
	hasLostLeader := knowsLeader == "false" && res.Header.Get("X-Nomad-LastContact") != "0"
	switch {
	case hasLostLeader && !isStale:
		return isMadeUp
	case hasLostLeader, knowsLeader == "true", index != "" && index != "0", res.StatusCode < 200:
		return isGenuine
	}
	text, isSmall := peek(res)
	if empty, has := neverEmpty[r.path]; has && text == empty && !isStale {
		return isMadeUp
	}
	// The changes below /v1/agent/ are made by the agent itself.
	isForServer := agentconn.IsChange(r.endpoint.method) && !strings.HasPrefix(r.path, "/v1/agent/")
	isBare := isForServer && res.StatusCode < 300 && isSmall && bareResult.MatchString(text)
	if index == "0" || isBare || zeroDocument.MatchString(text) {
		return isDoubtful
	}
	return isGenuine
}

// peek returns the body of a response if it is small. The body can still be read, and its connection is free for the next request.
func peek(res *http.Response) (text string, isSmall bool) {
	if res.ContentLength < 0 || res.ContentLength > maxBlank {
		return "", false
	}
	raw := make([]byte, res.ContentLength)
	n, err := io.ReadFull(res.Body, raw)
	res.Body = body{io.MultiReader(bytes.NewReader(raw[:n]), res.Body), res.Body}
	content := &http.Response{Header: res.Header, Body: io.NopCloser(bytes.NewReader(raw))}
	if err != nil || unzip(content) != nil {
		return "", false
	}
	plain, _ := io.ReadAll(io.LimitReader(content.Body, maxBlank))
	return string(bytes.TrimSpace(plain)), true
}
