package ops

import (
	"encoding/json"
	"maps"
	"regexp"
	"strings"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/show"
)

// journalPrefix matches what journalctl puts before a line, without the final space. An indented line
// has no such prefix, but in some languages the date begins with a space and a digit.
const journalPrefix = `(?:\S| \d)[^\]]*\]:`

var (
	// continuedValue matches the prefix that Nomad's logger puts on each line of a multi-line value,
	// and any prefix that journalctl has put before it. Such lines follow a line like "args=".
	continuedValue = regexp.MustCompile(`^(?:` + journalPrefix + `)?\s+\|`)

	// multilineField matches the line that begins a multi-line value, such as "error=". It does not
	// match that line in syslog's copy of an entry, which journalctl indents further.
	multilineField = regexp.MustCompile(`^(?:` + journalPrefix + ` )?  [\w.-]+=$`)

	// notAPiece matches lines of a journal that have no level, but do not continue a split line: a
	// line of systemd, the beginning of a crash, a notice such as "==> Caught signal", and the error
	// field after a multi-line value.
	notAPiece = regexp.MustCompile(`^[^\]]*(?: systemd\[1\]: |\]: (?:(?:panic|fatal error|runtime|SIG[A-Z]+): |==> |   error=))`)
)

// multilineState records whether a log is in the middle of a secret that spans several lines: the
// value of a field, a private key, or a line that journald has split.
type multilineState struct {
	inField, inKey bool
	split          splitState

	// inTask is set in an entry about a task, and inTaskError once that entry has begun an error about
	// an artifact or a template.
	inTask, inTaskError bool
}

// beginsEntry reports whether a line certainly begins an entry. A level alone does not show that: a
// line of a script can look like it has one, and an agent's warning about dropped entries, which has
// no time either, can arrive in the middle of an entry.
func beginsEntry(e nomad.LogEntry) bool { return e.Level != "" && !e.Time.IsZero() }

// entry redacts a log entry. The caller must pass the same state for all entries of one log.
func (r redactor) entry(e nomad.LogEntry, state *multilineState) nomad.LogEntry {
	redacted := r.unsplitEntry(e, state)
	hasSecret := redacted.Message != e.Message
	if hide := state.split.advance(e, hasSecret); hide {
		redacted.Message = show.Mark
	} else if isFullPiece(e.Message) && taskField.MatchString(e.Message) {
		// A command line can end in a later piece, so a quote or a bracket in this one is not its end.
		beforeSecret, _, _ := strings.Cut(redacted.Message, show.Mark)
		redacted.Message = beforeSecret + show.Mark
	}
	return redacted
}

// unsplitEntry is like entry, but assumes that journald has not split the line.
func (r redactor) unsplitEntry(e nomad.LogEntry, state *multilineState) nomad.LogEntry {
	line := e.Message
	if beginsEntry(e) {
		*state = multilineState{split: state.split}
	}
	// Syslog's copy of an entry is not parsed, so its module is a part of the line.
	if containsAny(e.Module, taskModules) || containsAny(line, taskModules) {
		state.inTask = true
	}
	if state.inField && continuedValue.MatchString(line) {
		e.Message = r.text(continuedValue.FindString(line)) + " " + show.Mark
		return e
	}
	redactValue := r.value
	if state.inTask {
		redactValue = r.taskValue
		e.Message = r.taskText(line, state.inTaskError)
		state.inTaskError = state.inTaskError || e.Level == "" && quotingError.MatchString(line)
	} else {
		e.Message = r.text(line)
	}
	if state.inKey {
		e.Message = show.Mark
	}
	field, beginsField := strings.CutSuffix(line, "=")
	beginsSecretField := beginsField && (secretName.MatchString(field) || state.inTask && sourceName.MatchString(field))
	beginsCommand := e.Level == "" && continuedValue.MatchString(line) && execPrefix.MatchString(line)
	if beginsSecretField || beginsCommand || scriptArguments.MatchString(line) {
		state.inField = true
	} else if multilineField.MatchString(line) {
		// Only the next multi-line field or the next entry ends a value. With enable_syslog, a journal
		// has a second copy of each entry, without a level, which can land in the middle of the value.
		state.inField = false
	}
	if strings.Contains(line, "PRIVATE KEY-----") {
		state.inKey = !strings.Contains(line, "-----END")
	}
	e.Fields = maps.Clone(e.Fields)
	for name, value := range e.Fields {
		switch value := value.(type) {
		case string:
			e.Fields[name] = redactValue(name, value)
		case json.RawMessage:
			e.Fields[name] = json.RawMessage(redactValue(name, string(value)))
		case json.Number:
			e.Fields[name] = r.value(name, value.String())
		}
	}
	return e
}

// A splitState records whether a log is in the middle of a line that journald has split into pieces.
// The later pieces lack the name or the form by which a secret is recognized, so they are hidden.
type splitState struct {
	// inText is set after a full piece of text that contains a secret. The last piece cannot be told
	// from syslog's copy of another entry, so inText stays set until something else clearly begins.
	inText bool

	// inJSON is set after a full piece of an entry in JSON format.
	inJSON bool
}

// advance moves the state past a line of the log, and reports whether all of that line must be
// hidden. hasSecret says whether the other rules have found a secret in the line.
func (s *splitState) advance(e nomad.LogEntry, hasSecret bool) (hide bool) {
	isFull := isFullPiece(e.Message)
	beginsJSON := isFull && strings.Contains(e.Message, `]: {"@`)
	switch {
	case beginsEntry(e):
		// inJSON stays set, because syslog's copies of other entries can come between the pieces, and
		// in JSON format they have a level.
		s.inText = false
	case notAPiece.MatchString(e.Message):
		*s = splitState{}
	case s.inJSON || beginsJSON:
		// The first piece is hidden too, because a value that is cut off is not recognized.
		s.inJSON = isFull
		return true
	case multilineField.MatchString(e.Message):
		s.inText = false
	case s.inText:
		return true
	}
	if isFull && hasSecret {
		s.inText = true
	}
	return false
}

// isFullPiece reports whether a message has about the 48 KiB after which journald splits a line. It
// can be shorter by the entry's time, level and module, or longer by journalctl's prefix.
func isFullPiece(message string) bool {
	return len(message) >= 47<<10 && len(message) <= 49<<10
}
