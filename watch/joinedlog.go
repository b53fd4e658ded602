package watch

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/nomad-go/nomad"
)

// A joinedLog combines an agent's two logs into one. The live log (Monitor) streams the entries that
// are written while it is open, so every outage leaves a gap in it. The stored log (MonitorExport)
// is the agent's log file or journal, from which the gaps are filled.
//
// Each time the live log has been opened, a joinedLog does the following:
//
//  1. It delivers the stored entries that come after the last entry it has delivered. Meanwhile, it
//     queues the entries that arrive on the live log.
//  2. It reports Synced, with the reason if entries may be missing.
//  3. It delivers the queued entries, and then follows the live log.
//
// To deliver an entry is to pass it to the loop of LogSince's caller.
//
// The live log is opened first, so that no entry can fall between the two logs. As a result they
// overlap, and step 3 drops the entries that step 1 has delivered. An entry that cannot be
// recognized with certainty is delivered twice rather than lost.
type joinedLog struct {
	agent    *pinnedAgent
	opts     LogOptions
	minLevel nomad.LogLevel

	// position is how far the log has been delivered, and so where the next gap will start.
	position position

	// unfilled holds earlier gaps for which the agent could not send its stored log, oldest first.
	// They are requested again after the next outage, which may have been an upgrade.
	unfilled []gap

	// resume is the time that events report as LogEvent.Resume.
	resume time.Time

	// wantsEntry records whether the current entry passed the level filter. The continuation lines of
	// an entry have no level of their own, so they are delivered or dropped together with it.
	wantsEntry bool

	// lastDelivery is when the latest entry was filtered out, or the caller finished handling it.
	lastDelivery time.Time

	// missingErr is the reason why entries may be missing. It is kept until Synced has reported it.
	missingErr error

	// storedLogBegins is the time of the first stored entry, if that is later than was requested. It
	// is kept until Synced has reported it.
	storedLogBegins time.Time

	// queue holds what has arrived on the live log while the stored log was being read. If the live
	// log ended during that time, the last item is its error.
	queue []logItem

	// overlap holds the latest entries that were delivered from the stored log, so that they can be
	// dropped if they arrive on the live log too.
	overlap entryList

	// syncedAt is when Synced was last reported.
	syncedAt time.Time
}

const (
	// maxQueued is how many live entries are queued while the stored log is being read. When the queue
	// is full, LogSince stops reading the live log, and the agent may drop entries with a warning.
	maxQueued = 10_000

	// maxQueueDelay is how long queued live entries may wait, with nothing being delivered, before
	// LogSince gives up on a stored log that keeps failing.
	maxQueueDelay = time.Minute

	// maxOverlapDelay is how long after Synced the live log can still repeat a stored entry.
	maxOverlapDelay = time.Minute

	// maxEndDelay is how long after its stored log the live log of a node that has died can end. The
	// server ends both at the same moment, but they arrive on different connections.
	maxEndDelay = 250 * time.Millisecond

	// maxUnfilled is how many unfilled gaps are remembered. The oldest ones are forgotten first.
	maxUnfilled = 100

	// maxFollowing is how many entries are remembered after an unfilled gap to mark where it ends.
	maxFollowing = 100
)

// errBothLogsEnded wraps io.ErrUnexpectedEOF, so that it counts as a temporary failure.
var errBothLogsEnded = fmt.Errorf("the node's live log ended together with its stored log, which may be incomplete: %w", io.ErrUnexpectedEOF)

