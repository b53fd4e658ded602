package ops

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/acltoken"
	"github.com/nomad-go/nomad/internal/logcheck"
	"github.com/nomad-go/nomad/internal/show"
	"github.com/nomad-go/nomad/internal/wait"
	"github.com/nomad-go/nomad/survey"
)

// directTimeout is how long an agent has to respond at its own address before its requests are sent
// through another agent instead.
const directTimeout = 2 * time.Second

var errNoDirectResponse = errors.New("does not respond at its own address")

// A route describes how requests reach one agent: either directly, or through another agent that
// forwards them.
type route struct {
	name    string
	address string

	// role and region are empty if they are unknown. status is the gossip status of a server, and is
	// empty for any other agent.
	role   nomad.Role
	region string
	status string

	// client sends the requests, and target tells the agent that receives them where to forward them.
	// A direct route usually has a target too, because its address can be a load balancer's.
	client *nomad.Client
	target nomad.Target

	// directErr says why the agent cannot be reached directly.
	directErr error

	// startNote is printed before the agent's log is followed, unless it is empty.
	startNote string

	// lookupHint is set if the operator's name for the agent could not be looked up, so that Nomad has
	// to resolve it. It is added to the error if Nomad does not find the agent.
	lookupHint string

	// self is the agent's description of itself, or nil if it has not sent one.
	self *nomad.Self

	// findServer looks for a server again, and returns the route that it would get now. It is only set
	// for a server that could not be reached directly.
	findServer func(context.Context) (route, bool)

	// warmUp is how long Monitor retries a refused token, or 0 for acltoken.WarmUp. If explainDelay is
	// not nil, it is called before each of these retries.
	warmUp       time.Duration
	explainDelay func()

	// hasRequestedLog is set once the live log of a server has been requested.
	hasRequestedLog bool
}

// tryDirect switches a route to a node to the node's own address if that node responds there, and
// otherwise sets directErr. A route that has only an address accepts any agent, and takes its name.
//
// The request carries the ACL token, so the address must come from the operator or be verified first.
func (r *route) tryDirect(ctx context.Context) {
	client, err := survey.Direct(r.client, r.address, r.role, r.region)
	if err != nil {
		r.directErr = err
		return
	}
	ctx, cancel := context.WithTimeout(ctx, directTimeout)
	defer cancel()
	self, err := client.Agent.Self(ctx)
	switch {
	case errors.As(err, new(*nomad.APIError)):
		// An error response still shows that the agent is reachable. The real request will report
		// the refusal.
		err = nil
	case isTimeout(err):
		err = errNoDirectResponse
	case err != nil:
	case r.name == "":
		r.name = show.Message(agentName(self), 100)
		r.target = directTarget(ctx, client, self)
	case r.target != nomad.OnNode(self.Stats.NodeID()):
		err = fmt.Errorf("%s responds at its address instead; check the address that it advertises", agentName(self))
		self = nil
	}
	r.directErr = err
	if err == nil || r.name == "" {
		r.client = client
		r.self = self
	}
	r.name = cmp.Or(r.name, r.address)
}

// retryDirect switches a forwarded route to a server's own address if the server responds there now.
// Otherwise it only updates directErr.
func (r *route) retryDirect(ctx context.Context) {
	current, ok := r.findServer(ctx)
	if !ok || ctx.Err() != nil {
		// A search that was cut short says nothing about the server.
		return
	}
	r.directErr = current.directErr
	if current.directErr == nil {
		r.address = current.address
		r.client = current.client
		r.target = current.target
		r.self = current.self
		r.findServer = nil
	}
}

func agentName(self *nomad.Self) string { return cmp.Or(self.Member.Name, self.Config.NodeName) }

// namesServer reports whether the target of the route is a server.
func (r *route) namesServer() bool { return strings.HasPrefix(r.target.String(), "server") }

// isForwardedToServer reports whether the route reaches a server through another agent. Nomad cannot
// forward requests for a server's stored log or for its configuration.
func (r *route) isForwardedToServer() bool { return r.namesServer() && r.directErr != nil }

// isForwardedToNode reports whether the route reaches a client agent through the servers.
func (r *route) isForwardedToNode() bool { return r.role == nomad.RoleClient && r.directErr != nil }

// hasOnlyAddress reports whether the route leads to an address that the operator gave, and at which no
// agent responded at first. Its requests still go there, because no other agent can forward them.
func (r *route) hasOnlyAddress() bool { return r.directErr != nil && r.target == (nomad.Target{}) }

// forwardIfBalanced turns a direct route to a server into a forwarded one if another agent responds
// at its address.
func (r *route) forwardIfBalanced(ctx context.Context) {
	if !r.namesServer() || r.directErr != nil {
		return
	}
	if r.directErr = checkNotBalanced(ctx, r.client, r.target); r.directErr != nil {
		r.self = nil
	}
}

// checkHang returns an error if the agent responds neither at its own address nor through the
// forwarding agent. Without this check, each request for a hung agent would wait for the whole
// timeout, and its error would blame the forwarding agent. The time allowed grows with the timeout,
// so that an operator can give a slow agent longer.
func (r *route) checkHang(ctx context.Context, timeout time.Duration) error {
	if r.directErr == nil || r.target == (nomad.Target{}) {
		return nil
	}
	if r.isForwardedToNode() && r.address == "" {
		// Only the lookup of the node's address has failed, which is no sign that the node hangs.
		return nil
	}
	limit := max(directTimeout, timeout/15)
	probeCtx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	// The probe asks for the profile threadcreate, because it is the smallest one.
	profile, err := r.client.Agent.Profile(probeCtx, nomad.ProfileOptions{Type: "threadcreate", Target: r.target})
	if err == nil {
		profile.Close()
	}
	if !isTimeout(err) || ctx.Err() != nil {
		return nil
	}
	return fmt.Errorf("does not respond at %s, nor within %v through %s; if it is only slow, raise -timeout",
		r.address, limit, r.client.Address())
}

