package nomad

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"maps"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	jsonv2 "github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"github.com/nomad-go/nomad/internal/show"
)

// LogLevel is the level of a log entry.
type LogLevel string

// The levels of log entries, from the most verbose.
const (
	LevelTrace LogLevel = "trace"
	LevelDebug LogLevel = "debug"
	LevelInfo  LogLevel = "info"
	LevelWarn  LogLevel = "warn"
	LevelError LogLevel = "error"
)

// logLevels has the levels from the most verbose, and last the value of the setting log_level with which an agent logs nothing.
var logLevels = []LogLevel{LevelTrace, LevelDebug, LevelInfo, LevelWarn, LevelError, "off"}

// Includes reports whether a log of this level has the entries of another level. LevelInfo includes itself, LevelWarn and LevelError.
//
// The result is false if either of them is not a level in lower case: see [ParseLogLevel].
func (l LogLevel) Includes(other LogLevel) bool {
	lowest := slices.Index(logLevels, l)
	return lowest >= 0 && slices.Contains(logLevels[lowest:], other)
}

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
	return a.caller.openLog(ctx, a.caller.newRequest(monitorEndpoint, query), true)
}

// ParseLogLevel returns the level that a value of Nomad's setting log_level stands for. Upper and lower case are the same.
func ParseLogLevel(name string) (LogLevel, error) {
	level := LogLevel(strings.ToLower(strings.TrimSpace(name)))
	switch {
	case slices.Contains(logLevels, level):
		return level, nil
	case level == "warning":
		return LevelWarn, nil
	}
	return "", invalidArgument("ParseLogLevel", "%q: want trace, debug, info, warn or error", name)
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
	return a.caller.openLog(ctx, a.caller.newRequest(monitorExportEndpoint, query), opts.Follow)
}

// LogStream is the log of an agent, which is read while it arrives. Use either Read, Lines or Entries, and close it at the end. A loop over
// Lines or Entries closes it.
//
// It ends with its context. If nothing arrives for 10 s, it ends with ErrStreamStalled.
type LogStream struct {
	stream *stream
	text   *bufio.Reader // what the frames of the stream have
}

// The limits of a frame, of a line and of an entry; a longer one is split. Agents send frames of about 90 kB at most. The longest entries have
// the URL of a request, up to 1 MiB, in which JSON can write six bytes for one.
const (
	maxFrame = 1 << 20
	maxLine  = 64 << 10
	maxEntry = 8 << 20
)

// openLog opens a log. Its first frame belongs to the attempt, because an agent also accepts a request for a log that it then does not send. The end of an
// endless log is ErrStreamEnded.
func (c *caller) openLog(ctx context.Context, r *request, endless bool) (*LogStream, error) {
	if err := c.checkServer(ctx, r); err != nil {
		return nil, err
	}
	r.endless = endless
	s := newStream(ctx, r, stallLimit)
	var log *frames
	r.receive = func(ctx context.Context, res *http.Response) error {
		log = newFrames(s, res.Body, endless)
		err := log.next()
		if err == io.EOF || errors.Is(err, ErrStreamEnded) && !errors.Is(err, io.ErrUnexpectedEOF) {
			return c.explainEmptyLog(ctx, r, err)
		}
		return err
	}
	if err := c.open(s, c.timeout); err != nil {
		return nil, c.explainUnknownNode(ctx, r, err)
	}
	s.start.Stop()
	return &LogStream{s, bufio.NewReaderSize(log, maxLine)}, nil
}

// checkServer refuses a server whose log the agent cannot send. Agents send another log in its place: a client agent its own, and a server
// the live log instead of the stored one, or the log of its own region's leader instead of another region's.
func (c *caller) checkServer(ctx context.Context, r *request) error {
	server := r.query.Get("server_id")
	if server == "" {
		return nil
	}
	isStored := r.endpoint == monitorExportEndpoint
	self, err := (&Agent{c}).Self(ctx)
	if err != nil && (isStored || errors.Is(err, ErrUnavailable)) {
		return err
	}
	if err == nil { // a proxy may let only the log pass
		isItself := server == self.Member.Name || server == self.Member.ID() || server == "leader" && self.Stats.IsLeader()
		switch {
		case self.Member.Status == StatusNone:
			return r.apiError(http.StatusOK, "this agent is not a server, and would send its own log: ask a server", ErrServerOnly, ErrUnsupported)
		case isStored && !isItself:
			return r.apiError(http.StatusOK, "the agent would send the live log of that server in place of the stored one: ask the server itself", ErrUnsupported)
		}
	}
	if server != "leader" {
		return nil
	}
	isOther, err := c.isOtherRegion(ctx)
	if isOther {
		return invalidArgument(r.endpoint.name, "Target: agents know only the leader of their own region: want the name of a server in %s", c.region)
	}
	return err
}

