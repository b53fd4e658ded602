package nomadtest

import (
	"context"
	"net/http"
	"regexp"
	"strings"
	"time"
)

// checkRequest returns an error response if the endpoint does not exist, or if it rejects the
// request because of the method, the agent's role or the token.
func (a *machine) checkRequest(target endpoint, r *http.Request) error {
	get := r.Method == http.MethodGet
	write := isWrite(r)
	switch {
	case target.serve == nil && target.stream == nil:
		return errNoEndpoint
	case target.role == schedulerRole && !a.server:
		return errorf(400, "Server only endpoint")
	case target.methods == readsOnly && (write || r.Method == http.MethodDelete):
		return notImitated(r)
	case target.methods != anyMethod && !(get && target.methods != writes) && !(write && target.methods >= writes):
		return invalidMethod(405)
	case target.role == serverRole && !a.server, target.role == clientRole && !a.client:
		return invalidMethod(501)
	case target.need == noPermission:
		return nil
	case target.methods != anyMethod && write:
		return a.authorize(r, target.how, agentWrite)
	}
	return a.authorize(r, target.how, target.need)
}

// authenticate checks the token of a request to the task API on the unix socket. It reports whether
// the request may continue, and otherwise writes an error response.
//
// The task API requires a token even if ACLs are disabled. The agent asks a server to check the
// token, and gives the same response whenever that call fails, for example during an election.
func (a *machine) authenticate(w http.ResponseWriter, r *http.Request) bool {
	if _, err := a.parse(r); err != nil {
		writeResponseError(w, err)
		return false
	}
	if tokenOf(r) == "" {
		writeResponseError(w, errorf(401, "Unauthorized"))
		return false
	}
	status, err := a.awaitRegistered((*machine).whoAmI, r)
	switch {
	case err == nil && status == allowed:
		return true
	case err == nil && status == unknown:
		writeResponseError(w, errorf(403, "Forbidden"))
	default:
		writeResponseError(w, errorf(500, "Server error authenticating request\n"))
	}
	return false
}

// whoAmI returns the tokenStatus of the request's token. The token is checked by the leader of the
// request's region, or by any server of that region for a stale query.
func (a *machine) whoAmI(r *http.Request) (any, error) {
	return a.readState(r, noPermission, func(server *machine, _ query) (any, error) {
		return a.tokenChecker(server).checkToken(r, anyToken), nil
	})
}

// mux finds the endpoint for a path, and redirects paths that are not in canonical form. Real
// agents use an http.ServeMux too.
var mux = http.NewServeMux()

func init() {
	for path, e := range endpoints {
		mux.Handle(path, e)
	}
}

// route returns the endpoint that handles r. If the path is not in canonical form, the returned
// endpoint redirects the request.
func (a *machine) route(r *http.Request) endpoint {
	handler, pattern := mux.Handler(r)
	found, isClean := handler.(endpoint)
	switch {
	case !a.has(endpoints[pattern]):
		return endpoint{}
	case pattern == "/" && r.URL.Path != "/":
		return endpoint{serve: (*machine).serveOther, methods: anyMethod}
	case !isClean:
		redirect := func(_ *machine, w http.ResponseWriter, r *http.Request) error {
			handler.ServeHTTP(w, r)
			return nil
		}
		return endpoint{stream: redirect, methods: anyMethod}
	}
	return found
}

// serveOther handles the paths that match no endpoint. It responds with 404 if the path cannot
// exist in Nomad either, and otherwise with an error which says that the path is not simulated.
func (a *machine) serveOther(r *http.Request) (any, error) {
	if !strings.HasPrefix(r.URL.Path, "/v1/") || fullySimulated.MatchString(r.URL.Path) {
		return nil, errNoEndpoint
	}
	return nil, notImitated(r)
}

// fullySimulated matches the parts of the API in which every endpoint of Nomad is simulated.
var fullySimulated = regexp.MustCompile(`^/v1/(agent|status|regions|nodes|node)(/|$)`)