// read is the logReader that LogSince runs each time the live log has been opened. It fills the gaps
// from the stored log, reports Synced, and then follows the live log until that ends.
func (l *joinedLog) read(ctx context.Context, log *nomad.LogStream, emit func(LogEvent) bool) error {
	defer log.Close()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	agentNow := log.Date()
	if agentNow.IsZero() {
		agentNow = time.Now().Round(0)
	}
	live := readInBackground(ctx, itemsOf(log))

	var requestedSince time.Time
	if l.position.timestamp.IsZero() {
		// The caller wants only new entries, so there is no gap to fill yet. The live log starts at
		// the time of the request, which can be a second before the date of the response.
		l.position.timestamp = agentNow.Add(-time.Since(l.agent.liveRequestedAt))
	} else {
		// If no entry has been delivered since an earlier gap began, the new gap starts at the same
		// position and includes it. Drop such gaps, so that their entries are not read twice.
		l.unfilled = slices.DeleteFunc(l.unfilled, func(g gap) bool { return g.isOpenEnded() })
		gaps := l.gapsToFill()
		oldestGapStart := gaps[0].start.timestamp
		newestGapStart := l.position.timestamp

		interrupted, err := l.catchUp(ctx, agentNow, gaps, live, emit)
		if interrupted {
			return err
		}
		if needsAgentRestart(err) {
			l.rememberUnfilledGap()
			requestedSince = newestGapStart
		} else {
			l.unfilled = nil
			requestedSince = oldestGapStart
		}
	}
	if !l.reportSynced(requestedSince, emit) {
		return nil
	}
	return l.followLive(live, emit)
}

// gapsToFill returns the unfilled gaps, followed by the gap from the current position to the end of
// the log. They are copies, because the goroutine that reads the stored log modifies them.
func (l *joinedLog) gapsToFill() []gap {
	var gaps []gap
	for _, unfilled := range l.unfilled {
		gaps = append(gaps, unfilled.clone())
	}
	return append(gaps, gap{start: l.position.clone()})
}

// rememberUnfilledGap records a gap at the current position, to be requested again after the agent's
// next outage.
func (l *joinedLog) rememberUnfilledGap() {
	l.unfilled = append(l.unfilled, gap{start: l.position.clone()})
	if len(l.unfilled) > maxUnfilled {
		l.unfilled = l.unfilled[len(l.unfilled)-maxUnfilled:]
	}
}

// catchUp delivers the stored entries of the gaps, and queues the live entries that arrive
// meanwhile. Normally interrupted is false, and err is the error with which the stored log ended,
// if any.
//
// interrupted is true if catchUp could not finish, and the Synced event must then not be sent. That
// happens when the caller ends its loop, in which case err is nil, and when another agent responds,
// in which case err ends that loop. It also happens when both the live log and the stored log fail.
// err is then the live log's error, and the next call continues once the live log has been reopened.
func (l *joinedLog) catchUp(ctx context.Context, agentNow time.Time, gaps []gap, live <-chan logItem, emit func(LogEvent) bool) (interrupted bool, err error) {
	retryCtx, stopRetries := context.WithCancel(ctx)
	defer stopRetries()
	log := storedLog{agent: l.agent, opts: l.opts, agentNow: agentNow}
	stored := readInBackground(ctx, log.readGaps(ctx, retryCtx, gaps))

	// storedErr is the error in the latest item of the stored log. It is not recorded right away,
	// because a failure at the end of the stored log is not reported if the read is tried again later.
	var storedErr error
	liveEnded := false
	for {
		liveToQueue := live
		if len(l.queue) >= maxQueued || liveEnded {
			liveToQueue = nil
		}
		select {
		case item, ok := <-liveToQueue:
			if !ok {
				return true, nil
			}
			l.queue = append(l.queue, item)
			if item.err != nil {
				// The agent may have stopped, so there is no point in retrying its stored log now.
				liveEnded = true
				stopRetries()
			}
		case item, ok := <-stored:
			if !ok {
				if storedErr == nil && l.namesNode() {
					// A server that forwards a stored log ends it without an error if the node dies.
					// Only the end of the live log shows that.
					liveEnded = liveEnded || l.awaitEndOfLiveLog(live)
					if liveEnded {
						storedErr = errBothLogsEnded
					}
				}
				return l.finishCatchUp(ctx, liveEnded, storedErr)
			}
			l.recordMissing(storedErr)
			storedErr = item.err
			if item.err == nil && !l.deliverStored(item, emit) {
				return true, nil
			}
		}
	}
}

