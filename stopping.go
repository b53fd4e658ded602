package nomad

import (
	"bytes"
	"errors"
	"io"
	"net/http"
	"regexp"
	"strings"

	"github.com/go-json-experiment/json/jsontext"

	"github.com/nomad-go/nomad/internal/agentconn"
)

// errMadeUp reports a response that must not be used, not even by other code.
var errMadeUp = errors.New("nomad: the agent has sent an empty response that may not come from a server, as one does that is being stopped")

// trust says whether a response can be used.
//
// A client agent that is being stopped drops requests, or the responses of servers, and reports success with values of zero: its lists are empty, a job that
// exists is not found, and one that it did not register has the status 200. A server responds in the same way if there was nothing to do. So a blank response
// without a trace of a server counts only if the agent is not being stopped: see isBeingStopped.
type trust int

const (
	isGenuine trust = iota
	isDoubtful
	isMadeUp
)

// trustIn looks for the trace of a server in a response: an index, what it knows of the leader, or any value in its document.
func (r *request) trustIn(res *http.Response) trust {
	index, knowsLeader := res.Header.Get("X-Nomad-Index"), res.Header.Get("X-Nomad-KnownLeader")
	hasLostLeader := knowsLeader == "false" && res.Header.Get("X-Nomad-LastContact") != "0"
	switch {
	case hasLostLeader && !r.isStale():
		return isMadeUp
	case hasLostLeader, knowsLeader == "true", index != "" && index != "0", res.StatusCode < 200:
		return isGenuine
	}
	content := contentOf(res)
	// To some changes the agent responds by itself, whatever the server has said.
	isChange := agentconn.IsChange(r.endpoint.method) && r.isForServer() && res.StatusCode < 300
	switch {
	case content == hasValues:
		return isGenuine
	case r.noServerSends(res, content):
		return isMadeUp
	case index == "0", content == onlyZeros, isChange && content != isUnread:
		return isDoubtful
	}
	return isGenuine
}

var (
	// omitsLeader matches the endpoints that say of each response that there is no leader. Nomad forgot them.
	omitsLeader = regexp.MustCompile(`^/v1/(volumes/(external|snapshot)|acl/policy/self|job/.+/(revert|actions))$`)

	// neverBlank has the reads without an index, each with what no server sends unless the query has stale.
	neverBlank = map[string]content{
		leaderPath: emptyText, peersPath: emptyList, regionsPath: isNull,
		"/v1/agent/members": onlyZeros, "/v1/operator/raft/configuration": onlyZeros, autopilotPath: onlyZeros,
	}
)

// noServerSends reports whether a blank response is one that never comes from a server. That is worth more than a question, which behind a load balancer
// reaches another agent.
func (r *request) noServerSends(res *http.Response, content content) bool {
	blank, isListed := neverBlank[r.path]
	switch {
	case isListed:
		return content == blank && !r.isStale()
	case res.Header.Get("X-Nomad-KnownLeader") == "false":
		return !omitsLeader.MatchString(r.path)
	case res.Header.Get("X-Nomad-Index") == "":
		return false
	case strings.HasPrefix(r.path, "/v1/var/"):
		return content == isEmpty || content == isNull
	}
	return content == onlyZeros && (r.path == "/v1/jobs" || dispatchPath.MatchString(r.path))
}

// content is the kind of a response's body.
type content int

const (
	hasValues content = iota
	isUnread          // its length is unknown, so it may be a stream
	isEmpty
	isNull
	isBoolean
	emptyText
	emptyList
	onlyZeros // an object with several fields
	notFound  // a message with the status 404, which the agent makes of a result that is null
)

// contentOf looks at the body of a response. The body can still be read, and if it is small, its connection is free for the next request.
func contentOf(res *http.Response) content {
	if res.ContentLength > maxHeld {
		return hasValues
	}
	text, isHeld := hold(res)
	if !isHeld {
		return isUnread
	}
	if res.Header.Get("Content-Encoding") == "gzip" {
		plain := &http.Response{Header: res.Header, Body: io.NopCloser(bytes.NewReader(text))}
		if unzip(plain) != nil {
			return isUnread
		}
		text, _ = io.ReadAll(io.LimitReader(plain.Body, maxHeld))
	}
	if res.StatusCode == http.StatusNotFound {
		return notFound
	}
	switch string(bytes.TrimSpace(text)) {
	case "":
		return isEmpty
	case "null":
		return isNull
	case "true", "false":
		return isBoolean
	case `""`:
		return emptyText
	case "[]":
		return emptyList
	}
	if hasOnlyZeros(text) {
		return onlyZeros
	}
	return hasValues
}

// hasOnlyZeros reports whether a document is what agents make of a struct that nobody has filled in.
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
