package transport

import (
	"bytes"
	"context"
	"encoding/json/jsontext"
	"errors"
	"io"
	"net/http"
	"time"

	"github.com/nomad-go/nomad/internal/agentconn"
	"github.com/nomad-go/nomad/internal/wait"
)

// errStopping replaces the empty response of an agent that is shutting down. That response looks
// like a success, so it must not reach the caller, even if the caller is an external client.
var errStopping = errors.New("nomad: the agent returned an empty response, probably because it is shutting down")

// isFromStoppingAgent reports whether res is an empty response from a client agent that is shutting
// down.
//
// While it shuts down, a client agent drops requests, or the servers' responses to them, and
// reports success with zero values. Lists are empty, existing jobs are not found, and a job that
// was never registered gets status 200. A server sends the same responses when there is nothing to
// return or to do. So unless the headers show that a server was involved, an empty response may
// need probes to confirm that the agent is not shutting down.
func (t *Transport) isFromStoppingAgent(attempt *attempt, res *http.Response) bool {
	req := attempt.request
	index := res.Header.Get(indexHeader)
	knowsLeader := res.Header.Get(knownLeaderHeader)
	if knowsLeader == "false" && res.Header.Get(lastContactHeader) != "0" {
		// The headers say that there is no leader. A server without a leader answers only stale
		// reads, so for any other request the response must come from an agent that is shutting
		// down.
		return !req.isStale()
	}
	if knowsLeader == "true" || index != "" && index != "0" {
		return false
	}
	content := req.contentOf(res)
	switch {
	case content == hasValues:
		return false
	case req.isNeverFromServer(res.Header, content):
		// Reject the response, and remember that the agent is shutting down. A stale read does not
		// prove a shutdown, because a server that has just lost its leader can answer it in the
		// same way.
		if !req.isStale() {
			attempt.agent.noteStopping()
		}
		return true
	case attempt.agent == nil || !req.mayBeFromStoppingAgent(res, content):
		return false
	}
	// Probes are normally sent only to an address that is confirmed to be Nomad. Here it is enough
	// that the address has ever sent X-Nomad-KnownLeader, because without probes a write that the
	// agent dropped could be reported as a success.
	mayAsk := t.monitor.isNomadConfirmed(req.config) || attempt.agent.hasLeaderHeader.Load()
	if !mayAsk {
		return false
	}
	failedDials := attempt.agent.failedDials.Load()
	if attempt.agent.wasStopping() || req.isAgentStopping(attempt.ctx, t.conns) {
		return true
	}
	// A failed dial during the probes means that the agent has exited. The probes may then have
	// succeeded only because they reached the restarted agent.
	return attempt.agent.wasStopping() || attempt.agent.failedDials.Load() > failedDials
}

// stoppingMemory is how long an agent is assumed to be shutting down after it was last seen to do
// so.
const stoppingMemory = 2 * time.Second

// noteStopping records that the agent has sent a response which shows that it is shutting down. It
// does nothing if a is nil.
func (a *agent) noteStopping() {
	if a != nil {
		a.stoppingAt.Store(int64(time.Since(epoch)))
	}
}

// wasStopping reports whether the agent was seen shutting down within the last stoppingMemory.
func (a *agent) wasStopping() bool {
	at := a.stoppingAt.Load()
	return at != 0 && time.Since(epoch)-time.Duration(at) < stoppingMemory
}

// isNeverFromServer reports whether an empty response is of a kind that no server sends for this
// request. That is better evidence of a shutdown than a probe, which a load balancer may send to a
// different agent.
func (r *request) isNeverFromServer(header http.Header, content content) bool {
	isListed := r.route.neverSends&content != 0
	switch {
	case r.route.neverSends != 0 && !r.isWrite:
		return isListed && !r.isStale()
	case header.Get(knownLeaderHeader) == "false":
		return content != hasValues && !r.route.omitsLeader
	}
	// For a write, the empty response counts only if it has an index header. Agents send that
	// header even while they shut down, when the index may be 0.
	return isListed && header.Get(indexHeader) != ""
}

// mayBeFromStoppingAgent reports whether an agent that is shutting down could have sent this empty
// response.
func (r *request) mayBeFromStoppingAgent(res *http.Response, content content) bool {
	switch {
	case res.Header.Get(indexHeader) == "0":
		return true
	case r.isWrite:
		// For some writes, the agent builds the response itself, so its headers do not show whether
		// a server was involved. Any empty success from an agent may therefore hide a dropped
		// write, if that write has to be forwarded to the leader.
		return r.needsLeader() && res.StatusCode < http.StatusMultipleChoices && hasMark(res.Header)
	}
	return content == onlyZeros
}

