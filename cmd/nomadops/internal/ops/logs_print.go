package ops

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/show"
	"github.com/nomad-go/nomad/watch"
)

// mergePatience is how long the merge of stored entries waits for a slow agent before it either
// continues without that agent or tells the operator what it is waiting for.
const mergePatience = 5 * time.Second

var levelColors = map[nomad.LogLevel]string{
	nomad.LevelTrace: colorGray,
	nomad.LevelDebug: colorGray,
	nomad.LevelWarn:  colorYellow,
	nomad.LevelError: colorRed,
}

// A logPrinter prints the log entries of several agents, and notes about entries that are missing.
// It is safe for concurrent use.
type logPrinter struct {
	out     *printer
	follow  bool
	colored bool

	// nameWidth is the width of the column with the agents' names. It is 0 for a single agent, whose
	// name is not printed.
	nameWidth int

	// stop ends the subcommand when all entries that -n asked for have been printed.
	stop context.CancelFunc

	// merging is done when mergeStored has returned.
	merging sync.WaitGroup

	// canceled is closed when the subcommand's context has ended, so that an operator who interrupts
	// it does not have to wait for all the entries that the sources have read ahead.
	canceled <-chan struct{}

	mu sync.Mutex
	// remaining is the number of entries that may still be printed, or negative without -n.
	remaining    int
	incomplete   bool
	pendingNotes namesByMessage

	// isWithheld is set if -n was interrupted in the middle of a stored log. Nothing is printed after
	// that, because the entries that have been read are not the latest ones.
	isWithheld bool
}

func newLogPrinter(opts logsOptions, out *printer, agentNames []string, stop context.CancelFunc) *logPrinter {
	p := &logPrinter{
		out:          out,
		follow:       opts.follow,
		colored:      useColor(opts, out),
		stop:         stop,
		remaining:    -1,
		pendingNotes: namesByMessage{},
	}
	if opts.count > 0 {
		p.remaining = int(opts.count)
	}
	if len(agentNames) > 1 {
		for _, name := range agentNames {
			p.nameWidth = max(p.nameWidth, utf8.RuneCountInString(show.Line(name)))
		}
	}
	return p
}

// mergeStored prints the stored entries of all sources in chronological order. With -n, it prints only
// the latest ones.
func (p *logPrinter) mergeStored(sources []*logSource) {
	var open []*logSource
	// The requests for a server's log file and for its journal each wait for checkNotBalanced first.
	deadline := time.Now().Add(mergePatience + 2*directTimeout)
	for _, source := range sources {
		if p.advance(source, deadline) {
			open = append(open, source)
		}
	}

	type namedEntry struct {
		agent string
		lines []watch.LogEvent
	}
	var latest []namedEntry
	for len(open) > 0 {
		oldest := slices.MinFunc(open, func(a, b *logSource) int { return a.headTime().Compare(b.headTime()) })
		if p.remaining > 0 {
			latest = append(latest, namedEntry{oldest.name, oldest.head})
			latest = lastOf(latest, p.remaining)
		} else if !p.isCanceled() {
			p.print(oldest.name, oldest.head...)
		}
		if !p.advance(oldest, time.Now().Add(mergePatience)) {
			open = slices.DeleteFunc(open, func(source *logSource) bool { return source == oldest })
		}
	}
	if p.remaining > 0 && p.isCanceled() {
		p.withholdLatest()
	}
	for _, entry := range latest {
		p.print(entry.agent, entry.lines...)
	}
}

func (p *logPrinter) isCanceled() bool {
	select {
	case <-p.canceled:
		return true
	default:
		return false
	}
}

// withholdLatest keeps -n from printing any more entries. It is called if the subcommand ends in the
// middle of a stored log, because the last entries that have been read are then not the latest ones.
func (p *logPrinter) withholdLatest() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.isWithheld = true
}

