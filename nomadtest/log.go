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

// maxHistory is the minimum number of log entries that an agent keeps.
const maxHistory = 1000

// isLevel reports whether agents accept a name as the level of a live log.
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
		if value == "" || strings.ContainsFunc(value, func(r rune) bool { return r < '-' || r > '~' }) { // such as a space, & and µ
			value = strconv.Quote(value)
		}
		fmt.Fprintf(&line, " %v=%s", e.fields[i], value)
	}
	return line.String() + "\n"
}

// object formats an entry as a line of a JSON log. Values that JSON does not support are written as strings.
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

// emit is Log with the lock held.
func (a *machine) emit(level, module, message string, fields ...any) {
	if n := len(fields); n%2 != 0 {
		fields = append(fields[:n-1:n-1], "EXTRA_VALUE_AT_END", fields[n-1])
	}
	e := entry{time.Now().UTC(), level, module, message, fields}
	if nomad.LevelInfo.Includes(nomad.LogLevel(level)) { // log_level is INFO
		if len(a.history) == 0 && a.server { // By this entry readers know that the log of a server has no earlier part.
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
// level is trace, debug, info, warn or error; Log panics on any other level. fields are alternating names and values, as in log/slog.
func (a *machine) Log(level, module, message string, fields ...any) {
	panicUnless(isLevel(level) && level != "off", "level %q: want trace, debug, info, warn or error", level)
	mu.Lock()
	defer mu.Unlock()
	a.emit(level, module, message, fields...)
}

// subscribe returns a listener. stop ends the subscription.
func (a *machine) subscribe() (l *listener, stop func()) {
	l = &listener{entries: make(chan entry, 512)}
	a.listeners = append(a.listeners, l)
	return l, func() {
		mu.Lock()
		defer mu.Unlock()
		a.listeners = slices.DeleteFunc(a.listeners, func(other *listener) bool { return other == l })
	}
}
