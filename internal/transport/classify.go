package transport

import (
	"cmp"
	"errors"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"time"
)

var (
	// forwardedStatus is the message of a server that forwarded the request. It has the status of the other agent.
	forwardedStatus = regexp.MustCompile(`^(?:rpc error: )*RPC Error:: (\d{3}),(.*)`)

	// The messages of agents, in lower case. They have several statuses, and differ between versions.
	invalidToken  = regexp.MustCompile(`acl token (not found|expired|lookup failed)|invalid workload identity|failed to (resolve acl|parse signed|verify) token`)
	unknownTarget = regexp.MustCompile(`^(rpc error: )*unknown (nomad server |node "|node$)`)

	// lostConnection has what an agent says when its connection to another agent is lost. The cause is at the end: what stands before
	// it, such as "rpc error: failed to", also begins the messages of requests that always fail.
	lostConnection = regexp.MustCompile(`failed to (get conn|start stream): |rpc error: (.*: )?(unexpected )?eof$|` +
		`: (connection (refused|reset|reset by peer|write timeout)|broken pipe|i/o timeout|i/o deadline reached|keepalive timeout|no route to host|` +
		`connection timed out|operation timed out|network is (unreachable|down)|host is down|software caused connection abort|` +
		`use of closed network connection|(wsasend|wsarecv|connectex): [^:]*|` + // Windows translates what follows these names.
		`session shutdown|stream closed|stream reset|streams exhausted|remote end is not accepting connections)$`)

	// noLeaderYet has what servers say while the leader is replaced.
	noLeaderYet = regexp.MustCompile(`not ready to serve consistent reads|not the leader|leadership (lost|transfer)|raft is already shutdown|timed out enqueuing operation|^no servers$`)

	// requiresTLS has what servers respond to a request without TLS: Go, nginx and Apache.
	requiresTLS = regexp.MustCompile(`http request to an https server|http request was sent to https port|speaking plain http to an ssl`)
)

// These notes say what a message does not. They are added to the body that other clients get, so that nomad.Classify finds the same meaning.
const (
	regionIsDown       = "all servers of the region are down"
	regionIsMissing    = "the servers know no region with this name"
	serverHasFailed    = "the server exists, but has failed"
	serverMayBeDown    = "the server does not exist, or it has failed"
	messageIsCut       = "the rest of this response was lost"
	identityHasExpired = "the workload identity has expired"
	tokenMayBeInvalid  = "the region has no leader, or the ACL token is malformed or has expired"
	jobIsInvalid       = "the job is invalid, and nothing was written"
	outcomeUnknown     = "it is unknown whether the agent has acted on the request"
)

// cutNote splits the body that another client has got into Nomad's message and the note, if any.
func cutNote(body string) (message, note string) {
	for _, note := range []string{
		regionIsDown, regionIsMissing, serverHasFailed, serverMayBeDown,
		messageIsCut, identityHasExpired, tokenMayBeInvalid, jobIsInvalid,
	} {
		if message, ok := strings.CutSuffix(body, ": "+note); ok {
			return message, note
		}
	}
	return body, ""
}

// taskAPIFailure is what the task API says whenever it cannot check a token with the leader, in lower case.
const taskAPIFailure = "server error authenticating request"

// maxErrorBody is how many bytes of a response that reports a failure say what it means.
const maxErrorBody = 64 << 10

// hasMark reports whether a response has Nomad's mark: agents add Accept-Encoding to Vary in all responses of their API. Proxies can join and rewrite the values.
func hasMark(header http.Header) bool {
	for _, list := range header["Vary"] {
		for name := range strings.SplitSeq(list, ",") {
			if strings.EqualFold(strings.TrimSpace(name), "Accept-Encoding") {
				return !strings.HasPrefix(header.Get("Content-Type"), "text/html")
			}
		}
	}
	return false
}

