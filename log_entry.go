package nomad

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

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
