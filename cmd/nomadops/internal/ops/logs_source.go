package ops

import (
	"context"
	"errors"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/logcheck"
	"github.com/nomad-go/nomad/watch"
)

// maxReadAhead is how many stored entries of a forwarded node can wait in memory for the merge.
const maxReadAhead = 10_000

// A logSource reads the log of one agent. It hands stored entries to logPrinter.mergeStored, which
// sorts the entries of all agents by time, and prints new entries as they arrive.
type logSource struct {
	opts    logsOptions
	pattern *regexp.Regexp
	out     *logPrinter
	route   route

	// name is a copy of route.name. Other goroutines may read it while the route changes.
	name string

	// stored carries the stored entries to mergeStored, and is closed after the last one. If
	// mergeStored stops waiting for them, it closes abandoned.
	stored    chan []watch.LogEvent
	abandoned chan struct{}

	// head holds the lines of the stored entry that mergeStored has received from this source but not
	// yet printed.
	head []watch.LogEvent

	// clockOffset is how far the agent's clock is ahead of the local one. It is 0 unless the
	// difference is large enough to be measured.
	clockOffset time.Duration

	// unfilledSince is the start of the first gap that could not be filled because the agent is too
	// old to send its stored log. It is reset if the agent comes back upgraded and fills the gap.
	unfilledSince time.Time

	// outageErr is the reason for the current outage. It is nil unless an outage has begun and the
	// stored log has not been read since.
	outageErr error

	// hasSynced is set once the stored log has been read, or the reason why not has been reported.
	hasSynced bool
}

func newLogSource(opts logsOptions, r route, pattern *regexp.Regexp, out *logPrinter) *logSource {
	// Each forwarded node needs two connections to the same server, which accepts only 100 by default.
	// Reading ahead frees the stored log's connection for a node that the merge is still waiting for.
	// A source that can be dropped from the merge must not read ahead, or those entries would be lost.
	readAhead := 0
	if r.isForwardedToNode() && !out.dropsSlowSources() {
		readAhead = maxReadAhead
	}
	return &logSource{
		opts:      opts,
		pattern:   pattern,
		out:       out,
		route:     r,
		name:      r.name,
		stored:    make(chan []watch.LogEvent, readAhead),
		abandoned: make(chan struct{}),
	}
}

// read prints the agent's log until the context ends or, with -follow=false, until the stored entries
// end. It returns an error if the log cannot be read at all.
func (s *logSource) read(ctx context.Context) error {
	closeStored := sync.OnceFunc(func() { close(s.stored) })
	defer closeStored()
	if !s.opts.follow && s.route.isForwardedToServer() {
		// Only stored entries are wanted, and Nomad cannot forward a request for those.
		return s.route.directErr
	}
	// An agent that has not responded at its own address can hold up the others, so it takes part in
	// the merge only if it may send stored entries.
	maySendStored := !s.opts.since.IsZero() && !s.route.isForwardedToServer()
	merging := s.route.directErr == nil || maySendStored
	if !merging {
		closeStored()
	}

	level, _ := nomad.ParseLogLevel(s.opts.level) // The flag has validated the level.
	logOpts := watch.LogOptions{
		Level:   level,
		Target:  s.route.target,
		Service: s.opts.service,
	}
	since, clockErr := s.startOnAgentClock(ctx)
	if isTimeout(clockErr) && s.route.hasOnlyAddress() {
		// The agent hangs, and the others must not wait for the request for its log to time out too.
		merging = false
		closeStored()
	}
	// An agent that has missed the merge can still send its stored entries. -n wants the latest of
	// them, so they are held back until the last one has arrived, or until read returns.
	count := int(s.opts.count)
	holdBack := count > 0 && !since.IsZero()
	var held [][]watch.LogEvent
	pass := func(lines ...watch.LogEvent) {
		if merging {
			select {
			case s.stored <- lines:
				return
			case <-s.abandoned:
			}
		}
		if holdBack && lines[0].Kind == watch.Entry {
			held = lastOf(append(held, lines), count)
			return
		}
		// Wait until the stored entries of all agents are printed, so that the output stays in order.
		s.out.merging.Wait()
		s.out.print(s.name, lines...)
	}
	selector := entrySelector{pattern: s.pattern, pass: pass, reportCut: func() {
		s.out.reportMissing(s.name, "some lines of an entry are missing, because it is too long for -grep")
	}}

	// phase is the kind of the latest event that was not an entry. New entries follow Synced, and all
	// others are stored ones.
	var phase watch.Kind
	defer func() {
		if !merging && !holdBack {
			selector.flush()
		}
		// If the agent is down and has sent fewer entries than -n allows, they are all that there is
		// to print, and its outage sets the exit code.
		isAllThereIs := phase == watch.Outage && len(held) < count
		if len(held) > 0 && ctx.Err() != nil && !isAllThereIs {
			s.out.withholdLatest()
		}
		s.out.printLatest(s.name, slices.Concat(held...))
	}()
	if s.route.target == (nomad.Target{}) {
		// The route has found no load balancer. Its log continues with whichever agent comes back at
		// the address, such as a node that was set up again.
		ctx = logcheck.Skip(ctx)
	}
	isFirst := true
	for event, err := range watch.LogSince(ctx, &s.route, since, logOpts) {
		rejected := isFirst && s.isRejection(event.Err)
		isFirst = false
		// This comes first, because with -n, closeStored can end the context before the event is reported.
		if ctx.Err() != nil {
			return nil
		}
		if event.Kind == watch.Entry {
			isNew := phase == watch.Synced
			if isNew && isDropWarning(event.Entry) {
				s.out.reportMissing(s.name, "entries are missing: the agent has dropped them, because they were not read fast enough")
			}
			selector.add(event)
			// -n counts whole entries, so with it a stored entry waits for any further lines.
			if isNew || count == 0 {
				selector.flush()
			}
			continue
		}

		selector.flush()
		phase = event.Kind
		merging = false
		closeStored()
		switch {
		case err != nil:
			return err
		case event.Kind == watch.Outage && (rejected || !s.opts.follow):
			return event.Err
		case event.Kind == watch.Synced:
			s.outageErr = nil
			s.hasSynced = true
			s.reportGaps(event, level)
			s.out.printLatest(s.name, slices.Concat(held...))
			holdBack = false
			held = nil
			if !s.opts.follow {
				return nil
			}
			continue
		case event.Kind == watch.Outage:
			s.outageErr = event.Err
		}
		pass(event)
	}
	return nil
}