// namesNode reports whether the target is a client agent, whose logs a server may forward.
func (l *joinedLog) namesNode() bool { return strings.HasPrefix(l.opts.Target.String(), "node") }

// awaitEndOfLiveLog queues the items of the live log for maxEndDelay, and reports whether that log has
// ended with an error. It ignores maxQueued, because the error comes after all entries.
func (l *joinedLog) awaitEndOfLiveLog(live <-chan logItem) bool {
	timeout := time.After(maxEndDelay)
	for {
		select {
		case item, ok := <-live:
			if !ok {
				return false
			}
			l.queue = append(l.queue, item)
			if item.err != nil {
				return true
			}
		case <-timeout:
			return false
		}
	}
}

// finishCatchUp decides what happens when the stored log has ended: either Synced can be reported,
// or interrupted is true because the context has ended, another agent has responded, or the stored log
// has to be read again after an outage. Its results have the same meaning as those of catchUp.
func (l *joinedLog) finishCatchUp(ctx context.Context, liveEnded bool, storedErr error) (interrupted bool, err error) {
	if ctx.Err() != nil {
		return true, nil
	}
	if errors.Is(storedErr, errOtherAgent) {
		return true, storedErr
	}
	if liveEnded && isTemporary(storedErr) && !l.queueIsOverdue() {
		// Both logs have broken, so the agent has probably stopped. The live entries stay in the queue
		// until the agent is back and the rest of the stored log has been read.
		last := len(l.queue) - 1
		liveErr := l.queue[last].err
		l.queue = l.queue[:last]
		return true, liveErr
	}
	l.recordMissing(storedErr)
	return false, storedErr
}

// queueIsOverdue reports whether the oldest queued item has waited for maxQueueDelay, and no entry
// was delivered in that time. The queue must not be empty.
func (l *joinedLog) queueIsOverdue() bool {
	return time.Since(l.queue[0].receivedAt) >= maxQueueDelay && time.Since(l.lastDelivery) >= maxQueueDelay
}

// recordMissing keeps err, if it is not nil, as the reason why entries may be missing. A later reason
// normally replaces an earlier one.
func (l *joinedLog) recordMissing(err error) {
	if err == nil {
		return
	}
	if lateStart, ok := errors.AsType[*lateStartError](err); ok {
		l.storedLogBegins = lateStart.firstEntry
		// If the next entries show that the server is new, the error about the late start of its log
		// is withdrawn. It must not replace an earlier reason, which would then be lost too.
		if !lateStart.hadEarlierEntries && l.missingErr != nil {
			return
		}
	}
	l.missingErr = err
}

// reportSynced emits the Synced event that follows the stored entries, and reports whether to
// continue.
func (l *joinedLog) reportSynced(requestedSince time.Time, emit func(LogEvent) bool) bool {
	l.syncedAt = time.Now()
	l.resume = l.position.timestamp
	event := LogEvent{Kind: Synced, Err: l.missingErr, Since: requestedSince, Begins: l.storedLogBegins, Time: l.syncedAt.Round(0)}
	l.missingErr = nil
	l.storedLogBegins = time.Time{}
	return emit(event)
}

// followLive delivers the queued live entries, and then new ones as they arrive. It returns the error
// that ended the live log, or nil if the caller has stopped.
func (l *joinedLog) followLive(live <-chan logItem, emit func(LogEvent) bool) error {
	for len(l.queue) > 0 {
		item := l.queue[0]
		l.queue = l.queue[1:]
		if item.err != nil || !l.deliverLive(item, emit) {
			return item.err
		}
	}
	for item := range live {
		if item.err != nil || !l.deliverLive(item, emit) {
			return item.err
		}
	}
	return nil
}

