package watch

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"math"
	"slices"
	"time"

	"github.com/nomad-go/nomad"
)

// joinedLog is the log of an agent without the gaps that the live log has.
//
// When the live log is open, it has all new entries. They wait until the missing ones have been read, which the stored log has behind the last
// entries that were returned. The stored log also has the first of the new entries. These are dropped when they come a second time.
//
// So an entry that is not recognized comes twice, and none gets lost.
type joinedLog struct {
	agent *sameAgent
	opts  LogOptions
	level nomad.LogLevel // the lowest one that is wanted

	place
	unfilled []gap      // earlier gaps, for which the agent could not send its stored log
	resume   time.Time  // LogEvent.Resume
	isWanted bool       // the last entry
	returned time.Time  // when the loop went on after it
	doubt    error      // why entries may be missing before the last one, until Synced says so
	begins   time.Time  // LogEvent.Begins, until Synced says so
	waiting  []received // new entries, and maybe why the live log has ended
	copies   entries    // entries of the stored log that may also come with the live one
	synced   time.Time  // when the stored log had been read
}

const (
	// maxWaiting is how many new entries can wait. If there are more, the agent drops entries, and logs that it did.
	maxWaiting = 10_000
	// dropNotice is more than the time until an agent logs that. If it is killed before, the stored log has these entries.
	dropNotice = 4 * time.Second
	// maxUnfilled is how many gaps are remembered, and maxNext how many entries behind each.
	maxUnfilled, maxNext = 100, 100
)

// read is the logReader of LogSince.
func (l *joinedLog) read(ctx context.Context, log *nomad.LogStream, emit func(LogEvent) bool) error {
	defer log.Close()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	now := log.Date()
	if now.IsZero() {
		now = time.Now().Round(0)
	}
	live := receive(ctx, func(yield func(received) bool) {
		log.Entries()(func(e nomad.LogEntry, err error) bool { return yield(received{LogEntry: e, err: err}) })
	})
	since := l.since
	if since.IsZero() {
		l.since = now.Add(-time.Since(l.agent.requested)) // The log begins with the request, and the response can be a second later.
	} else {
		gaps := l.gaps()
		earliest := gaps[0].since
		ended, failure := l.catchUp(ctx, now, gaps, live, emit)
		if ended {
			return failure
		}
		if needsRestart(failure) {
			l.unfilled = append(l.unfilled, gap{place: l.place}.clone())
			l.unfilled = l.unfilled[max(0, len(l.unfilled)-maxUnfilled):]
		} else {
			l.unfilled, since = nil, earliest
		}
	}
	l.synced, l.resume = time.Now(), l.since
	if !emit(LogEvent{Kind: Synced, Err: l.doubt, Since: since, Begins: l.begins, Time: l.synced.Round(0)}) {
		return nil
	}
	l.doubt, l.begins = nil, time.Time{}
	for len(l.waiting) > 0 {
		e := l.waiting[0]
		l.waiting = l.waiting[1:]
		if e.err != nil || !l.useNew(e, emit) {
			return e.err
		}
	}
	for e := range live {
		if e.err != nil || !l.useNew(e, emit) {
			return e.err
		}
	}
	return nil
}

// gaps returns copies of the unfilled gaps, and last the gap behind the last entry.
func (l *joinedLog) gaps() []gap {
	l.unfilled = slices.DeleteFunc(l.unfilled, func(g gap) bool { return len(g.next) == 0 }) // It is a part of the last gap.
	var gaps []gap
	for _, g := range l.unfilled {
		gaps = append(gaps, g.clone())
	}
	return append(gaps, gap{place: l.place}.clone())
}

