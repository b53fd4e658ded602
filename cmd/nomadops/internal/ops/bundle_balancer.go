package ops

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"sync"
	"time"

	"github.com/nomad-go/nomad"
)

// This file keeps another server's files out of a server's folder. Nomad cannot forward the requests
// for some files, and most of their responses do not say who sent them. No number of probes can rule
// out a load balancer either, because it may send all of them to one server. But a server logs each
// request that it has handled, and Nomad does forward a live log by name. So each such request gets
// a unique mark, and its response is kept only if that mark appears in the server's log.

// markPrefix begins each mark. A mark is sent as the namespace, which these endpoints ignore.
const markPrefix = "nomadops-"

// minLogPatience is the least time for which a server's log is awaited. On a slow link, that log has
// to compete with the bundle's downloads.
const minLogPatience = 6 * time.Second

// loggedRequest matches the path and the mark of a request in a server's log.
var loggedRequest = regexp.MustCompile(`(/v1/[\w/]+)\?\S*\bnamespace=(` + markPrefix + `\w+)`)

// A markedRequest identifies one request. The path is needed too, because the probes that precede a
// request have the same mark.
type markedRequest struct{ path, mark string }

// A requestLog reads a server's live log to find out which marked requests that server has handled.
// It opens the log only when the first request is marked.
type requestLog struct {
	// gossipHost is the server's IP address in the gossip pool.
	gossipHost string

	// isOnlyServer is set if there is no other server that could respond.
	isOnlyServer bool

	// patience is how long a request may take to appear in the log.
	patience time.Duration

	// opening is a lock for openErr and log. It is held during a request, so it is a channel: simulated
	// time stands still while a goroutine waits for a mutex.
	opening chan struct{}
	openErr error
	log     *nomad.LogStream
	reading sync.WaitGroup

	// handled has a channel for each marked request, which is closed when the log shows that request.
	mu      sync.Mutex
	handled map[markedRequest]chan struct{}
}

// newRequestLog returns the requestLog for the agent with the given name.
func (b *bundler) newRequestLog(name string) *requestLog {
	l := &requestLog{
		isOnlyServer: len(b.cluster.Report.Members) == 1,
		patience:     max(minLogPatience, b.opts.timeout/3),
		opening:      make(chan struct{}, 1),
		handled:      map[markedRequest]chan struct{}{},
	}
	for _, server := range allServers(b.cluster) {
		if server.Member.Name == name {
			l.gossipHost = server.Member.Addr.String()
		}
	}
	return l
}

// isNeeded reports whether a route reaches the server directly, but at an address that can be a load
// balancer's. That is any address but the one that the server advertises on its gossip IP address.
func (l *requestLog) isNeeded(r *route) bool {
	if l.isOnlyServer || !r.namesServer() || r.directErr != nil {
		return false
	}
	address, err := url.Parse(r.client.Address())
	if err != nil || address.Hostname() != l.gossipHost {
		return true
	}
	return r.self != nil && address.Host != r.self.Config.AdvertiseAddrs.HTTP
}

// open starts to read the log, unless that has been tried before.
func (l *requestLog) open(ctx context.Context, r route) error {
	l.opening <- struct{}{}
	defer func() { <-l.opening }()
	if l.log != nil || l.openErr != nil {
		return l.openErr
	}
	// The log must outlive this call, so only its beginning has a time limit.
	ctx, cancel := context.WithCancel(ctx)
	late := time.AfterFunc(l.patience, cancel)
	l.log, l.openErr = r.Monitor(ctx, nomad.MonitorOptions{Level: nomad.LevelDebug})
	if !late.Stop() && l.openErr != nil {
		l.openErr = fmt.Errorf("its live log, which shows who responds at %s, has not begun; if a proxy buffers it, turn that off "+
			"(proxy_buffering in nginx), or give the servers' own addresses; on a slow link, raise -timeout", r.client.Address())
	}
	if l.openErr == nil {
		l.reading.Go(l.read)
	}
	return l.openErr
}

// mark returns a copy of a direct route for one request to the given path, and a channel for confirm.
func (l *requestLog) mark(ctx context.Context, r route, path string) (route, <-chan struct{}, error) {
	if err := l.open(ctx, r); err != nil {
		return r, nil, err
	}
	request := markedRequest{path, markPrefix + rand.Text()}
	// A retry would have the same mark, but could go to another server.
	client, err := r.client.With(nomad.WithNamespace(request.mark), nomad.WithRetries(0))
	if err != nil {
		return r, nil, err
	}
	r.client = client
	handled := make(chan struct{})
	l.mu.Lock()
	defer l.mu.Unlock()
	l.handled[request] = handled
	return r, handled, nil
}