// isAgentStopping probes the agent that responded to r, and reports whether it is a client agent
// that is shutting down or has exited. A shutdown cannot be reversed, so if the probes succeed, the
// agent's earlier response was genuine. A probe that is rejected, for example by a rate limit, or
// that loses its connection is not taken as a sign of a shutdown.
func (r *request) isAgentStopping(ctx context.Context, conns *connections) bool {
	// An agent that is shutting down still forwards about half of its requests, chosen at random,
	// so one successful probe proves little. The chance that 16 probes all succeed is 1 in 65,536.
	const probes = 16

	ask := func(path string, out any) error {
		probe := r.newProbe(path, "")
		probe.agent = r.agent
		probe.region = ""
		return probe.fetch(ctx, conns, out)
	}
	var health struct {
		Server *struct{} `json:"server"`
	}
	if ask(healthPath, &health) == nil && health.Server != nil {
		// Only client agents forward their requests, so a server cannot have this problem.
		return false
	}
	var passed, dropped int
	for passed < probes && dropped < probes {
		var regions []string
		err := ask(regionsPath, &regions)
		response, isResponse := errors.AsType[*StatusError](err)
		switch {
		case err == nil && len(regions) > 0:
			passed++
		case isResponse:
			// An agent that is shutting down answers this probe with an empty success, never with
			// an error. So an error response rules out a shutdown, unless it is a proxy's 502,
			// which means that the agent has exited.
			return response.StatusCode == http.StatusBadGateway
		case agentconn.IsLost(err):
			// An exiting agent closes its connections one by one. Try again, because a new
			// connection will be refused if it has exited.
			dropped++
			wait.Sleep(ctx, 10*time.Millisecond)
		default:
			return ctx.Err() != nil || showsOutage(err)
		}
	}
	return false
}

// A content value says what kind of empty body a response has, or is hasValues if the body is not
// empty. The kinds are bit flags, so that a route can list several.
type content int

const (
	hasValues content = 0

	noBody content = 1 << iota
	null
	boolean
	emptyText
	emptyList

	// onlyZeros is a JSON object in which every field has its zero value.
	onlyZeros

	// notFound is a 404 response, which agents generate when the result of a lookup is null.
	notFound
)

// maxEmpty is an upper bound for the size of an empty response, in bytes.
const maxEmpty = 2 << 10

// contentOf classifies an empty response: no body, null, an empty list, and so on. It returns
// hasValues for any other response.
func (r *request) contentOf(res *http.Response) content {
	if res.StatusCode == http.StatusNotFound {
		return notFound
	}
	body, isBuffered := res.Body.(*bufferedBody)
	if !isBuffered || body.buffer.Len() > maxEmpty || r.method() == http.MethodHead {
		return hasValues
	}
	if res.StatusCode >= http.StatusMultipleChoices && res.StatusCode != r.route.unhealthy {
		return hasValues
	}
	text := body.buffer.Bytes()
	if !r.isFromLibrary {
		text = plainText(res.Header, text, maxEmpty)
	}
	switch string(bytes.TrimSpace(text)) {
	case "":
		return noBody
	case "null":
		return null
	case "true", "false":
		return boolean
	case `""`:
		return emptyText
	case "[]":
		return emptyList
	case `{"Index":0}`:
		return onlyZeros
	}
	if hasOnlyZeros(text) {
		return onlyZeros
	}
	return hasValues
}

// hasOnlyZeros reports whether document is a JSON object with several fields that all have zero
// values, which is how agents encode an unpopulated struct.
func hasOnlyZeros(document jsontext.Value) bool {
	_, firstText, hasText := bytes.Cut(document, []byte(`":"`))
	// As a shortcut, skip the decoder if the first string value cannot be a zero value. Those are
	// empty or start with "0", like "0s" and the zero time.
	startsWithValue := hasText && len(firstText) > 0 && firstText[0] != '"' && firstText[0] != '0'
	if document.Kind() != '{' || startsWithValue {
		return false
	}
	decoder := jsontext.NewDecoder(bytes.NewBuffer(document))
	fields := 0
	for {
		token, err := decoder.ReadToken()
		if err != nil {
			return err == io.EOF && fields > 1
		}
		inside, length := decoder.StackIndex(decoder.StackDepth())
		if inside == '{' && length%2 == 1 {
			// This token is a field name and not a value.
			fields++
			continue
		}
		switch token.String() {
		case "{", "}", "[", "]", "0", "false", "null", "", "0s", "0001-01-01T00:00:00Z":
		default:
			return false
		}
	}
}