// classify makes an error of a response that reports a failure. It considers who has sent the response, and the token of the request.
func (r *request) classify(res *http.Response, text string) *StatusError {
	start := text[:min(len(text), maxErrorBody)]
	endpoint := r.Endpoint
	endpoint.Role = cmp.Or(endpoint.Role, r.route.role)
	kinds, hint := endpoint.Classify(res.StatusCode, start)
	if strings.HasPrefix(strings.TrimSpace(start), "{") { // It may be a variable with its secrets.
		doc, _ := documentOf(start)
		start = doc.message()
	}
	statusErr := r.statusError(res.StatusCode, start, kinds...)
	statusErr.Body = &text
	statusErr.Hint = hint
	statusErr.retryAfter = retryAfter(res.Header)
	statusErr.hasMark = hasMark(res.Header)

	switch {
	case res.StatusCode == http.StatusNotFound && r.isFromProxy(res.Header) && !r.isUnmarkedRefusal(statusErr.Message):
		statusErr.Kinds = []error{ErrUnavailable}
		statusErr.Hint = "this response is not from Nomad: a proxy has no route to it"
		statusErr.isFromProxy = true
	case res.StatusCode == http.StatusInternalServerError && r.route.hasJob && !r.isMultiregion && isInvalidJob(start):
		statusErr.addNote(jobIsInvalid)
	case strings.EqualFold(statusErr.Message, taskAPIFailure):
		expires, isIdentity := expiry(cmp.Or(r.renewedToken, r.callerToken, r.token))
		if !isIdentity {
			statusErr.addNote(tokenMayBeInvalid)
		} else if !expires.IsZero() && time.Now().After(expires) {
			statusErr.addNote(identityHasExpired)
		}
	}
	return statusErr
}

// isFromProxy reports whether a response lacks Nomad's mark, although the responses of its agent are known to have it. The task API's socket sends no mark.
func (r *request) isFromProxy(header http.Header) bool {
	if r.agent == nil || r.acceptsNotFound || r.config.Socket != "" {
		return false
	}
	isFromNomad := hasMark(header) || header.Get(indexHeader) != ""
	return !isFromNomad && (r.agent.hasMark.Load() || r.config.WaitForReady || r.wasNomadConfirmed)
}

// isUnmarkedRefusal reports whether the 404 for a write is taken for Nomad's, although it lacks the mark.
// That is so if the successes of its agent lack the mark too, and the message is not a proxy's. A
// write cannot be sent again to find out.
func (r *request) isUnmarkedRefusal(message string) bool {
	neverMarks := r.agent.hasSucceeded.Load() && !r.agent.hasMark.Load()
	return r.repeat != always && neverMarks && message != noRoute && !strings.HasPrefix(message, "<")
}

// isProxyNotFound reports whether an error is a proxy's own 404.
func isProxyNotFound(err error) bool {
	response, ok := errors.AsType[*StatusError](err)
	return ok && response.isFromProxy
}

// isTaskAPIFailure reports whether the task API could not check a token with the leader.
func isTaskAPIFailure(err error) bool {
	response, ok := errors.AsType[*StatusError](err)
	return ok && strings.EqualFold(response.Message, taskAPIFailure)
}

// addNote gives a response the meaning that it has together with a note.
func (e *StatusError) addNote(note string) {
	e.Kinds, _ = new(Endpoint).Classify(e.StatusCode, e.Message+": "+note)
	e.Hint = note
	e.note = note
}