// advance receives the next stored entry of a source into source.head, and reports whether there was
// one. A source that misses the deadline is dropped from the merge, so that it does not delay the new
// entries of other agents. With -n or -follow=false the result depends on every stored entry, so
// advance keeps waiting instead.
func (p *logPrinter) advance(source *logSource, deadline time.Time) (ok bool) {
	select {
	case source.head, ok = <-source.stored:
		return ok
	case <-time.After(time.Until(deadline)):
	}
	select {
	case source.head, ok = <-source.stored:
		// This source is ready, and the time was used up by another one.
		return ok
	default:
	}
	if p.dropsSlowSources() {
		close(source.abandoned)
		return false
	}
	p.out.note("waiting for the stored log of %s", source.name)
	source.head, ok = <-source.stored
	return ok
}

// dropsSlowSources reports whether the merge continues without a source that misses its deadline.
func (p *logPrinter) dropsSlowSources() bool { return p.follow && p.remaining < 0 }

// printLatest prints the stored entries of an agent that has missed the merge. It waits until the
// merge is done, and then prints as many of the latest entries as -n still allows.
func (p *logPrinter) printLatest(agent string, lines []watch.LogEvent) {
	if len(lines) == 0 {
		return
	}
	p.merging.Wait()
	// The lock is held throughout, or another agent could use up -n before the last entry is printed.
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, entry := range lastOf(splitEntries(lines), p.remaining) {
		p.printLocked(agent, entry)
	}
}

// lastOf returns the last n entries, or all of them if there are fewer.
func lastOf[E any](entries []E, n int) []E { return entries[max(0, len(entries)-n):] }

// reportMissing is like note, but also marks the result as incomplete, which sets the exit code.
func (p *logPrinter) reportMissing(agent, reason string) {
	p.mu.Lock()
	p.incomplete = true
	p.mu.Unlock()
	p.note(agent, reason)
}

// note queues a note about an agent. Notes are printed after a delay of up to a second, so that the
// same note about several agents can be combined into one line.
func (p *logPrinter) note(agent, text string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.pendingNotes) == 0 {
		time.AfterFunc(time.Second, p.flushNotes)
	}
	p.pendingNotes.add(text, agent)
}

func (p *logPrinter) flushNotes() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, line := range p.pendingNotes.lines(": ") {
		p.out.note("%s", line)
	}
	clear(p.pendingNotes)
}

// print prints the lines of a log entry to standard output, or the start or end of an outage to
// standard error. With -json, every event is also printed to standard output.
func (p *logPrinter) print(agent string, lines ...watch.LogEvent) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.printLocked(agent, lines)
}

// printLocked is like print, but the caller must hold p.mu.
func (p *logPrinter) printLocked(agent string, lines []watch.LogEvent) {
	if p.remaining == 0 || p.isWithheld {
		return
	}
	for _, line := range lines {
		p.printLine(agent, line)
	}
	if lines[0].Kind == watch.Entry {
		p.remaining--
		if p.remaining == 0 {
			p.stop()
		}
	}
}

func (p *logPrinter) printLine(agent string, event watch.LogEvent) {
	if event.Entry.Time.IsZero() {
		// A line without a timestamp may be part of a stack trace, whose tabs would be escaped.
		event.Entry.Message = strings.ReplaceAll(event.Entry.Message, "\t", "    ")
	} else {
		// Agents can be in different time zones, so all times are converted to the local one.
		event.Entry.Time = event.Entry.Time.Local()
	}

	isEntry := event.Kind == watch.Entry
	if event.Kind == watch.Outage {
		p.out.note("%s: outage: %s", agent, explainBriefly(event.Err))
	} else if !isEntry {
		p.out.note("%s: %s", agent, event.String())
	}
	if p.out.json {
		p.out.printJSON(map[string]any{"agent": agent, "event": event})
	} else if isEntry {
		fmt.Fprintln(p.out.stdout, p.formatEntry(agent, event))
	}
}

func (p *logPrinter) formatEntry(agent string, event watch.LogEvent) string {
	line := event.String()
	if color := levelColors[event.Entry.Level]; p.colored && color != "" {
		line = color + line + colorReset
	}
	if p.nameWidth > 0 {
		line = fmt.Sprintf("%-*s  %s", p.nameWidth, show.Line(agent), line)
	}
	return line
}
