package nomadtest

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/nomad-go/nomad"
)

// logHeartbeatInterval is the time between heartbeats in a log stream.
const logHeartbeatInterval = time.Second

// A logWriter writes a log stream, either as JSON frames or as plain text.
type logWriter struct {
	w     http.ResponseWriter
	plain bool
}

func (f logWriter) begin() {
	contentType := "application/json"
	if f.plain {
		contentType = "text/plain"
	}
	f.w.Header().Set("Content-Type", contentType)
}

// frameSize is the maximum size of a frame's data.
const frameSize = 1024

// write sends text to the client. Unless the stream is plain, the text is split into frames, each
// of which carries its offset within text.
func (f logWriter) write(text string) error {
	var err error
	if f.plain {
		_, err = f.w.Write([]byte(text))
		text = ""
	}
	for offset := 0; offset < len(text) && err == nil; offset += frameSize {
		frame, _ := json.Marshal(struct {
			Data      []byte
			FileEvent string
			Offset    int `json:",omitempty"`
		}{[]byte(text[offset:min(offset+frameSize, len(text))]), "log", offset})
		_, err = f.w.Write(frame)
	}
	http.NewResponseController(f.w).Flush()
	return err
}

func (f logWriter) heartbeat() error {
	if f.plain {
		return nil
	}
	_, err := f.w.Write([]byte("{}"))
	http.NewResponseController(f.w).Flush()
	return err
}

// streamMonitor handles /v1/agent/monitor. It is called without mu held.
func (a *machine) streamMonitor(w http.ResponseWriter, r *http.Request) error {
	if strings.EqualFold(r.Header.Get("Upgrade"), "websocket") {
		return errorf(400, "nomadtest: a real agent ends when it is asked for its log over a WebSocket")
	}
	query := r.URL.Query()
	level := cmp.Or(strings.ToLower(strings.TrimSpace(query.Get("log_level"))), "info")
	if !isLevel(level) {
		return errorf(400, "Unknown log level: %s", query.Get("log_level"))
	}
	asJSON, err := boolOf(query.Get("log_json"), "Unknown option for log json")
	plain, err2 := boolOf(query.Get("plain"), "Unknown option for plain")
	_, err3 := boolOf(query.Get("log_include_location"), "Unknown option for log_include_location")
	if err := cmp.Or(err, err2, err3); err != nil {
		return err
	}
	if query.Get("server_id") != "" && query.Get("node_id") != "" {
		return errTwoTargets
	}
	out := logWriter{w, plain}
	out.begin()
	target, _, err := a.streamTarget(w, r)
	if err != nil {
		return err
	}
	return a.stream(out, r, target, nomad.LogLevel(level), asJSON)
}

// stream sends the new log entries of target until the request ends or target stops.
func (a *machine) stream(out logWriter, r *http.Request, target *machine, level nomad.LogLevel, asJSON bool) error {
	mu.Lock()
	listener, stop := target.subscribe()
	mu.Unlock()
	defer stop()
	if !a.realDelays {
		if out.heartbeat() != nil {
			return nil
		}
	}
	return out.follow(r, listener, func(e entry) string {
		if !level.Includes(nomad.LogLevel(e.level)) {
			return ""
		}
		if asJSON {
			return e.jsonLine()
		}
		return e.text()
	})
}

// follow sends entries and heartbeats until the request ends or the listener is closed.
func (f logWriter) follow(r *http.Request, l *listener, text func(entry) string) error {
	ticker := time.NewTicker(logHeartbeatInterval)
	defer ticker.Stop()
	var err error
	for err == nil {
		select {
		case e, running := <-l.entries:
			if !running {
				return nil
			}
			piece := text(e)
			// Send all queued entries in a single write.
			for range len(l.entries) {
				piece += text(<-l.entries)
			}
			if piece != "" {
				err = f.write(piece)
			}
		case <-ticker.C:
			if dropped := l.dropped.Swap(0); dropped > 0 {
				err = f.write(fmt.Sprintf("[WARN] Monitor dropped %d logs during monitor request\n", dropped))
			} else {
				err = f.heartbeat()
			}
		case <-r.Context().Done():
			return nil
		}
	}
	return nil
}

