package transport

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"time"

	"github.com/go-json-experiment/json/jsontext"

	"github.com/nomad-go/nomad/internal/agentconn"
)

// errStopping reports a response that must not be used, not even by other clients.
var errStopping = errors.New("nomad: the agent returned an empty response, probably because it is shutting down")

// isFromStoppingAgent reports whether a response is the empty one of a client agent that is being stopped.
//
// Such an agent drops requests, or the responses of servers, and reports success with values of zero: its lists are empty, a job that exists is not found, and
// one that it did not register has the status 200. A server responds in the same way if there was nothing to do. So an empty response without a trace of a
// server counts only if the agent is not being stopped.
func (t *Transport) isFromStoppingAgent(attempt *attempt, res *http.Response) bool {
	req := attempt.request
	index := res.Header.Get(indexHeader)
	knowsLeader := res.Header.Get(knownLeaderHeader)
	if knowsLeader == "false" && res.Header.Get(lastContactHeader) != "0" { // A server without a leader may answer only stale reads.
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
		if !req.isStale() { // A server that has only just lost its leader answers stale reads like this.
			attempt.agent.noteStopping()
		}
		return true
	case attempt.agent == nil || !req.mayBeFromStoppingAgent(res, content):
		return false
	}
	mayAsk := t.monitor.isNomadConfirmed(req.config) || attempt.agent.hasLeaderHeader.Load() // Without the probe, a write could be lost.
	if !mayAsk {
		return false
	}
	failedDials := attempt.agent.failedDials.Load()
	if attempt.agent.wasStopping() || req.isAgentStopping(attempt.ctx, t.conns) {
		return true
	}
	// Probes that wait for a connection can outlast a restart, and then reach another process.
	return attempt.agent.wasStopping() || attempt.agent.failedDials.Load() > failedDials
}

// stoppingMemory is how long an agent that was seen to be shutting down is assumed to still be.
const stoppingMemory = 2 * time.Second

// noteStopping notes that the agent has sent a response that no server sends. It can be called on nil.
func (a *agent) noteStopping() {
	if a != nil {
		a.stoppingAt.Store(int64(time.Since(epoch)))
	}
}

// wasStopping reports whether the agent was seen to be shutting down a moment ago.
func (a *agent) wasStopping() bool {
	at := a.stoppingAt.Load()
	return at != 0 && time.Since(epoch)-time.Duration(at) < stoppingMemory
}

// noServerSends reports whether an empty response is one that never comes from a server. That is worth more than a probe, which behind a load balancer
// reaches another agent.
func (r *request) isNeverFromServer(header http.Header, content content) bool {
	isListed := r.route.neverSends&content != 0
	switch {
	case r.route.neverSends != 0 && !r.isWrite:
		return isListed && !r.isStale()
	case header.Get(knownLeaderHeader) == "false":
		return content != hasValues && !r.route.omitsLeader
	}
	return isListed && header.Get(indexHeader) != "" // Agents send an index for these writes, even if it is 0.
}

// isDoubtful reports whether a stopping agent would send this empty response.
func (r *request) mayBeFromStoppingAgent(res *http.Response, content content) bool {
	switch {
	case res.Header.Get(indexHeader) == "0":
		return true
	case r.isWrite: // To some writes the agent responds by itself, whatever the server has said.
		return r.needsLeader() && res.StatusCode < http.StatusMultipleChoices && hasMark(res.Header)
	}
	return content == onlyZeros
}

// isAgentStopping reports whether the agent that has responded to a request is a client agent that is being stopped, or is gone. If it is not, it was not being
// stopped when it responded, either. A probe that is refused, as by a rate limit, or dropped says nothing.
func (r *request) isAgentStopping(ctx context.Context, conns *connections) bool {
	// An agent that is being stopped still passes on half of all requests, by chance. It gets through all probes once in 65,536 times, and only if it lives
	// that long.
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
		return false // A server needs nobody to pass its requests on.
	}
	var passed, dropped int
	for passed < probes && dropped < probes {
		var regions []string
		err := ask(regionsPath, &regions)
		response, isResponse := errors.AsType[*StatusError](err)
		switch {
		case err == nil && len(regions) > 0:
			passed++
		case isResponse: // An agent that is being stopped reports no errors, but a proxy can have lost it.
			return response.StatusCode == http.StatusBadGateway
		case agentconn.IsLost(err): // An agent that ends closes its connections one by one, and then accepts no new one.
			dropped++
			sleep(ctx, 10*time.Millisecond)
		default:
			return ctx.Err() != nil || showsOutage(err)
		}
	}
	return false
}

// content is a set of kinds of empty bodies.
type content int

const (
	hasValues content = 0

	noBody content = 1 << iota
	null
	boolean
	emptyText
	emptyList
	onlyZeros // an object that nobody has filled in
	notFound  // a message with the status 404, which the agent makes of a result that is null
)

// maxEmpty is a size in bytes that no empty response reaches.
const maxEmpty = 2 << 10

// contentOf says in which way the body of a response is empty.
func (r *request) contentOf(res *http.Response) content {
	body, isBuffered := res.Body.(*bufferedBody)
	if !isBuffered || body.buffer.Len() > maxEmpty || r.method() == http.MethodHead {
		return hasValues
	}
	if res.StatusCode == http.StatusNotFound {
		return notFound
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

// hasOnlyZeros reports whether a document is what agents make of a struct with several fields that nobody has filled in.
func hasOnlyZeros(document jsontext.Value) bool {
	_, firstText, hasText := bytes.Cut(document, []byte(`":"`))
	startsWithValue := hasText && len(firstText) > 0 && firstText[0] != '"' && firstText[0] != '0' // which spares most documents the decoder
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
		if inside == '{' && length%2 == 1 { // the name of a field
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