// isOtherRegion reports whether the Client's region is another one than the agent's. Each has a leader of its own.
func (c *caller) isOtherRegion(ctx context.Context) (bool, error) {
	if c.region == "" {
		return false, nil
	}
	leader, err := (&Status{c}).Leader(ctx)
	if err != nil {
		return false, err
	}
	own := *c.settings
	own.region = ""
	ownLeader, err := (&Status{c.with(&own)}).Leader(ctx)
	return err == nil && leader != ownLeader, err
}

// explainUnknownNode replaces the error for a node that an agent does not know because it belongs to another region.
func (c *caller) explainUnknownNode(ctx context.Context, r *request, err error) error {
	if !errors.Is(err, ErrNotFound) || !r.query.Has("node_id") {
		return err
	}
	if isOther, _ := c.isOtherRegion(ctx); isOther {
		return r.apiError(http.StatusNotFound, "agents send only the logs of nodes in their own region: ask an agent in "+c.region, ErrUnsupported)
	}
	return err
}

// explainEmptyLog finds out why an agent has ended a log before the first frame. It does so if it does not know the token, and does not say it.
func (c *caller) explainEmptyLog(ctx context.Context, r *request, err error) error {
	isRefused := func(path string) bool { return errors.Is(c.transport.try(ctx, r, path, r.token), ErrPermissionDenied) }
	isUnknown := c.hasNewToken(r.token) || isRefused("/v1/agent/self")
	if !isUnknown && c.region != "" { // The log can come from another region, which has tokens of its own.
		isUnknown = isRefused("/v1/acl/token/self")
	}
	switch {
	case ctx.Err() != nil:
		return causeOf(ctx)
	case isUnknown:
		return r.apiError(http.StatusOK, "the agent ended the log before its first entry, as it does if it does not know the token", ErrInvalidToken, ErrPermissionDenied)
	case err == io.EOF:
		return r.apiError(http.StatusOK, "the agent sent no log: it cannot read its log file or run journalctl, or the target "+
			"cannot be reached or is older than Nomad 1.10.4", ErrInvalidResponse)
	}
	return err
}

// frames reads the text of a log out of its frames: JSON objects that have a piece of it, or none as a heartbeat.
type frames struct {
	stream  *stream
	endless bool
	limited io.LimitedReader // of the response, for a frame
	decoder *jsontext.Decoder
	frame   struct{ Data []byte }
	unread  []byte // of the frame
}

func newFrames(s *stream, body io.Reader, endless bool) *frames {
	f := &frames{stream: s, endless: endless}
	f.limited.R = body
	f.decoder = jsontext.NewDecoder(&f.limited, jsontext.AllowInvalidUTF8(true))
	return f
}

func (f *frames) Read(p []byte) (int, error) {
	for len(f.unread) == 0 {
		if err := f.next(); err != nil {
			return 0, err
		}
	}
	n := copy(p, f.unread)
	f.unread = f.unread[n:]
	return n, nil
}

// next reads a frame.
func (f *frames) next() error {
	f.stream.await()
	defer f.stream.arrived()
	f.limited.N, f.frame.Data = maxFrame, f.frame.Data[:0]
	if err := jsonv2.UnmarshalDecode(f.decoder, &f.frame); err != nil {
		return f.error(err)
	}
	f.unread = f.frame.Data
	return nil
}

// error gives the error of a frame its meaning.
func (f *frames) error(err error) error {
	malformed := errors.As(err, new(*jsontext.SyntacticError)) || errors.As(err, new(*jsonv2.SemanticError))
	lost := ErrInvalidResponse
	if f.endless {
		lost = ErrStreamEnded
	}
	switch {
	case f.stream.ctx.Err() != nil:
	case f.limited.N == 0:
		err = fmt.Errorf("%w: a frame is larger than %d bytes", ErrInvalidResponse, maxFrame)
	case err == io.EOF && !f.endless:
		return io.EOF
	case err == io.EOF:
		err = ErrStreamEnded
	case malformed && !errors.Is(err, io.ErrUnexpectedEOF):
		return f.messageError(err)
	default:
		err = fmt.Errorf("%w: the connection was lost: %w: %w", lost, io.ErrUnexpectedEOF, err)
	}
	return f.stream.error(err)
}

