package nomad

import (
	"bufio"
	"context"
	"errors"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/nomad-go/nomad/internal/transport"
)

// MonitorOptions selects the log that [Agent.Monitor] streams.
type MonitorOptions struct {
	Level    LogLevel // lowest level, in upper or lower case; default LevelInfo
	JSON     bool     // send lines of JSON in place of text, so that LogStream.Entries returns all fields
	Location bool     // add the source file and line to each entry

	// Target is the agent that writes the log. Ask a server for the log of a server, and an agent in the same region for the log of a node.
	Target Target
}

var monitorEndpoint = &endpoint{name: "Monitor", method: http.MethodGet, path: "/v1/agent/monitor", acl: "agent:read", since: "0.10.2"}

// Monitor streams the log of an agent from now on, until the context ends or the stream is closed.
//
// It returns when the agent has begun to send, usually within a second. If the agent or the target is stopped, the stream ends with
// ErrStreamEnded. Package watch continues a log after that.
//
// A client agent cannot send the log of a server (ErrServerOnly). No agent can send the log of a node in another region (ErrUnsupported).
//
// The call goes to the agent in use, and fails over until the stream has begun. Set a [Target] to
// get the log of one particular agent.
//
// It requires the ACL capability agent:read.
//
// Endpoint: GET /v1/agent/monitor
func (a *Agent) Monitor(ctx context.Context, opts MonitorOptions) (*LogStream, error) {
	query := url.Values{}
	if opts.Level != "" {
		level, err := ParseLogLevel(string(opts.Level))
		if err != nil {
			return nil, err
		}
		query.Set("log_level", string(level))
	}
	if opts.JSON {
		query.Set("log_json", "true")
	}
	if opts.Location {
		query.Set("log_include_location", "true")
	}
	if err := opts.Target.addTo("Monitor", query); err != nil {
		return nil, err
	}
	return a.client.openLog(ctx, monitorEndpoint, query, true)
}

// MonitorExportOptions selects the stored log that [Agent.MonitorExport] streams. It needs either OnDisk or Service.
type MonitorExportOptions struct {
	OnDisk  bool          // read the log file that the agent's setting log_file names
	Service string        // read the journal of this systemd service, whose name must contain "nomad"
	Since   time.Duration // how far back to begin in the journal, in whole seconds; default 72 h; no effect with OnDisk
	Follow  bool          // continue with new entries of the journal; not with OnDisk
	Target  Target        // the client agent that wrote the log; default the agent that receives the request
}

var monitorExportEndpoint = &endpoint{name: "MonitorExport", method: http.MethodGet, path: "/v1/agent/monitor/export", acl: "agent:read", since: "1.10.4"}

// MonitorExport streams the stored log of an agent, from its log file or from systemd's journal, to its end.
//
// Only a server itself can send its stored log. For any other server, the error is ErrUnsupported.
//
// The call goes to the agent in use, and fails over until the stream has begun. To get the log of
// one particular agent, use a copy of the Client with only its address, or [OnNode].
//
// It requires Nomad 1.10.4 or later (ErrUnsupported) and the ACL capability agent:read.
//
// Endpoint: GET /v1/agent/monitor/export
func (a *Agent) MonitorExport(ctx context.Context, opts MonitorExportOptions) (*LogStream, error) {
	query := url.Values{}
	switch {
	case opts.OnDisk && opts.Service != "":
		return nil, invalidArgument("MonitorExport", "OnDisk and Service contradict each other")
	case !opts.OnDisk && opts.Service == "":
		return nil, invalidArgument("MonitorExport", "want OnDisk or Service")
	case opts.OnDisk && opts.Follow:
		return nil, invalidArgument("MonitorExport", "OnDisk and Follow contradict each other")
	case opts.Service != "" && (!strings.Contains(opts.Service, "nomad") || len(opts.Service) > 255):
		return nil, invalidArgument("MonitorExport", "Service: %.300q: want the name of a systemd service that contains nomad", opts.Service)
	case opts.Since < 0 || opts.Since%time.Second != 0:
		return nil, invalidArgument("MonitorExport", "Since: %v: want whole seconds, 0 or more", opts.Since)
	}
	if opts.OnDisk {
		query.Set("on_disk", "true")
	} else {
		query.Set("service_name", opts.Service)
	}
	if opts.Since > 0 {
		query.Set("logs_since", opts.Since.String())
	}
	if opts.Follow {
		query.Set("follow", "true")
	}
	if err := opts.Target.addTo("MonitorExport", query); err != nil {
		return nil, err
	}
	return a.client.openLog(ctx, monitorExportEndpoint, query, opts.Follow)
}