// isDropWarning reports whether an entry of a live log is the warning that an agent sends in place of
// the entries that it has dropped. Unlike an ordinary entry, it has no timestamp.
func isDropWarning(entry nomad.LogEntry) bool {
	return entry.Time.IsZero() && entry.Level == nomad.LevelWarn && strings.HasPrefix(entry.Message, "Monitor dropped ")
}

// startOnAgentClock returns the time of -since on the agent's clock. If that clock is wrong, it also
// tells the operator and sets clockOffset. If it cannot be read, the result is the local time,
// together with the error.
func (s *logSource) startOnAgentClock(ctx context.Context) (time.Time, error) {
	since, err := s.route.toAgentClock(ctx, s.opts.since)
	offset := since.Sub(s.opts.since)
	// The clock was read from whichever agent received the request. If the route is forwarded, that
	// is another agent, so the offset is only reported for an agent that has responded itself.
	isOwnClock := s.route.self != nil || s.route.hasOnlyAddress()
	if note := clockNote(offset); note != "" && isOwnClock {
		s.clockOffset = offset
		s.out.note(s.name, note+", and its entries show its own time")
	}
	return since, err
}

// isRejection reports whether the first request for a log failed in a way that waiting will not fix:
// the token was refused, the address has the wrong scheme, or the node does not exist. A server that
// is not found may only be down.
func (s *logSource) isRejection(err error) bool {
	isKnownServer := s.route.status != ""
	isRefused := errors.Is(err, nomad.ErrPermissionDenied) || errors.Is(err, http.ErrSchemeMismatch)
	return isRefused || errors.Is(err, nomad.ErrNotFound) && !isKnownServer
}

// reportGaps tells the operator which entries may be missing after the stored log has been read.
func (s *logSource) reportGaps(synced watch.LogEvent, wanted nomad.LogLevel) {
	mayBeMissing := func(reason string) string {
		return watch.LogEvent{Kind: watch.Synced, Since: synced.Since, Err: errors.New(reason)}.String()
	}
	switch {
	case errors.Is(synced.Err, nomad.ErrUnsupported):
		if s.unfilledSince.IsZero() {
			s.unfilledSince = synced.Since
		}
		s.out.note(s.name, mayBeMissing(explainBriefly(synced.Err)))
	case synced.Err != nil:
		s.out.reportMissing(s.name, mayBeMissing(explainBriefly(synced.Err)))
	case !s.unfilledSince.IsZero() && synced.Since.Equal(s.unfilledSince):
		s.unfilledSince = time.Time{}
		s.out.note(s.name, "the entries since "+synced.Since.Format(time.RFC3339)+" are no longer missing")
	case lateStartNote(synced) != "":
		s.out.note(s.name, lateStartNote(synced))
	}
	if stored := s.storedLevel(); !synced.Since.IsZero() && !stored.Includes(wanted) {
		s.out.reportMissing(s.name, mayBeMissing("its log_level stores only "+string(stored)+" and above"))
	}
}

// storedLevel returns the lowest level in the agent's stored log. If the agent has not reported its
// configuration, it returns Nomad's default.
func (s *logSource) storedLevel() nomad.LogLevel {
	if s.route.self != nil {
		if level, err := nomad.ParseLogLevel(s.route.self.Config.LogLevel); err == nil {
			return level
		}
	}
	return nomad.LevelInfo
}

// reportUnreadStoredLog tells the operator if -n was reached before the agent's stored log was read.
// That log may have later entries than the ones that were printed.
func (s *logSource) reportUnreadStoredLog() {
	if s.hasSynced || s.opts.since.IsZero() || s.out.remaining != 0 {
		return
	}
	reason := "it did not arrive in time"
	if s.outageErr != nil {
		reason = explainBriefly(s.outageErr)
	} else if s.route.isForwardedToServer() || s.route.hasOnlyAddress() {
		reason = explainBriefly(s.route.directErr)
	}
	s.out.reportMissing(s.name, "its stored log was not read, so the latest entries may be missing: "+reason)
}

// lacksEntries reports whether the log ended with a gap that was never filled. An outage does not
// count if all entries that -n asked for have been printed.
func (s *logSource) lacksEntries() bool {
	return !s.unfilledSince.IsZero() || s.outageErr != nil && s.out.remaining != 0
}

// headTime returns when the source's next stored entry was written, on the local clock.
func (s *logSource) headTime() time.Time { return s.head[0].Entry.Time.Add(-s.clockOffset) }