// messageError makes an error of what the log has in place of a frame, such as the agent's message about a failure.
func (f *frames) messageError(err error) error {
	rest, _ := io.ReadAll(&f.limited)
	text := string(f.decoder.UnreadBuffer()) + string(rest)
	r := f.stream.request
	if kinds, _ := r.endpoint.meaningOf(http.StatusInternalServerError, text); kinds != nil {
		return r.apiError(http.StatusInternalServerError, text, kinds...)
	}
	return r.error(fmt.Errorf("%w: in place of a frame the log has %.200q: %w", ErrInvalidResponse, text, err))
}

// Read reads the log as the agent wrote it: lines of text, or lines of JSON with MonitorOptions.JSON. At the end of a stored log it returns
// io.EOF.
func (l *LogStream) Read(p []byte) (int, error) {
	if l.stream.ctx.Err() != nil { // what has arrived before is not read any more
		return 0, l.stream.error(nil)
	}
	return l.text.Read(p)
}

// Close ends the stream and closes its connection. It can be called more than once, and from another goroutine. A Read in progress then
// fails with ErrClosed, and a loop over Lines or Entries ends. The error is always nil.
func (l *LogStream) Close() error { return l.stream.Close() }

// Date returns when the agent began to send the log, by its own clock and in whole seconds. It is zero if the response does not say so.
func (l *LogStream) Date() time.Time { return l.stream.date }

// Address returns the address of the agent that sends the log, such as http://127.0.0.1:4646.
func (l *LogStream) Address() string { return l.stream.request.address() }

// Lines returns the lines of the log without their line breaks. A line that is longer than 64 KiB is split.
func (l *LogStream) Lines() iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		defer l.Close()
		l.lines(maxLine, yield)
	}
}

// lines passes the lines of the log to yield. A line that is longer than limit is split.
func (l *LogStream) lines(limit int, yield func(string, error) bool) {
	for {
		line, err := l.readLine(limit)
		if err == io.EOF || errors.Is(err, ErrClosed) || !yield(line, err) || err != nil {
			return
		}
	}
}

func (l *LogStream) readLine(limit int) (string, error) {
	if l.stream.ctx.Err() != nil {
		return "", l.stream.error(nil)
	}
	part, isLonger, err := l.text.ReadLine() // of maxLine bytes at most
	if !isLonger || limit <= maxLine {
		return string(part), err
	}
	line := slices.Clone(part)
	for isLonger && err == nil && len(line) < limit {
		part, isLonger, err = l.text.ReadLine()
		line = append(line, part...)
	}
	return string(line), nil // An error comes again in place of the next line.
}

// String returns the name of the type.
func (l *LogStream) String() string { return "nomad.LogStream" }

// LogEntry is an entry of a log.
type LogEntry struct {
	Time    time.Time `json:"time,omitzero"`    // zero if the line has none
	Level   LogLevel  `json:"level,omitempty"`  // empty if the line has none
	Module  string    `json:"module,omitempty"` // the part of Nomad that wrote it, such as nomad.raft
	Message string    `json:"message"`          // the message, or the whole line if the line is not an entry of Nomad's log

	// Fields has the other fields of the entry, if the log is in JSON. In a log in text they are a part of Message. A value is a string,
	// bool, nil or json.Number, or a json.RawMessage for a list or an object.
	//
	// With MonitorOptions.Location, the field @caller has the source file and line, also in a log in text.
	Fields map[string]any `json:"fields,omitempty"`
}

// MarshalJSON encodes the entry with the names in its tags.
func (e LogEntry) MarshalJSON() ([]byte, error) {
	type entry LogEntry // so that package json/v2 does not take a json.Number for a string
	return json.Marshal(entry(e))
}

// Entries returns the entries of the log. Set MonitorOptions.JSON to get all fields. For a line that is not an entry, such as a line of a
// stack trace, only Message is set: see [LogEntry.Continues].
func (l *LogStream) Entries() iter.Seq2[LogEntry, error] {
	return func(yield func(LogEntry, error) bool) {
		defer l.Close()
		l.lines(maxEntry, func(line string, err error) bool {
			if err != nil {
				return yield(LogEntry{}, err)
			}
			if !strings.Contains(line, "\x00") {
				return yield(parseEntry(line), nil)
			}
			// After a power failure, a log file can have zeros in place of its last bytes, and the next entry directly behind them.
			for part := range strings.FieldsFuncSeq(line, func(r rune) bool { return r == 0 }) {
				if !yield(parseEntry(part), nil) {
					return false
				}
			}
			return true
		})
	}
}

