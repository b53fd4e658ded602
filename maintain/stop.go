package maintain

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"sync"
	"time"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/agentconn"
	"github.com/nomad-go/nomad/internal/reach"
	pause "github.com/nomad-go/nomad/internal/wait"
	"github.com/nomad-go/nomad/survey"
)

// A stopWatch notices when the process of one server ends. Polling would miss a quick restart, and so
// does the server's leader, so the watch keeps requests open, which cannot outlive the process. A proxy or
// the network can break one of them too, so there are two, and the server has stopped if both break at once.
type stopWatch struct {
	stopped chan struct{} // stopped is closed when the server has stopped.
	stop    func()        // stop closes stopped.
	cancel  context.CancelFunc
	running sync.WaitGroup

	mu       sync.Mutex
	brokenAt [2]time.Time
}

const (
	// stagger is the time between the two requests, so that a time limit ends them at different times.
	stagger = time.Second

	// atOnce is the longest time between two breaks that count as one event.
	atOnce = stagger / 2
)

// An opener sends a request that lasts. It returns a function that waits until the request has ended,
// and reports whether it broke.
type opener func(context.Context) (wait func() (isBroken bool), err error)

// watchForStop starts a watch, and returns once its requests are open. The caller must close the watch.
func watchForStop(ctx context.Context, open opener) (*stopWatch, error) {
	ctx, cancel := context.WithCancel(ctx)
	w := &stopWatch{stopped: make(chan struct{}), cancel: cancel}
	w.stop = sync.OnceFunc(func() { close(w.stopped) })
	for i := range w.brokenAt {
		pause.Sleep(ctx, time.Duration(i)*stagger)
		wait, err := open(ctx)
		if err != nil {
			w.close()
			return nil, err
		}
		w.running.Go(func() { w.keepOpen(ctx, i, open, wait) })
	}
	// Package http reports a request as written while it is still in a buffer. If the server stopped
	// at that moment, the request would not break, but be sent again on a new connection.
	pause.Sleep(ctx, 100*time.Millisecond)
	return w, nil
}

// keepOpen waits for request i, and sends it again each time that it has ended.
func (w *stopWatch) keepOpen(ctx context.Context, i int, open opener, wait func() bool) {
	for {
		began := time.Now()
		if wait() && ctx.Err() == nil {
			w.noteBreak(i)
		}
		pause.Sleep(ctx, 100*time.Millisecond-time.Since(began))
		if ctx.Err() != nil {
			return
		}
		var err error
		if wait, err = open(ctx); err != nil {
			wait = func() bool { return showsStop(err) }
		}
	}
}

func (w *stopWatch) noteBreak(i int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.brokenAt[i] = time.Now()
	if w.brokenAt[i].Sub(w.brokenAt[1-i]) <= atOnce {
		w.stop()
	}
}

// hasSeenStop reports whether the server has stopped. It waits for that for up to d.
func (w *stopWatch) hasSeenStop(ctx context.Context, d time.Duration) bool {
	select {
	case <-w.stopped:
		return true
	case <-time.After(d):
	case <-ctx.Done():
	}
	return false
}

func (w *stopWatch) close() {
	w.cancel()
	w.running.Wait()
}

// holdQuery returns an opener of blocking queries at the server's own address.
func holdQuery(client *nomad.Client, server survey.RegionServer) (opener, error) {
	direct, err := survey.Direct(client, server.Address, nomad.RoleServer, server.Member.Region())
	if err == nil {
		direct, err = direct.With(nomad.WithRetries(0))
	}
	if err != nil {
		return nil, err
	}
	// No write can end this query, and it needs no leader. Its wait is shorter than the idle timeout of a proxy.
	query := &nomad.Request{Path: "/v1/nodes", Query: url.Values{
		"stale": {"true"}, "index": {"9223372036854775807"}, "wait": {"13s"}, "per_page": {"1"},
	}}
	return func(ctx context.Context) (func() bool, error) {
		sending, sent := context.WithTimeout(ctx, time.Second) // A custom transport may not call the hook.
		defer sent()
		traced := httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{WroteRequest: func(httptrace.WroteRequestInfo) { sent() }})
		result := make(chan error, 1)
		go func() {
			_, err := direct.Do(traced, query, nil)
			result <- err
		}()
		select {
		case err := <-result:
			return func() bool { return false }, err
		case <-sending.Done():
			return func() bool { return showsStop(<-result) }, nil
		}
	}, nil
}

// showsStop reports whether a request to a server fails as it does when that server's process has ended.
// A timeout does not show that, because it can be a fault of the network.
func showsStop(err error) bool {
	if errors.Is(err, nomad.ErrTooManyRequests) || errors.Is(err, nomad.ErrNoLeader) || errors.Is(err, context.DeadlineExceeded) {
		return false
	}
	if response, ok := errors.AsType[*nomad.APIError](err); ok {
		// A proxy, or an agent that forwards the request, has lost its connection or cannot make one.
		return response.StatusCode != http.StatusGatewayTimeout && errors.Is(err, nomad.ErrUnavailable)
	}
	if timeout, ok := errors.AsType[interface {
		error
		Timeout() bool
	}](err); ok && timeout.Timeout() {
		return false
	}
	return agentconn.IsConnectionRefused(err) || agentconn.IsLost(err)
}

// followLog returns an opener of the server's log, through the first agent of the Client that is a server.
func followLog(client *nomad.Client, server survey.RegionServer) (opener, error) {
	inRegion, err := client.With(nomad.WithRegion(server.Member.Region()), nomad.WithRetries(0))
	if err != nil {
		return nil, err
	}
	agents, err := reach.SplitByAddress(inRegion)
	if err != nil {
		return nil, err
	}
	options := nomad.MonitorOptions{Level: nomad.LevelError, Target: nomad.OnServer(server.Member.Name)}
	return func(ctx context.Context) (func() bool, error) {
		var log *nomad.LogStream
		var err error
		for _, agent := range agents {
			if log, err = agent.Agent.Monitor(nomad.FailFast(ctx), options); !errors.Is(err, nomad.ErrServerOnly) {
				break
			}
		}
		return func() bool {
			defer log.Close()
			io.Copy(io.Discard, log)
			return true
		}, err
	}, nil
}
