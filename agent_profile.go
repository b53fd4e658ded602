package nomad

import (
	"context"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/nomad-go/nomad/internal/transport"
)

// ProfileType is a type of profile.
type ProfileType string

// The types of profiles.
const (
	ProfileCPU          ProfileType = "profile"      // CPU time
	ProfileTrace        ProfileType = "trace"        // an execution trace, for go tool trace
	ProfileCmdline      ProfileType = "cmdline"      // the agent's command line, as text
	ProfileHeap         ProfileType = "heap"         // memory in use
	ProfileAllocs       ProfileType = "allocs"       // all memory allocated so far
	ProfileGoroutine    ProfileType = "goroutine"    // stacks of all goroutines
	ProfileBlock        ProfileType = "block"        // where goroutines wait for each other
	ProfileMutex        ProfileType = "mutex"        // holders of contended mutexes
	ProfileThreadcreate ProfileType = "threadcreate" // what created threads
)

// ProfileOptions selects the profile that [Agent.Profile] takes.
type ProfileOptions struct {
	Type     ProfileType   // required
	Duration time.Duration // for ProfileCPU and ProfileTrace, in whole seconds; default 1 s
	Debug    int           // 1 or 2 for a snapshot as text; default pprof's format
	GC       bool          // collect garbage before ProfileHeap

	// Target is the agent to profile. By default a server profiles itself, and a client agent profiles a server: use OnNode for the client
	// agent itself.
	Target Target
}

const maxProfile = time.Hour

var profileEndpoint = &endpoint{name: "Profile", method: http.MethodGet, path: "/v1/agent/pprof/", acl: "agent:write, or enable_debug on an agent without ACLs", since: "0.10.4"}

// Profile takes a profile of an agent, such as its CPU time or memory. The caller reads and closes the result.
//
// It returns after the duration of the profile, which is added to the timeout.
//
// The call goes to the agent in use, and fails over only if that agent has not received it. Set a
// [Target] to profile one particular agent.
//
// It requires the ACL capability agent:write. On a cluster without ACLs it requires the setting enable_debug on the target instead.
//
// Endpoint: GET /v1/agent/pprof/<type>
func (a *Agent) Profile(ctx context.Context, opts ProfileOptions) (io.ReadCloser, error) {
	timed := opts.Type == ProfileCPU || opts.Type == ProfileTrace
	switch {
	case opts.Type == "", opts.Type == ".", opts.Type == "..", strings.Contains(string(opts.Type), "/"):
		return nil, invalidArgument("Profile", "Type: %q: want a profile such as %q or %q", opts.Type, ProfileCPU, ProfileHeap)
	case opts.Duration < 0 || opts.Duration%time.Second != 0 || opts.Duration > maxProfile:
		return nil, invalidArgument("Profile", "Duration: %v: want whole seconds, from 0 to %v", opts.Duration, maxProfile)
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
	if err := opts.Target.addTo("Profile", query); err != nil {
		return nil, err
	}
	ep := *profileEndpoint
	ep.path += url.PathEscape(string(opts.Type))
	r := a.client.newRequest(&ep, query)
	r.call.Wait = opts.Duration
	r.call.OwnRegion = opts.Target == Target{} // with a region, a server there would be profiled
	r.call.BeginStream = func(_ context.Context, res *http.Response) error { return transport.CheckResponse(res, false) }
	s := &stream{request: r}
	if err := a.client.open(ctx, s); err != nil {
		return nil, err
	}
	return s, nil
}
