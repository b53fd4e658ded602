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

// These are the log levels, from the most verbose to the least.
const (
	LevelTrace LogLevel = "trace"
	LevelDebug LogLevel = "debug"
	LevelInfo  LogLevel = "info"
	LevelWarn  LogLevel = "warn"
	LevelError LogLevel = "error"
)

// logLevels lists the levels from the most verbose to the least. The last one, "off", is the
// log_level setting with which an agent logs nothing.
var logLevels = []LogLevel{LevelTrace, LevelDebug, LevelInfo, LevelWarn, LevelError, "off"}

// Includes reports whether a log at level l contains entries of the level other. For example,
// LevelInfo includes itself, LevelWarn and LevelError.
//
// The result is false unless both are known levels in lower case. Use [ParseLogLevel] to normalize
// a level.
func (l LogLevel) Includes(other LogLevel) bool {
	lowest := slices.Index(logLevels, l)
	return lowest >= 0 && slices.Contains(logLevels[lowest:], other)
}

// ParseLogLevel parses a value of Nomad's log_level setting, ignoring case.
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

// A LogEntry is one entry in an agent's log.
type LogEntry struct {
	// Time is when the entry was written. It is zero if the line has no timestamp.
	Time time.Time `json:"time,omitzero"`

	// Level is the entry's log level. It is empty if the line has no level.
	Level LogLevel `json:"level,omitempty"`

	// Module is the part of Nomad that wrote the entry, such as nomad.raft.
	Module string `json:"module,omitempty"`

	// Message is the entry's message, or the whole line if the line is not in Nomad's log format.
	Message string `json:"message"`

	// Fields holds the entry's other fields if the log is in JSON format. In a text log they are
	// part of Message. Each value is a string, a bool, nil or a json.Number, or a json.RawMessage
	// for a list or an object.
	//
	// With MonitorOptions.Location, the field @caller holds the source file and line, even in a
	// text log.
	Fields map[string]any `json:"fields,omitempty"`
}

// MarshalJSON encodes the entry as JSON, using the names in its struct tags.
func (e LogEntry) MarshalJSON() ([]byte, error) {
	// A log can contain invalid UTF-8, which encoding/json replaces and encoding/json/v2 refuses.
	type entry LogEntry
	return json.Marshal(entry(e))
}

// Continues reports whether the line belongs to the entry before it, as most lines of a stack trace
// or of a long error do.
func (e LogEntry) Continues() bool { return e.Level == "" && continuationLine.MatchString(e.Message) }

// continuationLine matches a line that is empty or indented, optionally after the prefix that
// journalctl adds.
var continuationLine = regexp.MustCompile(`^([^\]]*\]: )?(\s|$)`)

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

// parseEntry parses a line that Nomad's logger wrote, in JSON or text format. For any other line,
// it returns an entry in which only Message is set.
func parseEntry(line string) LogEntry {
	// journalctl prefixes each line with the date, the host and "process[pid]: ". The date can be
	// in any language, so look only for the end of the prefix.
	var inJournal string
	if !isIndented(line) {
		_, inJournal, _ = strings.Cut(line, "]: ")
	}
	for _, text := range []string{line, inJournal} {
		parse := parseText
		text = strings.TrimLeft(text, " ")
		if strings.HasPrefix(text, "{") {
			parse = parseJSON
		}
		if e, ok := parse(text); ok {
			return e
		}
	}
	return LogEntry{Message: line}
}

// isIndented reports whether a line begins with white space, so that it has no prefix of journalctl.
// One space before a digit does not count, because that is how a date begins in Japanese or Korean.
func isIndented(line string) bool {
	beginsWithDate := len(line) > 1 && '0' <= line[1] && line[1] <= '9'
	return strings.HasPrefix(line, "\t") || strings.HasPrefix(line, " ") && !beginsWithDate
}

var textLevels = map[string]LogLevel{"[TRACE": LevelTrace, "[DEBUG": LevelDebug, "[INFO": LevelInfo, "[WARN": LevelWarn, "[ERROR": LevelError}

// parseText parses an entry in text format. The file and line in this example are present only with
// log_include_location:
//
//	2026-01-02T15:04:05.000Z [INFO]  agent/http.go:12: http: request complete: method=GET
func parseText(text string) (e LogEntry, ok bool) {
	// The timestamp is optional, because an agent's warning about dropped entries has none.
	if !strings.HasPrefix(text, "[") {
		at, rest, _ := strings.Cut(text, " ")
		var err error
		if e.Time, err = time.Parse("2006-01-02T15:04:05Z0700", at); err != nil {
			return e, false
		}
		text = rest
	}
	level, text, _ := strings.Cut(text, "] ")
	e.Level = textLevels[level]
	e.Message = strings.TrimLeft(text, " ")
	word, rest, found := strings.Cut(e.Message, ": ")
	if strings.Contains(word, ".go:") && !strings.Contains(word, " ") {
		e.Fields = map[string]any{"@caller": word}
		e.Message = rest
		word, rest, found = strings.Cut(rest, ": ")
	}
	const moduleChars = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_.-"
	if found && word != "" && strings.Trim(word, moduleChars) == "" {
		e.Module = word
		e.Message = rest
	}
	return e, e.Level != ""
}

func parseJSON(text string) (e LogEntry, ok bool) {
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
