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
	"github.com/nomad-go/nomad/survey"
)

// A stopWatch notices when the process of one server ends. Polling would miss a quick restart, and so
// does the server's leader, so the watch keeps a request open, which cannot outlive the process.
type stopWatch struct {
	stopped chan struct{} // stopped is closed when the server has stopped.
	cancel  context.CancelFunc
	running sync.WaitGroup
}

// watchForStop starts a watch, and returns once its request is open. The caller must close the watch.
func watchForStop(ctx context.Context, client *nomad.Client, server survey.RegionServer) (*stopWatch, error) {
	ctx, cancel := context.WithCancel(ctx)
	w := &stopWatch{stopped: make(chan struct{}), cancel: cancel}
	start := w.holdQuery
	if server.NotChecked != nil {
		start = w.followLog
	}
	if err := start(ctx, client, server); err != nil {
		w.close()
		return nil, err
	}
	return w, nil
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

// heldQuery is a blocking query that no write can end, and that needs no leader. Its wait is shorter
// than the idle timeout of a proxy.
var heldQuery = nomad.Request{Path: "/v1/nodes", Query: url.Values{
	"stale": {"true"}, "index": {"9223372036854775807"}, "wait": {"13s"}, "per_page": {"1"},
}}

// holdQuery keeps a blocking query open at the server's own address.
func (w *stopWatch) holdQuery(ctx context.Context, client *nomad.Client, server survey.RegionServer) error {
	direct, err := survey.Direct(client, server.Address, nomad.RoleServer, server.Member.Region())
	if err == nil {
		direct, err = direct.With(nomad.WithRetries(0))
	}
	if err != nil {
		return err
	}
	// A failure of this request is not a stop, because the server has not been told to restart yet.
	if _, err := direct.Do(ctx, &nomad.Request{Path: heldQuery.Path, Query: url.Values{"stale": {"true"}, "per_page": {"1"}}}, nil); err != nil {
		return err
	}
	sending, sent := context.WithTimeout(ctx, time.Second) // A custom transport may not call the hook.
	defer sent()
	traced := httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{WroteRequest: func(httptrace.WroteRequestInfo) { sent() }})
	w.running.Go(func() {
		for ctx.Err() == nil {
			began := time.Now()
			_, err := direct.Do(traced, &heldQuery, nil)
			if ctx.Err() == nil && showsStop(err) {
				close(w.stopped)
				return
			}
			if time.Since(began) < time.Second || err != nil {
				sleep(ctx, 100*time.Millisecond)
			}
		}
	})
	<-sending.Done()
	return nil
}

// showsStop reports whether the error of a request to a server's own address shows that its process
// has ended. A timeout does not, because it can be a fault of the network.
func showsStop(err error) bool {
	if errors.Is(err, nomad.ErrTooManyRequests) || errors.Is(err, context.DeadlineExceeded) {
		return false
	}
	if response, ok := errors.AsType[*nomad.APIError](err); ok {
		// The server has a proxy of its own, which has lost its connection or cannot make one.
		return response.StatusCode == http.StatusBadGateway || response.StatusCode == http.StatusServiceUnavailable
	}
	if timeout, ok := errors.AsType[interface {
		error
		Timeout() bool
	}](err); ok && timeout.Timeout() {
		return false
	}
	return agentconn.IsConnectionRefused(err) || agentconn.IsLost(err)
}

// followLog follows the server's log through the Client's agent.
func (w *stopWatch) followLog(ctx context.Context, client *nomad.Client, server survey.RegionServer) error {
	inRegion, err := client.With(nomad.WithRegion(server.Member.Region()))
	if err != nil {
		return err
	}
	log, err := inRegion.Agent.Monitor(ctx, nomad.MonitorOptions{Level: nomad.LevelError, Target: nomad.OnServer(server.Member.Name)})
	if err != nil {
		return err
	}
	w.running.Go(func() {
		defer log.Close()
		// A log that stalls counts too, because a forwarded one cannot show more of a machine that is off.
		io.Copy(io.Discard, log)
		if ctx.Err() == nil {
			close(w.stopped)
		}
	})
	return nil
}