// toAgentClock converts a time on the local clock to the same moment on the agent's clock, which it
// reads from the Date header of a response. If that fails, it returns the time unchanged, together
// with the error.
func (r *route) toAgentClock(ctx context.Context, local time.Time) (time.Time, error) {
	if local.IsZero() {
		return local, nil
	}
	path := "/v1/regions"
	if r.self != nil && r.self.Member.Status == nomad.StatusNone {
		// A client agent needs a server for the regions, and holds that request while it has none.
		path = "/v1/agent/self"
	}
	response, err := r.client.Do(ctx, &nomad.Request{Path: path}, nil)
	if err != nil {
		return local, err
	}
	agentNow, err := http.ParseTime(response.Header.Get("Date"))
	if err != nil {
		return local, err
	}
	return local.Add(time.Until(agentNow)), nil
}

// Monitor implements watch.StoredLogAgent. It is called for every reconnection, so this is where a
// forwarded route becomes a direct one when the server has come back.
func (r *route) Monitor(ctx context.Context, opts nomad.MonitorOptions) (*nomad.LogStream, error) {
	if r.findServer != nil {
		r.retryDirect(ctx)
	}
	opts.Target = r.target
	log, err := retryRefused(ctx, cmp.Or(r.warmUp, acltoken.WarmUp), r.explainDelay, func() (*nomad.LogStream, error) {
		return r.openCheckedLog(ctx, opts)
	})
	if errors.Is(err, nomad.ErrServerOnly) && r.directErr != nil && r.target != nomad.OnServer("leader") {
		// A client agent cannot forward a request for a server's log. Report why the server could
		// not be reached directly, because that is what the operator can fix. The route to whichever
		// server leads has not tried that, so it keeps the error.
		err = r.directErr
	}
	return log, err
}

// openCheckedLog is like openLiveLog, but refuses a server's log if a client agent responds at the
// address that it comes from. A load balancer can have sent the library's check to a server, and the
// request for the log to that client agent, which sends its own log whatever the target is.
func (r *route) openCheckedLog(ctx context.Context, opts nomad.MonitorOptions) (*nomad.LogStream, error) {
	if !r.namesServer() {
		return r.openLiveLog(ctx, opts)
	}
	client := r.client
	address := client.CurrentAddress()
	var checking sync.WaitGroup
	defer checking.Wait()
	checkCtx, cancel := context.WithCancel(ctx)
	defer cancel()
	check := sync.OnceValue(func() error { return checkOnlyServers(checkCtx, client, address) })
	if !r.hasRequestedLog {
		// The first check runs beside the request, so that it does not delay the command. Later ones
		// wait until the log is open, or an outage would cause a burst of probes every second.
		r.hasRequestedLog = true
		checking.Go(func() { _ = check() }) // The call below returns the result.
	}
	log, err := r.openLiveLog(ctx, opts)
	if err != nil {
		return nil, err
	}
	if log.Address() == address {
		err = check()
	} else {
		err = checkOnlyServers(ctx, client, log.Address())
	}
	if err != nil {
		log.Close()
		return nil, err
	}
	return log, nil
}

// openLiveLog checks the agent, and opens its live log.
func (r *route) openLiveLog(ctx context.Context, opts nomad.MonitorOptions) (*nomad.LogStream, error) {
	ctx = r.limitSelfCheck(ctx)
	log, err := r.client.Agent.Monitor(ctx, opts)
	isTurnedAway := errors.Is(err, nomad.ErrUnavailable) && errors.As(err, new(*nomad.APIError))
	if isTurnedAway && logcheck.IsSkipped(ctx) {
		// A proxy with a rate limit can refuse every request that directly follows the one for Self.
		wait.Sleep(ctx, time.Second)
		return r.client.Agent.Monitor(ctx, opts)
	}
	return log, err
}

// limitSelfCheck returns the context for opening the live log. The library opens the log of a named
// server only after Self has shown that the agent is a server, so a Self that hangs would keep the log
// closed. A direct route therefore makes that check itself, and waits for at most directTimeout. It
// leaves a client agent and any other failure to the library, which has the errors for them.
func (r *route) limitSelfCheck(ctx context.Context) context.Context {
	if !r.namesServer() || r.directErr != nil {
		return ctx
	}
	selfCtx, cancel := context.WithTimeout(ctx, directTimeout)
	defer cancel()
	self, err := r.client.Agent.Self(selfCtx)
	if isTimeout(err) || err == nil && self.Member.Status != nomad.StatusNone {
		return logcheck.Skip(ctx)
	}
	return ctx
}

// MonitorExport implements watch.StoredLogAgent.
func (r *route) MonitorExport(ctx context.Context, opts nomad.MonitorExportOptions) (*nomad.LogStream, error) {
	// A server can come up just after Monitor has looked for it. Its live log is then forwarded, but
	// its stored log can be read directly.
	if r.findServer != nil {
		r.retryDirect(ctx)
	}
	if r.isForwardedToServer() {
		return nil, errors.New(explainBriefly(r.directErr))
	}
	opts.Target = r.target
	if r.namesServer() {
		// This is checked each time, because a load balancer moves on when its server restarts.
		if err := checkNotBalanced(ctx, r.client, r.target); err != nil {
			return nil, err
		}
		// Another server would answer a request with a target by sending the live log, which never ends.
		opts.Target = nomad.Target{}
	}
	return r.client.Agent.MonitorExport(ctx, opts)
}