func (l *requestLog) read() {
	for line := range l.log.Lines() {
		match := loggedRequest.FindStringSubmatch(line)
		if match == nil {
			continue
		}
		request := markedRequest{match[1], match[2]}
		l.mu.Lock()
		if handled, ok := l.handled[request]; ok {
			close(handled)
			delete(l.handled, request)
		}
		l.mu.Unlock()
	}
}

// close closes the log if it was opened. No request may be in progress.
func (l *requestLog) close() {
	if l.log != nil {
		l.log.Close()
		l.reading.Wait()
	}
}

// confirm discards the content of a part unless the server has handled all of the given requests. It
// returns the part's error, which is fetchErr if the content is kept.
func (l *requestLog) confirm(ctx context.Context, r *route, p *part, fetchErr error, requests ...<-chan struct{}) error {
	// ErrServerOnly would make the file count as skipped, which is as wrong as another agent's content.
	if fetchErr != nil && p.content.Len() == 0 && !errors.Is(fetchErr, nomad.ErrServerOnly) {
		return fetchErr
	}
	ctx, cancel := context.WithTimeout(ctx, l.patience)
	defer cancel()
	for _, handled := range requests {
		select {
		case <-handled:
		case <-ctx.Done():
			p.discard()
			return fmt.Errorf("its log does not show a request that was sent to %s, so another agent may have "+
				"responded; if that is a load balancer, give the agents' own addresses instead; on a slow link, raise -timeout", r.client.Address())
		}
	}
	return fetchErr
}

// confirmedParts is like directParts, but the parts keep only what the route's server has sent.
func (l *requestLog) confirmedParts(r route) []*part {
	parts := directParts(r.client)
	for i, p := range parts {
		if p.endpoint == "/v1/agent/self" {
			parts[i] = jsonPart(p.File, r.ownSelf) // This response says who has sent it.
			continue
		}
		p.fetch = func(ctx context.Context, p *part) error {
			marked, handled, err := l.mark(ctx, r, p.endpoint)
			if err != nil {
				return err
			}
			err = directParts(marked.client)[i].fetch(ctx, p)
			return l.confirm(ctx, &r, p, err, handled)
		}
	}
	return parts
}

// ownSelf is like Agent.Self, but fails if another agent than the route's server responds.
func (r route) ownSelf(ctx context.Context) (*nomad.Self, error) {
	self, err := r.client.Agent.Self(ctx)
	if err == nil && self.Member.Name != r.name {
		return nil, fmt.Errorf("another agent has responded at %s; if that is a load balancer, give the agents' own addresses instead", r.client.Address())
	}
	return self, err
}

// A markingRoute is a route that marks its requests for the clock and the stored log if its address
// can be a load balancer's.
type markingRoute struct {
	*route
	requestLog *requestLog

	// answered holds a channel for each marked request that has succeeded.
	answered []<-chan struct{}
}

// toAgentClock is like route.toAgentClock.
func (r *markingRoute) toAgentClock(ctx context.Context, local time.Time) (time.Time, error) {
	if !r.requestLog.isNeeded(r.route) {
		return r.route.toAgentClock(ctx, local)
	}
	marked, handled, err := r.requestLog.mark(ctx, *r.route, "/v1/regions")
	if err != nil {
		return local, err
	}
	agentTime, err := marked.toAgentClock(ctx, local)
	// If the clock agrees with the local one, it does not matter which server it belongs to.
	if err == nil && clockNote(agentTime.Sub(local)) != "" {
		r.answered = append(r.answered, handled)
	}
	return agentTime, err
}

// MonitorExport implements watch.StoredLogAgent.
func (r *markingRoute) MonitorExport(ctx context.Context, opts nomad.MonitorExportOptions) (*nomad.LogStream, error) {
	// The search for a server can end at a load balancer too, so it must come before the decision.
	if r.findServer != nil {
		r.retryDirect(ctx)
	}
	current := *r.route
	current.findServer = nil
	if !r.requestLog.isNeeded(&current) {
		return current.MonitorExport(ctx, opts)
	}
	marked, handled, err := r.requestLog.mark(ctx, current, "/v1/agent/monitor/export")
	if err != nil {
		return nil, err
	}
	log, err := marked.MonitorExport(ctx, opts)
	if err == nil {
		r.answered = append(r.answered, handled)
	}
	return log, err
}