// catchUp emits the entries of the gaps, while new ones are waiting. It returns why the stored log could not be read to its end. If the live
// log has ended before that, or the loop was left, ended is true, and the error is the result of the logReader.
func (l *joinedLog) catchUp(ctx context.Context, now time.Time, gaps []gap, live <-chan received, emit func(LogEvent) bool) (ended bool, err error) {
	isLive, liveEnded := context.WithCancel(ctx)
	defer liveEnded()
	s := storedLog{agent: l.agent, opts: l.opts, now: now}
	stored := receive(ctx, s.missing(ctx, isLive, gaps))
	var failure error // the last thing that came, if that is an error
	for {
		next := live
		if len(l.waiting) >= maxWaiting || isLive.Err() != nil {
			next = nil
		}
		select {
		case e, isOpen := <-next:
			if !isOpen {
				return true, nil
			}
			l.waiting = append(l.waiting, e)
			if e.err != nil {
				liveEnded()
			}
		case e, isOpen := <-stored:
			switch {
			case isOpen:
				l.addDoubt(failure)
				failure = e.err
				if e.err == nil && !l.useStored(e, emit) {
					return true, nil
				}
			case ctx.Err() != nil:
				return true, nil
			case isLive.Err() != nil && isTemporary(failure) && min(time.Since(l.waiting[0].at), time.Since(l.returned)) < maxSilence:
				// The agent has stopped, and the rest is read when it is back. But new entries do not wait for ever.
				last := len(l.waiting) - 1
				err, l.waiting = l.waiting[last].err, l.waiting[:last]
				return true, err
			default:
				l.addDoubt(failure)
				return false, failure
			}
		}
	}
}

// addDoubt keeps why entries may be missing. A late beginning, which the next entries may explain, does not replace another reason.
func (l *joinedLog) addDoubt(err error) {
	late, isLate := errors.AsType[*lateBeginning](err)
	if isLate {
		l.begins = late.first
	}
	if isLate && !late.hadEntries {
		l.doubt = cmp.Or(l.doubt, err)
	} else {
		l.doubt = cmp.Or(err, l.doubt)
	}
}

// useStored uses an entry of the stored log. It returns whether to continue.
func (l *joinedLog) useStored(e received, emit func(LogEvent) bool) bool {
	if late, isLate := errors.AsType[*lateBeginning](l.doubt); isLate && late.isExplainedBy(e.LogEntry) {
		l.doubt = nil
	}
	if e.gap < len(l.unfilled) {
		l.unfilled[e.gap].advance(e.LogEntry)
	} else {
		l.copies.add(e.LogEntry, math.MaxInt64)
		l.advance(e.LogEntry)
	}
	return l.use(e, emit)
}

// useNew uses an entry of the live log, unless the stored log had it. It returns whether to continue.
func (l *joinedLog) useNew(e received, emit func(LogEvent) bool) bool {
	if e.at.Sub(l.synced) > time.Minute {
		l.copies = nil // They would have come long ago.
	}
	if isCut(e.LogEntry) {
		return true
	}
	if _, isCopy := l.copies.take(l.copies.findOnly(e.LogEntry)); isCopy {
		return true
	}
	l.advance(e.LogEntry)
	return l.use(e, emit)
}

// advance notes the latest entry of the log.
func (l *joinedLog) advance(e nomad.LogEntry) {
	if n := len(l.unfilled); n > 0 && len(l.unfilled[n-1].next) < maxNext && !e.Time.IsZero() {
		before := &l.unfilled[n-1]
		if len(before.next) == 0 {
			l.last = nil // What is missing behind those entries belongs to that gap.
		}
		before.next = append(before.next, e)
	}
	l.place.advance(e)
	if l.doubt == nil { // Otherwise a program that restarts before Synced would not hear of the doubt.
		l.resume = l.since
	}
}

// use emits an entry if its level is wanted. It returns whether to continue.
func (l *joinedLog) use(e received, emit func(LogEvent) bool) bool {
	if !e.Continues() { // Otherwise it belongs to the entry before.
		isPlain := e.Level == "" || e.Time.IsZero() // such as a panic, or the message that the agent has dropped entries
		l.isWanted = isPlain || l.level.Includes(e.Level)
	}
	goesOn := !l.isWanted || emit(newEntry(e.LogEntry, e.at))
	l.returned = time.Now()
	return goesOn
}

// received is an entry of a log, or why the log has ended.
type received struct {
	nomad.LogEntry
	err error
	at  time.Time
	gap int // the index of the gap that an entry of the stored log is in
}

// receive reads a log in the background, so that two can be read at once.
func receive(ctx context.Context, log iter.Seq[received]) <-chan received {
	entries := make(chan received, 100)
	go func() {
		defer close(entries)
		for e := range log {
			e.at = time.Now()
			select {
			case entries <- e:
			case <-ctx.Done():
				return
			}
		}
	}()
	return entries
}
