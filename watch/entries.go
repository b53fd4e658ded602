package watch

import (
	"encoding/json"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/nomad-go/nomad"
)

// entries are entries of one log, with which those of another log are compared.
type entries []nomad.LogEntry

// add adds an entry. It removes the first ones that are older than a limit, but keeps 100, and it keeps no more than 10,000.
func (l *entries) add(e nomad.LogEntry, limit time.Duration) {
	*l = append(*l, e)
	for n := len(*l); n > 10_000 || n > 100 && e.Time.Sub((*l)[0].Time).Abs() > limit; n-- {
		*l = (*l)[1:]
	}
}

// take removes the entry with an index and returns it, if there is one.
func (l *entries) take(i int) (e nomad.LogEntry, isThere bool) {
	if i < 0 {
		return e, false
	}
	e = (*l)[i]
	copy((*l)[1:], (*l)[:i]) // It is one of the first, because the logs have nearly the same order.
	*l = (*l)[1:]
	return e, true
}

// An agent gives an entry another time in each of its logs, first in the stored one.
const (
	timeDifference = 200 * time.Millisecond // more than they are apart
	timeUnit       = time.Millisecond       // of a log in text
)

// find returns the index of the first entry that is the same as e, with a time from earlier to later than that of e, or -1.
func (l entries) find(e nomad.LogEntry, earlier, later time.Duration) int {
	from, to := e.Time.Add(-earlier), e.Time.Add(later)
	for i := range l {
		if other := &l[i]; !other.Time.Before(from) && !other.Time.After(to) && isSame(e, *other) {
			return i
		}
	}
	return -1
}

// findOnly returns the index of the entry that is certainly the same as e, and not another one with the same text, or -1.
func (l entries) findOnly(e nomad.LogEntry) int {
	if i := l.find(e, timeUnit, timeUnit); i >= 0 {
		return i
	}
	i := l.find(e, timeDifference, timeDifference)
	if i >= 0 && slices.ContainsFunc(l[i+1:], func(other nomad.LogEntry) bool { return isSame(e, other) }) {
		return -1
	}
	return i
}

// isSame reports whether entries of two logs are the same but for the time. Either of them can be in JSON, and the other one in text.
func isSame(a, b nomad.LogEntry) bool {
	if a.Level != b.Level || a.Module != b.Module {
		return false
	}
	if strings.Contains(a.Message, "\n") != strings.Contains(b.Message, "\n") { // In text the rest is on the next lines.
		return firstLine(a.Message) == firstLine(b.Message)
	}
	a.Fields, b.Fields = commonFields(a), commonFields(b)
	if len(a.Fields) == 0 {
		a, b = b, a
	}
	if len(a.Fields) == 0 || len(b.Fields) > 0 {
		a.Time, b.Time = time.Time{}, time.Time{}
		return a.String() == b.String()
	}
	fields, isSame := strings.CutPrefix(b.Message, a.Message+":")
	return isSame && hasFields(fields, a.Fields)
}

func firstLine(text string) string {
	line, _, _ := strings.Cut(text, "\n")
	return strings.TrimSuffix(line, "\r")
}

// hasLongField reports whether a field has several lines. A log in text has such a field, and those behind it, on the next lines.
func hasLongField(fields map[string]any) bool {
	for _, value := range fields {
		if text, _ := value.(string); strings.Contains(text, "\n") {
			return true
		}
	}
	return false
}

// commonFields returns the fields that an entry has in each log, without those such as @caller.
func commonFields(e nomad.LogEntry) map[string]any {
	isOwn := func(name string, _ any) bool { return strings.HasPrefix(name, "@") }
	for name := range e.Fields {
		if isOwn(name, nil) {
			fields := maps.Clone(e.Fields)
			maps.DeleteFunc(fields, isOwn)
			return fields
		}
	}
	return e.Fields
}

// hasFields reports whether a text such as ` path=/v1/jobs duration=1.5ms` has these fields.
func hasFields(text string, fields map[string]any) bool {
	isCut := hasLongField(fields)
	for name, value := range fields {
		_, inText, found := strings.Cut(text, " "+name+"=")
		if !found && !isCut || found && !isValue(value, inText) {
			return false
		}
	}
	return true
}

// isValue reports whether a text begins with a value. It does not compare lists and objects.
func isValue(value any, text string) bool {
	word, _, _ := strings.Cut(text, " ")
	if quoted, err := strconv.QuotedPrefix(text); err == nil {
		word, _ = strconv.Unquote(quoted)
	}
	switch value := value.(type) {
	case string:
		return word == value
	case json.Number:
		if duration, err := time.ParseDuration(word); err == nil { // JSON has it in nanoseconds.
			word = strconv.FormatInt(int64(duration), 10)
		}
		return word == value.String()
	}
	return true
}
