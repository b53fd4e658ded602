package ops

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/watch"
)

// logPrinter prints the entries of all sources, and what is missing.
type logPrinter struct {
	call    *call
	pattern *regexp.Regexp
	follows bool
	colored bool
	column  int // width of names; 0 if they are not printed
	done    context.CancelFunc

	merging sync.WaitGroup

	mu         sync.Mutex
	left       int // how many entries are still to be printed; negative if that is not limited
	incomplete bool
	notes      map[string][]string // names by what is yet to be said about them
}

// merge prints the stored entries of all sources in the order of their times, or the last ones of them. A source that sends none for 5 s
// does not delay new entries of the others. If the result needs all stored entries, it is named and waited for.
func (p *logPrinter) merge(sources []*source) {
	type entry struct {
		from  *source
		event watch.LogEvent
	}
	var last []entry
	end := time.Now().Add(5 * time.Second)
	ended := func(s *source) bool {
		more := false
		select {
		case s.next, more = <-s.stored:
			return !more
		case <-time.After(time.Until(end)):
		}
		if p.follows && p.left < 0 {
			close(s.skipped)
			return true
		}
		select {
		case s.next, more = <-s.stored: // It was another one that has taken the time.
		default:
			p.call.note("waiting for the stored log of %s", s.name)
			s.next, more = <-s.stored
		}
		return !more
	}
	open := slices.DeleteFunc(slices.Clone(sources), ended)
	for len(open) > 0 {
		first := slices.MinFunc(open, func(a, b *source) int { return a.nextTime().Compare(b.nextTime()) })
		if p.left > 0 {
			last = append(last, entry{first, first.next})
			last = last[max(0, len(last)-p.left):]
		} else {
			p.print(first, first.next)
		}
		end = time.Now().Add(5 * time.Second)
		if ended(first) {
			open = slices.DeleteFunc(open, func(s *source) bool { return s == first })
		}
	}
	for _, e := range last {
		p.print(e.from, e.event)
	}
}

// problem reports that a part of a log is missing.
func (p *logPrinter) problem(name, why string) {
	p.mu.Lock()
	p.incomplete = true
	p.mu.Unlock()
	p.note(name, why)
}

// note says something about an agent. What several have in common within a second is said once.
func (p *logPrinter) note(name, text string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.notes) == 0 {
		time.AfterFunc(time.Second, p.report)
	}
	p.notes[text] = append(p.notes[text], name)
}

func (p *logPrinter) report() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, line := range lines(p.notes, ": ") {
		p.call.note("%s", line)
	}
	clear(p.notes)
}

// print prints an entry to standard output and an outage to standard error.
func (p *logPrinter) print(s *source, event watch.LogEvent) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.left == 0 {
		return
	}
	isEntry := event.Kind == watch.Entry
	if event.Entry.Time.IsZero() {
		event.Entry.Message = strings.ReplaceAll(event.Entry.Message, "\t", "    ") // in the stack of a panic
	} else {
		event.Entry.Time = event.Entry.Time.Local() // Agents can have different time zones.
	}
	line := event.String()
	if event.Kind == watch.Outage {
		p.call.note("%s: outage: %s", s.agent.name, brief(event.Err))
	} else if !isEntry {
		p.call.note("%s: %s", s.agent.name, line)
	}
	if p.call.Bool("json") {
		p.call.json(map[string]any{"agent": s.agent.name, "event": event})
	} else if isEntry {
		if color := colors[event.Entry.Level]; p.colored && color != "" {
			line = color + line + "\x1b[0m"
		}
		if p.column > 0 {
			line = fmt.Sprintf("%-*s  %s", p.column, s.agent.name, line)
		}
		fmt.Fprintln(p.call.out, line)
	}
	if isEntry {
		p.left--
		if p.left == 0 {
			p.done()
		}
	}
}

var colors = map[nomad.LogLevel]string{
	nomad.LevelTrace: "\x1b[90m", nomad.LevelDebug: "\x1b[90m", nomad.LevelWarn: "\x1b[33m", nomad.LevelError: "\x1b[31m",
}