// openLog opens a log. Its first frame belongs to the attempt, because an agent also accepts a request for a log that it then does not send. The end of an
// endless log is ErrStreamEnded.
func (c *Client) openLog(ctx context.Context, ep *endpoint, query url.Values, endless bool) (*LogStream, error) {
	if err := c.checkServer(ctx, ep, query.Get("server_id")); err != nil {
		return nil, err
	}
	r := c.newRequest(ep, query)
	s := &stream{request: r}
	var log *frames
	r.call.BeginStream = func(ctx context.Context, res *http.Response) error {
		if err := transport.CheckResponse(res, false); err != nil {
			return err
		}
		log = newFrames(s, res.Body, endless)
		err := log.next()
		if err == io.EOF || errors.Is(err, ErrStreamEnded) && !errors.Is(err, io.ErrUnexpectedEOF) {
			return explainEmptyLog(ctx, &r.call, err)
		}
		return err
	}
	err := c.open(ctx, s)
	if errors.Is(err, ErrNotFound) && query.Has("node_id") {
		return nil, c.explainUnknownNode(ctx, r, err)
	}
	if err != nil {
		return nil, err
	}
	s.watchdog.ClearLimit()
	return &LogStream{s, bufio.NewReaderSize(log, maxLine)}, nil
}

// checkServer refuses a server whose log the agent cannot send. Agents send another log in its place: a client agent its own, and a server
// the live log instead of the stored one, or the log of its own region's leader instead of another region's.
func (c *Client) checkServer(ctx context.Context, ep *endpoint, server string) error {
	if server == "" {
		return nil
	}
	refuse := func(text string, kinds ...error) error {
		return &APIError{Method: ep.method, Address: c.settings.config.Address(), Path: ep.path, StatusCode: http.StatusOK, Message: text, kinds: kinds}
	}
	isStored := ep == monitorExportEndpoint
	self, err := (&Agent{c}).Self(ctx)
	if err != nil && (isStored || errors.Is(err, ErrUnavailable)) {
		return err
	}
	if err == nil { // a proxy may let only the log pass
		isItself := server == self.Member.Name || server == self.Member.ID() || server == "leader" && self.Stats.IsLeader()
		switch {
		case self.Member.Status == StatusNone:
			return refuse("this agent is not a server, and would send its own log: ask a server", ErrServerOnly, ErrUnsupported)
		case isStored && !isItself:
			return refuse("the agent would send the live log of that server in place of the stored one: ask the server itself", ErrUnsupported)
		}
	}
	if server != "leader" {
		return nil
	}
	isOther, err := c.isOtherRegion(ctx)
	if isOther {
		return invalidArgument(ep.name, "Target: agents know only the leader of their own region: want the name of a server in %s", c.settings.config.Region)
	}
	return err
}

// isOtherRegion reports whether the Client's region is another one than the agent's. Each has a leader of its own.
func (c *Client) isOtherRegion(ctx context.Context) (bool, error) {
	if c.settings.config.Region == "" {
		return false, nil
	}
	leader, err := (&Status{c}).Leader(ctx)
	if err != nil {
		return false, err
	}
	r := c.newRequest(leaderEndpoint, nil)
	r.call.OwnRegion = true
	ownLeader, err := get[rpcAddress](ctx, c, r)
	return err == nil && leader != string(*ownLeader), err
}

// explainUnknownNode replaces the error for a node that an agent does not know because it belongs to another region.
func (c *Client) explainUnknownNode(ctx context.Context, r *request, err error) error {
	if isOther, _ := c.isOtherRegion(ctx); isOther {
		return r.apiError(http.StatusNotFound, "agents send only the logs of nodes in their own region: ask an agent in "+c.settings.config.Region, ErrUnsupported)
	}
	return err
}

// explainEmptyLog finds out why an agent has ended a log before the first frame. It does so if it does not know the token, and does not say it.
func explainEmptyLog(ctx context.Context, call *transport.Call, err error) error {
	isUnknown := call.HasUnknownToken(ctx)
	switch {
	case ctx.Err() != nil:
		return transport.Cause(ctx)
	case isUnknown:
		return call.NewError(http.StatusOK, "the agent ended the log before its first entry, as it does if it does not know the token", ErrInvalidToken, ErrPermissionDenied)
	case err == io.EOF:
		return call.NewError(http.StatusOK, "the agent sent no log: it cannot read its log file or run journalctl, or the target "+
			"cannot be reached or is older than Nomad 1.10.4", ErrInvalidResponse)
	}
	return err
}