// Classify says what a response that reports a failure means, and explains it where the agent's message does not. The
// rules come from recorded responses.
func (ep *Endpoint) Classify(status int, text string) (kinds []error, hint string) {
	if match := forwardedStatus.FindStringSubmatch(text); match != nil {
		status, _ = strconv.Atoi(match[1])
		text = match[2]
	}
	text = strings.TrimSpace(text)
	isDenied := status == http.StatusForbidden || strings.HasSuffix(text, "Permission denied") // the error of a file has a small p
	text = strings.ToLower(text)
	has := func(part string) bool { return strings.Contains(text, part) }
	means := func(hint string, kinds ...error) ([]error, string) { return kinds, hint }
	proxy := ""
	if strings.HasPrefix(text, "<") {
		proxy = "this may be the page of a proxy in front of the agent, or of another server"
	}
	switch {
	case status == http.StatusTemporaryRedirect, status == http.StatusPermanentRedirect: // http.Client has not followed it
		return means("the body of the request can be sent only once", ErrRedirect)
	case status < 400:
		return nil, ""
	case status == http.StatusConflict, conflict.MatchString(text): // The text of a 409 can be a variable.
		return means("", ErrConflict)
	case strings.HasSuffix(text, jobIsInvalid) && missingParent.MatchString(text):
		return means("", ErrInvalidArgument, ErrNotFound)
	case strings.HasSuffix(text, messageIsCut):
		return means("", ErrInvalidResponse, ErrUnavailable)
	case strings.HasSuffix(text, jobIsInvalid), status == http.StatusInternalServerError && invalidWrite.MatchString(text):
		return means("", ErrInvalidArgument)
	case strings.HasSuffix(text, regionIsMissing), status == http.StatusInternalServerError && missingObject.MatchString(text):
		return means("", ErrNotFound)
	case strings.HasSuffix(text, regionIsDown), strings.HasSuffix(text, serverHasFailed), strings.HasSuffix(text, serverMayBeDown):
		return means("", ErrUnavailable)
	case strings.HasSuffix(text, identityHasExpired):
		return means("", ErrPermissionDenied)
	case strings.HasSuffix(text, strings.ToLower(tokenMayBeInvalid)):
		return means("", ErrUnavailable, ErrPermissionDenied)
	case has(taskAPIFailure):
		return means("the agent cannot check the workload identity: the region has no leader, or the allocation has ended", ErrUnavailable)
	case has("invalid method") && ep.Role == "client":
		return means("this agent is not a client", ErrClientOnly)
	case has("invalid method") && ep.Role == "server", has("server only endpoint"):
		return means("this agent is not a server", ErrServerOnly)
	case status == http.StatusBadRequest && requiresTLS.MatchString(text):
		return means("this agent requires an https:// address", http.ErrSchemeMismatch)
	case has("no cluster leader"), status == http.StatusInternalServerError && strings.HasSuffix(text, "no leader"):
		return means("", ErrNoLeader, ErrUnavailable)
	case status == http.StatusInternalServerError && (lostConnection.MatchString(text) || noLeaderYet.MatchString(text)):
		return means("", ErrUnavailable)
	case status == http.StatusNotFound && ep.Path == selfTokenPath && invalidToken.MatchString(text): // before Nomad 1.10.1
		return means("the ACL token is unknown", ErrInvalidToken, ErrPermissionDenied, ErrNotFound)
	case status != http.StatusNotFound && invalidToken.MatchString(text):
		return means("the ACL token is malformed, expired or unknown", ErrInvalidToken, ErrPermissionDenied)
	case status == http.StatusUnauthorized && text == "unauthorized":
		return means("the task API requires a token, such as the workload identity in NOMAD_TOKEN", ErrPermissionDenied)
	case status == http.StatusUnauthorized:
		return means("a proxy in front of the agent requires a user and password: see WithBasicAuth", ErrPermissionDenied)
	case status == http.StatusProxyAuthRequired:
		return means("the proxy on the way to the agent requires another user or password", ErrPermissionDenied)
	case isDenied && proxy == "" && ep.ACL != "":
		return means("it requires a valid ACL token with "+ep.ACL, ErrPermissionDenied)
	case isDenied:
		return means(proxy, ErrPermissionDenied)
	case status == http.StatusTooManyRequests:
		return means(proxy, ErrTooManyRequests, ErrUnavailable)
	case status == http.StatusRequestTimeout, status >= http.StatusBadGateway:
		return means(proxy, ErrUnavailable)
	case has("no path to region"):
		return means("a region that the request needs does not exist, or all its servers are down", ErrUnavailable)
	case has("no path to node"): // while it restarts, or when it is down
		return means("the servers have no connection to the node", ErrUnavailable)
	case strings.HasSuffix(strings.TrimSuffix(text, " endpoint"), "enterprise only"):
		return means("", ErrUnsupported)
	case status == http.StatusNotFound && text == "" && ep.Since != "":
		return means(ep.Name+" requires Nomad "+ep.Since+" or later", ErrUnsupported)
	case status == http.StatusNotFound && text == "":
		return means("this agent does not have the endpoint", ErrUnsupported)
	case status == http.StatusNotFound, unknownTarget.MatchString(text):
		return means(proxy, ErrNotFound)
	case has("index error: "): // of the server's database
		return means("an ID in the request is malformed: want the full one", ErrInvalidArgument)
	case status == http.StatusBadRequest, status == http.StatusUnprocessableEntity, has("illegal base64"):
		return means(proxy, ErrInvalidArgument)
	}
	return nil, proxy
}