// deliverStored delivers an entry of the stored log, and records how far its gap has been filled. It
// reports whether to continue.
func (l *joinedLog) deliverStored(item logItem, emit func(LogEvent) bool) bool {
	if lateStart, ok := errors.AsType[*lateStartError](l.missingErr); ok && lateStart.isExplainedBy(item.entry) {
		l.missingErr = nil
	}
	if item.gapIndex < len(l.unfilled) {
		l.unfilled[item.gapIndex].start.advance(item.entry)
	} else {
		const noMaxAge = math.MaxInt64
		l.overlap.add(item.entry, noMaxAge)
		l.advance(item.entry)
	}
	return l.deliver(item, emit)
}

// deliverLive delivers an entry of the live log, unless it is truncated or has already been delivered
// from the stored log. It reports whether to continue.
func (l *joinedLog) deliverLive(item logItem, emit func(LogEvent) bool) bool {
	if item.receivedAt.Sub(l.syncedAt) > maxOverlapDelay {
		l.overlap = nil
	}
	if isTruncated(item.entry) {
		return true
	}
	if i := l.overlap.findUnambiguous(item.entry); i >= 0 {
		l.overlap.remove(i)
		return true
	}
	l.advance(item.entry)
	return l.deliver(item, emit)
}

// advance moves the current position past entry, which is the newest entry of the log so far.
func (l *joinedLog) advance(entry nomad.LogEntry) {
	l.markEndOfUnfilledGap(entry)
	l.position.advance(entry)
	// Resume must not move past missing entries until Synced has reported them. Otherwise, a program
	// that restarts in between would never learn that they are missing.
	if l.missingErr == nil {
		l.resume = l.position.timestamp
	}
}

// markEndOfUnfilledGap remembers entry if it is one of the first entries after the newest unfilled
// gap, so that the end of that gap can later be found in the stored log.
func (l *joinedLog) markEndOfUnfilledGap(entry nomad.LogEntry) {
	if len(l.unfilled) == 0 || entry.Time.IsZero() {
		return
	}
	newest := &l.unfilled[len(l.unfilled)-1]
	if len(newest.following) >= maxFollowing {
		return
	}
	if newest.isOpenEnded() {
		// The current position must forget the entries from before the unfilled gap. Otherwise, the
		// next gap would appear to start at those entries, and the unfilled gap would be read twice.
		l.position.recent = nil
	}
	newest.following = append(newest.following, entry)
}

// deliver passes an entry to the caller, unless it is below the requested log level. It reports
// whether to continue.
func (l *joinedLog) deliver(item logItem, emit func(LogEvent) bool) bool {
	entry := item.entry
	if !entry.Continues() {
		// Lines without a level or a timestamp are delivered at every log level. Examples are a panic,
		// and the agent's warning that it has dropped entries.
		isUnstructured := entry.Level == "" || entry.Time.IsZero()
		l.wantsEntry = isUnstructured || l.minLevel.Includes(entry.Level)
	}
	if l.wantsEntry && !emit(entryEvent(entry, item.receivedAt)) {
		return false
	}
	l.lastDelivery = time.Now()
	return true
}

// A logItem is either an entry or an error that was read from the live log or the stored log.
type logItem struct {
	entry      nomad.LogEntry
	err        error
	receivedAt time.Time

	// gapIndex says which of the requested gaps an item of the stored log belongs to.
	gapIndex int
}

func itemsOf(log *nomad.LogStream) iter.Seq[logItem] {
	return func(yield func(logItem) bool) {
		for entry, err := range log.Entries() {
			if !yield(logItem{entry: entry, err: err}) {
				return
			}
		}
	}
}

// readInBackground reads a log in its own goroutine, so that the live log and the stored log can be
// read at the same time. The returned channel is closed when the log or the context ends.
func readInBackground(ctx context.Context, log iter.Seq[logItem]) <-chan logItem {
	items := make(chan logItem, 100)
	go func() {
		defer close(items)
		for item := range log {
			item.receivedAt = time.Now()
			select {
			case items <- item:
			case <-ctx.Done():
				return
			}
		}
	}()
	return items
}