// streamExport handles /v1/agent/monitor/export. It is called without mu held.
func (a *machine) streamExport(w http.ResponseWriter, r *http.Request) error {
	query := r.URL.Query()
	onDisk, err := boolFrom(query, "on_disk", "Unknown value for on-disk")
	follow, err2 := boolFrom(query, "follow", "Unknown value for follow")
	plain, err3 := boolFrom(query, "plain", "Unknown value for plain")
	if err := cmp.Or(err, err2, err3); err != nil {
		return err
	}
	service := query.Get("service_name")
	since, err := time.ParseDuration(cmp.Or(query.Get("logs_since"), "72h"))
	switch {
	case err != nil:
		return errorf(400, "Unknown value for logs-since: %v", err)
	case query.Get("node_id") != "" && query.Get("server_id") != "":
		return errTwoTargets
	case onDisk && service != "":
		return errorf(400, "Cannot target journald and nomad log file simultaneously")
	case !onDisk && service == "":
		return errorf(400, "Either -service-name or -on-disk must be set")
	case onDisk && follow:
		return errorf(400, "Cannot follow log file")
	case service != "":
		if err := checkService(service); err != nil {
			return err
		}
	}
	out := logWriter{w, plain}
	out.begin()
	target, forwarded, err := a.streamTarget(w, r)
	if err != nil {
		return err
	}
	if forwarded {
		// When a real server forwards an export to another server, it sends it as an ordinary
		// monitor request.
		return a.stream(out, r, target, nomad.LevelInfo, false)
	}
	if !target.atLeast(1, 10, 4) {
		// The target is too old to support exports, and the forwarding agent does not report that
		// as an error.
		return nil
	}
	if onDisk && target.logFile == "" {
		return errorf(400, "No nomad log file defined")
	}
	mu.Lock()
	history := slices.Clone(target.history)
	listener, stop := target.subscribe()
	mu.Unlock()
	defer stop()
	sent := false
	for _, e := range history {
		if onDisk || time.Since(e.at) <= since {
			if out.write(e.text()) != nil {
				return nil
			}
			sent = true
		}
	}
	if !onDisk && !sent && !follow {
		// This is what journalctl prints if it finds nothing.
		out.write("-- No entries --\n")
	}
	if follow {
		return out.follow(r, listener, func(e entry) string { return e.text() })
	}
	return nil
}

// unitName matches the name of a systemd unit without its suffix. The name may include an instance,
// as in nomad@server.
var unitName = regexp.MustCompile(`^[\w\\-]*(@[\w\\-]+)?$`)

var unitSuffixes = []string{
	"automount", "device", "mount", "path", "scope", "service", "slice", "socket", "swap", "target", "timer",
}

// checkService returns an error response unless service is a valid systemd unit name that contains
// "nomad".
func checkService(service string) error {
	name := service
	suffix := "service"
	if before, after, found := strings.CutLast(service, "."); found {
		name = strings.ReplaceAll(before, ".", "")
		suffix = after
	}
	switch {
	case len(service) > 255:
		return errorf(422, "service name too long")
	case !strings.Contains(service, "nomad"):
		return errorf(422, "service name must include 'nomad")
	case !slices.Contains(unitSuffixes, suffix):
		return errorf(422, "invalid suffix")
	case !unitName.MatchString(name):
		return errorf(422, "%s does not meet systemd conventions", name)
	}
	return nil
}

// streamTarget checks the request's token, and returns the agent whose log was requested. forwarded
// reports whether one server passed the request on to another.
//
// A client agent ignores server_id and streams its own log.
func (a *machine) streamTarget(w http.ResponseWriter, r *http.Request) (found *machine, forwarded bool, err error) {
	q, queryErr := a.parse(r)
	writeResponseError(w, queryErr)
	mu.Lock()
	defer mu.Unlock()
	if err := a.authorize(r, emptyStream200, agentRead); err != nil {
		return nil, false, err
	}
	values := r.URL.Query()
	id := values.Get("node_id")
	name := values.Get("server_id")
	if a.isLocalNode(id) || id == "" && !a.server {
		return a, false, nil
	}
	server := a
	if !a.server {
		if server = a.upstream(); server == nil {
			return nil, false, errorf(500, "%s", strings.TrimPrefix(a.noUpstream().Error(), "rpc error: failed to get conn: "))
		}
	}
	switch {
	case id != "":
		node, _, err := server.findNode(id)
		if f, ok := errors.AsType[*responseError](err); ok {
			return nil, false, errorf(500, "RPC Error:: %d,%s", f.status, f.text)
		}
		return node, false, err
	case name != "":
		other, err := server.serverNamed(name, q.region)
		if err != nil {
			return nil, false, errorf(400, "%s", err)
		}
		return other, other != server, nil
	}
	return server, false, nil
}