// logRequest logs a finished request, but only if someone is streaming the agent's log.
func (a *machine) logRequest(r *http.Request, began time.Time) {
	mu.Lock()
	defer mu.Unlock()
	if len(a.listeners) > 0 {
		a.emit("debug", "http", "request complete", "method", r.Method, "path", r.URL.RequestURI(), "duration", time.Since(began))
	}
}

// serveEndpoint routes a request to its endpoint and writes the response. The caller has already
// applied any injected faults.
func (a *machine) serveEndpoint(w http.ResponseWriter, r *http.Request) {
	target := a.route(r)
	var result any
	err := a.checkRequest(target, r)
	switch {
	case err != nil:
	case target.stream != nil:
		for err = target.stream(a, w, r); err == errNotRegistered; err = target.stream(a, w, r) {
			pause(r, pollInterval)
		}
		_, end := a.beginRequest(r)
		end()
	case target.serve != nil:
		result, err = a.awaitRegistered(target.serve, r)
	}
	if m, ok := result.(withMeta); ok {
		m.writeHeaders(w.Header())
		result = m.body
		if m.status != 0 {
			err = errorf(m.status, "%s", m.message)
		}
	}
	switch {
	case err == errNoEndpoint:
		w.WriteHeader(http.StatusNotFound)
	case err == errEmptyStream:
		w.Header().Set("Content-Type", "application/json")
	case err != nil:
		a.writeError(w, err)
	case result != nil:
		writeJSON(w, r, result)
	}
}

// awaitRegistered is like await, but if the request needs a server, it also blocks until a client
// agent has registered with one.
func (a *machine) awaitRegistered(serve handler, r *http.Request) (any, error) {
	for {
		result, err := a.await(serve, r)
		if err != errNotRegistered {
			return result, err
		}
		pause(r, pollInterval)
	}
}

// await calls serve, and blocks in the cases in which a real agent would.
//
// A blocking query waits until the state is newer than its index, or until its wait time is over.
// With RealDelays, a request that needs a leader first waits up to leaderWait for one.
func (a *machine) await(serve handler, r *http.Request) (any, error) {
	result, err := a.callLocked(serve, r)
	if err != nil && a.realDelays && strings.HasSuffix(err.Error(), noLeader) {
		for until := time.Now().Add(leaderWait); err != nil && strings.HasSuffix(err.Error(), noLeader) && time.Now().Before(until); {
			pause(r, leaderWait/100)
			result, err = a.callLocked(serve, r)
		}
	}
	q, invalid := a.parse(r)
	if m, ok := result.(withMeta); !ok || invalid != nil || err != nil || q.index == 0 || uint64(m.index) > q.index {
		return result, err
	}
	if q.wait <= 0 || q.wait > maxWait {
		q.wait = maxWait
	}
	// Real agents add up to a sixteenth of the wait time as jitter. Always add the maximum, because
	// programs have to allow for it.
	until := time.Now().Add(q.wait + q.wait/16)
	for time.Now().Before(until) {
		pause(r, min(time.Until(until), pollInterval))
		result, err = a.callLocked(serve, r)
		if m, ok := result.(withMeta); !ok || err != nil || uint64(m.index) > q.index {
			break
		}
	}
	return result, err
}

// These constants control blocking queries.
const (
	maxWait      = 5 * time.Minute // the default and maximum wait time
	pollInterval = 50 * time.Millisecond
)

// beginRequest counts r as in progress. It returns a copy of r whose context is canceled when the
// agent stops, and a function to call when the request is done. If the agent is already stopped,
// beginRequest aborts the request.
func (a *machine) beginRequest(r *http.Request) (*http.Request, func()) {
	mu.Lock()
	defer mu.Unlock()
	if !a.running {
		panic(http.ErrAbortHandler)
	}
	a.handling.Add(1)
	ctx, cancel := context.WithCancel(r.Context())
	forget := context.AfterFunc(a.runContext, cancel)
	return r.WithContext(ctx), func() {
		forget()
		cancel()
		a.handling.Done()
	}
}
