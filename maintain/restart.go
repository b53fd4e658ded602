package maintain

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/show"
	"github.com/nomad-go/nomad/internal/wait"
	"github.com/nomad-go/nomad/survey"
)

// stopWait limits how long a server may go on running after its restart function has returned.
const stopWait = 5 * time.Minute

// Restart restarts the servers of a region one after the other, with the leader last, so that the
// region keeps its quorum. A healthy region of three servers takes about two and a half minutes, in
// addition to the restarts themselves.
//
// restart must restart one server, for example through ssh. It is called from the caller's goroutine,
// and only when [survey.WaitUntilSafeToStop] has found it safe to stop a server. It may return before
// the server has stopped, as "ssh host reboot" does. Restart goes on only once it has seen that server
// stop, and the region is safe again, also after the last server. If the server does not stop within
// five minutes, or restart fails, the error names the server, and no other one is restarted.
//
// Restart sees a server stop when two open requests to it break at once, or when gossip gives it up. If
// [survey.WithUncheckedServers] lets it pass over a server, these requests follow the logs of the servers,
// and the Client must list a server or a load balancer of servers.
//
// It waits for as long as the context allows. When that ends, the error wraps the context's error and
// the last reason for waiting. A region of one or two servers is never safe, and nor is one with a dead
// server, so [Remove] that first.
//
// It accepts the options of [survey.WaitUntilSafeToStop]. It requires the ACL capabilities node:read
// and operator:read, and agent:read to follow a log.
func Restart(ctx context.Context, client *nomad.Client, region string, restart func(context.Context, nomad.Member) error, opts ...survey.Option) error {
	settings, err := readSettings("Restart", client, opts)
	switch {
	case err != nil:
		return err
	case region == "" || restart == nil:
		return refuse(nomad.ErrInvalidArgument, "maintain.Restart needs the name of a region, and a function that restarts a server")
	case len(settings.Regions) > 0:
		return refuse(nomad.ErrInvalidArgument, "WithRegions is not an option of maintain.Restart")
	}
	r := &roll{client: client, restart: restart, onWait: settings.OnWait}
	r.opts = slices.Concat(opts, []survey.Option{survey.WithRegions(region)})
	current, err := r.waitUntilSafe(ctx)
	if err != nil {
		return fmt.Errorf("no server was restarted: %w", err)
	}
	// A server that joins during the roll has just been started, and so is left alone.
	pending := map[string]bool{}
	for _, server := range current.Servers {
		pending[server.Member.Name] = true
	}
	for {
		server, ok := nextServer(current, pending)
		if !ok {
			return nil
		}
		delete(pending, server.Member.Name)
		if err := r.restartServer(ctx, current, server); err != nil {
			return err
		}
		if current, err = r.waitUntilSafe(ctx); err != nil {
			return fmt.Errorf("after the restart of %s: %w", show.Line(server.Member.Name), err)
		}
	}
}

// nextServer returns the first pending server that does not lead, or else the leader if that is pending.
func nextServer(region *survey.Region, pending map[string]bool) (next survey.RegionServer, ok bool) {
	for _, server := range region.Servers {
		if !pending[server.Member.Name] {
			continue
		}
		if server.Member.Name != region.Leader {
			return server, true
		}
		next = server
		ok = true
	}
	return next, ok
}

// A roll holds the arguments of Restart. Its options are limited to the region.
type roll struct {
	client  *nomad.Client
	restart func(context.Context, nomad.Member) error
	opts    []survey.Option
	onWait  func(reason error)
}

// waitUntilSafe returns the state of the region once it is safe to stop one of its servers.
func (r *roll) waitUntilSafe(ctx context.Context) (*survey.Region, error) {
	cluster, err := survey.LookUntilSafeToStop(ctx, []*nomad.Client{r.client}, r.opts...)
	if err != nil {
		return nil, err
	}
	return cluster.Regions[0], nil
}

// restartServer calls the restart function, and returns once the server has been seen to stop.
func (r *roll) restartServer(ctx context.Context, region *survey.Region, server survey.RegionServer) error {
	name := show.Line(server.Member.Name)
	newOpener := holdQuery
	// If some servers cannot be reached, an address that seems to be this one's may be a load balancer.
	isSuspect := func(s survey.RegionServer) bool {
		return s.NotChecked != nil || s.Address == server.Address && s.Member.Name != server.Member.Name
	}
	if slices.ContainsFunc(region.Servers, isSuspect) {
		newOpener = followLog
	}
	open, err := newOpener(r.client, server)
	if err != nil {
		return err
	}
	watch, err := watchForStop(ctx, open)
	if err != nil {
		return fmt.Errorf("%s was not restarted, because it cannot be watched: %w", name, err)
	}
	defer watch.close()
	if err := r.restart(ctx, server.Member); err != nil {
		return fmt.Errorf("restarting %s: %w", name, err)
	}

	deadline := time.Now().Add(stopWait)
	waiting := reporter{onWait: r.onWait}
	reason := fmt.Errorf("%s has not been seen to stop", name)
	for !watch.hasSeenStop(ctx, 2*time.Second) && !r.isGivenUp(ctx, server.Member.Name) {
		switch {
		case ctx.Err() != nil:
			return wait.Ended(ctx, reason)
		case time.Now().After(deadline):
			return fmt.Errorf("%w within %v of its restart, so no other server was restarted; check the command", reason, stopWait)
		}
		waiting.report(reason)
	}
	return nil
}

// isGivenUp reports whether a server does not respond, and gossip no longer lists it as alive. That is
// the only sign of a machine that was switched off without closing its connections.
func (r *roll) isGivenUp(ctx context.Context, name string) bool {
	cluster, err := glance(ctx, []*nomad.Client{r.client}, r.opts)
	if err != nil {
		return false
	}
	region, server, err := findServer(cluster, name)
	return err == nil && region.HasLeader == survey.Yes && server.Member.Status != nomad.StatusAlive && server.Responds != survey.Yes
}
