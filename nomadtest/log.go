package nomadtest

import (
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/nomad-go/nomad"
)

// maxHistory bounds the log entries that an agent keeps. When the agent has twice this number, it
// drops the older half.
const maxHistory = 1000

// isLevel reports whether name is a log level that agents accept for a log stream.
func isLevel(name string) bool { return nomad.LevelTrace.Includes(nomad.LogLevel(name)) }

// text formats an entry as a line of a text log.
func (e entry) text() string {
	var line strings.Builder
	fmt.Fprintf(&line, "%s %-7s %s: %s", e.at.Format("2006-01-02T15:04:05.000Z07:00"), "["+strings.ToUpper(e.level)+"]", e.module, e.message)
	for i := 0; i+1 < len(e.fields); i += 2 {
		if i == 0 {
			line.WriteByte(':')
		}
		value := fmt.Sprint(e.fields[i+1])
		if value == "" || strings.ContainsFunc(value, func(r rune) bool { return r < '-' || r > '~' }) {
			// Quote values that are empty or contain characters such as a space, & or µ.
			value = strconv.Quote(value)
		}
		fmt.Fprintf(&line, " %v=%s", e.fields[i], value)
	}
	return line.String() + "\n"
}

// jsonLine formats an entry as a line of a JSON log. Values that cannot be encoded as JSON are
// written as strings.
func (e entry) jsonLine() string {
	object := map[string]any{"@level": e.level, "@message": e.message, "@module": e.module,
		"@timestamp": e.at.Format("2006-01-02T15:04:05.000000Z07:00")}
	for i := 0; i+1 < len(e.fields); i += 2 {
		value := e.fields[i+1]
		if _, err := json.Marshal(value); err != nil {
			value = fmt.Sprint(value)
		}
		object[fmt.Sprint(e.fields[i])] = value
	}
	encoded, _ := json.Marshal(object)
	return string(encoded) + "\n"
}

// emit is like Log, but the caller must hold mu.
func (a *machine) emit(level, module, message string, fields ...any) {
	if n := len(fields); n%2 != 0 {
		fields = append(fields[:n-1:n-1], "EXTRA_VALUE_AT_END", fields[n-1])
	}
	e := entry{time.Now().UTC(), level, module, message, fields}
	if nomad.LevelInfo.Includes(nomad.LogLevel(level)) {
		// The history keeps only the entries that an agent with log_level INFO would write.
		if len(a.history) == 0 && a.server {
			// A real server logs this entry at startup. It tells readers that they have reached the
			// beginning of the log.
			a.history = append(a.history, entry{e.at, "info", "nomad.raft", "initial configuration", []any{"index", 0, "servers", []string{}}})
		}
		if len(a.history) == 2*maxHistory {
			a.history = slices.Clone(a.history[maxHistory:])
		}
		a.history = append(a.history, e)
	}
	for _, listener := range a.listeners {
		select {
		case listener.entries <- e:
		default:
			listener.dropped.Add(1)
		}
	}
}

// Log adds an entry to the agent's log, where log streams and MonitorExport pick it up.
//
// The level must be trace, debug, info, warn or error; Log panics on any other level. The fields
// are alternating names and values, as in log/slog.
func (a *machine) Log(level, module, message string, fields ...any) {
	panicUnless(isLevel(level) && level != "off", "level %q: want trace, debug, info, warn or error", level)
	mu.Lock()
	defer mu.Unlock()
	a.emit(level, module, message, fields...)
}

// subscribe returns a listener for the agent's new log entries, and a function that ends the
// subscription. The caller must hold mu when it calls subscribe, but not when it calls stop.
func (a *machine) subscribe() (l *listener, stop func()) {
	l = &listener{entries: make(chan entry, 512)}
	a.listeners = append(a.listeners, l)
	return l, func() {
		mu.Lock()
		defer mu.Unlock()
		a.listeners = slices.DeleteFunc(a.listeners, func(other *listener) bool { return other == l })
	}
}