// Continues reports whether the line belongs to the entry before it, as most lines of a stack trace or of a long error do.
func (e LogEntry) Continues() bool { return e.Level == "" && continues.MatchString(e.Message) }

// continues matches a line that is empty or indented, maybe behind what journalctl puts before it.
var continues = regexp.MustCompile(`^([^\]]*\]: )?(\s|$)`)

// String returns the entry on one line, as in Nomad's log.
func (e LogEntry) String() string {
	var b strings.Builder
	if !e.Time.IsZero() {
		b.WriteString(e.Time.Format("2006-01-02T15:04:05.000Z07:00 "))
	}
	if e.Level != "" {
		fmt.Fprintf(&b, "%-7s ", "["+strings.ToUpper(show.Line(string(e.Level)))+"]")
	}
	if e.Module != "" {
		b.WriteString(show.Line(e.Module) + ": ")
	}
	b.WriteString(show.Line(e.Message))
	if len(e.Fields) > 0 {
		b.WriteByte(':')
	}
	for _, name := range slices.Sorted(maps.Keys(e.Fields)) {
		var text string
		switch value := e.Fields[name].(type) {
		case string:
			text = value
			if text == "" || strings.ContainsFunc(text, func(r rune) bool { return r < '-' || r > '~' }) {
				text = strconv.Quote(text)
			}
		case nil:
			text = "null"
		case json.RawMessage:
			text = string(value)
		default:
			text = fmt.Sprint(value)
		}
		b.WriteString(" " + show.Line(name) + "=" + show.Line(text))
	}
	return b.String()
}

// parseEntry reads a line as Nomad's logger writes it, in JSON or as text. Of any other line only Message is set.
func parseEntry(line string) LogEntry {
	_, inJournal, _ := strings.Cut(line, "]: ") // behind the date in any language, the host and the process
	for _, text := range []string{line, inJournal} {
		parse := parseText
		text = strings.TrimLeft(text, " ")
		if strings.HasPrefix(text, "{") {
			parse = parseObject
		}
		if e, ok := parse(text); ok {
			return e
		}
	}
	return LogEntry{Message: line}
}

var textLevels = map[string]LogLevel{"[TRACE": LevelTrace, "[DEBUG": LevelDebug, "[INFO": LevelInfo, "[WARN": LevelWarn, "[ERROR": LevelError}

// parseText reads an entry such as "2026-01-02T15:04:05.000Z [INFO]  agent/http.go:12: http: request complete: method=GET", in
// which log_include_location adds the file and line.
func parseText(text string) (e LogEntry, ok bool) {
	if !strings.HasPrefix(text, "[") { // An agent that leaves out entries says so without a time.
		at, rest, _ := strings.Cut(text, " ")
		var err error
		if e.Time, err = time.Parse("2006-01-02T15:04:05Z0700", at); err != nil {
			return e, false
		}
		text = rest
	}
	level, text, _ := strings.Cut(text, "] ")
	e.Level, e.Message = textLevels[level], strings.TrimLeft(text, " ")
	word, rest, found := strings.Cut(e.Message, ": ")
	if strings.Contains(word, ".go:") && !strings.Contains(word, " ") {
		e.Fields, e.Message = map[string]any{"@caller": word}, rest
		word, rest, found = strings.Cut(rest, ": ")
	}
	const inModule = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_.-"
	if found && word != "" && strings.Trim(word, inModule) == "" {
		e.Module, e.Message = word, rest
	}
	return e, e.Level != ""
}

func parseObject(text string) (e LogEntry, ok bool) {
	var fields map[string]json.RawMessage
	if json.Unmarshal([]byte(text), &fields) != nil {
		return e, false
	}
	for name, to := range map[string]any{"@timestamp": &e.Time, "@level": &e.Level, "@module": &e.Module, "@message": &e.Message} {
		if json.Unmarshal(fields[name], to) == nil {
			delete(fields, name)
		}
	}
	for name, raw := range fields {
		var value any = raw
		if raw[0] != '{' && raw[0] != '[' {
			dec := json.NewDecoder(bytes.NewReader(raw))
			dec.UseNumber()
			_ = dec.Decode(&value)
		}
		if e.Fields == nil {
			e.Fields = map[string]any{}
		}
		e.Fields[name] = value
	}
	return e, true
}
