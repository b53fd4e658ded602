package nomad

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/nomad-go/nomad/internal/transport"
)

// A ProfileType selects what a profile measures.
type ProfileType string

// These are the types of profile that an agent can take. ProfileBlock and ProfileMutex have no
// samples, because Nomad does not record them.
const (
	ProfileCPU          ProfileType = "profile"      // where the agent spends CPU time
	ProfileTrace        ProfileType = "trace"        // an execution trace, for go tool trace
	ProfileCmdline      ProfileType = "cmdline"      // the agent's command line, as text
	ProfileHeap         ProfileType = "heap"         // the memory that is in use
	ProfileAllocs       ProfileType = "allocs"       // all memory allocated so far
	ProfileGoroutine    ProfileType = "goroutine"    // the stacks of all goroutines
	ProfileBlock        ProfileType = "block"        // the stacks that blocked on synchronization
	ProfileMutex        ProfileType = "mutex"        // the holders of contended mutexes
	ProfileThreadcreate ProfileType = "threadcreate" // the stacks that created operating system threads
)

// ProfileOptions selects the profile that [Agent.Profile] takes.
type ProfileOptions struct {
	// Type is the profile to take. It is required.
	Type ProfileType

	// Duration is how long ProfileCPU and ProfileTrace record, in whole seconds. The default is
	// 1 s.
	Duration time.Duration

	// Debug can be 1 or 2 to get a snapshot, such as ProfileGoroutine, as text. The default is
	// pprof's binary format.
	Debug int

	// GC runs a garbage collection before ProfileHeap is taken.
	GC bool

	// Target is the agent to profile. The default is the agent that receives the request.
	Target Target
}

const maxProfileDuration = time.Hour

var profileEndpoint = &endpoint{name: "Profile", method: http.MethodGet, path: "/v1/agent/pprof/", acl: "agent:write, or enable_debug on an agent without ACLs", since: "0.10.4"}

// Profile takes a profile of an agent, such as its CPU time or memory. The caller must close the
// result.
//
// It returns once the profile has been recorded. The profile's duration is added to the timeout,
// which also covers reading the result.
//
// The call goes to the agent in use, and fails over only if that agent has not received it. Set a
// [Target] to profile one particular agent. Without one, the call begins with [Agent.Self], because a
// client agent must name its own node. If Self is blocked at a client agent, so is this call.
//
// It requires the ACL capability agent:write. On a cluster without ACLs it requires the setting
// enable_debug on the target instead.
//
// Endpoint: GET /v1/agent/pprof/<type>
func (a *Agent) Profile(ctx context.Context, opts ProfileOptions) (io.ReadCloser, error) {
	timed := opts.Type == ProfileCPU || opts.Type == ProfileTrace
	switch {
	case opts.Type == "", opts.Type == ".", opts.Type == "..", strings.Contains(string(opts.Type), "/"):
		return nil, invalidArgument("Profile", "Type: %q: want a profile such as %q or %q", opts.Type, ProfileCPU, ProfileHeap)
	case opts.Duration < 0 || opts.Duration%time.Second != 0 || opts.Duration > maxProfileDuration:
		return nil, invalidArgument("Profile", "Duration: %v: want whole seconds, from 0 to %v", opts.Duration, maxProfileDuration)
	case opts.Duration > 0 && !timed:
		return nil, invalidArgument("Profile", "Duration: %v: the profile %s is a snapshot", opts.Duration, opts.Type)
	case opts.Debug < 0 || opts.Debug > 2:
		return nil, invalidArgument("Profile", "Debug: %d: want 0, 1 or 2", opts.Debug)
	}
	query := url.Values{}
	if timed {
		opts.Duration = max(opts.Duration, time.Second)
		query.Set("seconds", strconv.Itoa(int(opts.Duration/time.Second)))
	}
	if opts.Debug > 0 {
		query.Set("debug", strconv.Itoa(opts.Debug))
	}
	if opts.GC {
		query.Set("gc", "1")
	}
	target := opts.Target
	if target == (Target{}) {
		var err error
		if target, err = a.client.ownProfileTarget(ctx); err != nil {
			return nil, err
		}
	}
	if err := target.addTo("Profile", query); err != nil {
		return nil, err
	}
	ep := *profileEndpoint
	ep.path += url.PathEscape(string(opts.Type))
	r := a.client.newRequest(&ep, query)
	r.call.Wait = opts.Duration
	// Without a target, do not send the Client's region. Nomad would otherwise profile a server in
	// that region instead of this agent.
	r.call.OwnRegion = opts.Target == Target{}
	r.call.BeginStream = func(_ context.Context, res *http.Response) error { return transport.CheckResponse(res, false) }
	s := &stream{request: r}
	if err := a.client.open(ctx, s); err != nil {
		return nil, err
	}
	return s, nil
}

// ownProfileTarget returns the target with which the agent in use profiles itself. A server needs
// none, but a client agent would pass a request without a target on to a server.
func (c *Client) ownProfileTarget(ctx context.Context) (Target, error) {
	r := c.newRequest(selfEndpoint, nil)
	self, err := c.get[Self](ctx, r)
	switch {
	case err == nil && self.Member.Status == StatusNone:
		return OnNode(self.Stats.NodeID()), nil
	case err == nil:
		return Target{}, nil
	}
	// A proxy may allow only profiles, and a server that hangs in Self may still send one.
	role := Role(r.call.RoleOfAgent(ctx))
	if role == RoleClient || role == "" && errors.Is(err, ErrUnavailable) {
		return Target{}, err
	}
	return Target{}, nil
}
