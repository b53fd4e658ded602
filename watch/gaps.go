package watch

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/nomad-go/nomad"
)

// place is how far a log has been returned.
type place struct {
	last  entries   // the last entries, also those of levels that are not wanted
	since time.Time // the time of the last one, or when the log begins; by the agent's clock
}

func (p *place) advance(e nomad.LogEntry) {
	p.last.add(e, dropNotice)
	if !e.Time.IsZero() {
		p.since = e.Time
	}
}

// gap is a part of a log that has not been returned.
type gap struct {
	place         // where it begins
	next  entries // the first entries behind it; none if it reaches to the end of the log
}

func (g gap) clone() gap {
	return gap{place{slices.Clone(g.last), g.since}, slices.Clone(g.next)}
}

// endsBefore reports whether a line of the stored log is behind the gap. The time decides if the log does not store the next entries.
func (g *gap) endsBefore(line nomad.LogEntry) bool {
	return len(g.next) > 0 && !line.Time.IsZero() && (g.next.findOnly(line) >= 0 || line.Time.After(g.next[0].Time.Add(timeDifference)))
}

// missing returns the entries of the gaps, each with the index of its gap. An error says why others may be missing at its place. There is no
// other attempt when isLive has ended, because the agent may have stopped. It changes the gaps.
func (s *storedLog) missing(ctx, isLive context.Context, gaps []gap) iter.Seq[received] {
	return func(yield func(received) bool) {
		ctx, stop := context.WithCancelCause(ctx)
		defer stop(nil)
		s.silence = time.AfterFunc(maxSilence, func() { stop(fmt.Errorf("the stored log has sent nothing for %v", maxSilence)) })
		defer s.silence.Stop()
		isLeft := false
		for i := range gaps {
			r := gapReader{log: s, gap: &gaps[i], emit: func(e nomad.LogEntry, err error) bool {
				if err == nil {
					gaps[i].last.add(e, dropNotice)
				}
				s.silence.Stop() // while the body of the loop is busy
				isLeft = !yield(received{LogEntry: e, err: err, gap: i})
				s.silence.Reset(maxSilence)
				return !isLeft
			}}
			err := r.read(ctx)
			for attempt := 1; attempt < 10 && isTemporary(err) && ctx.Err() == nil && isLive.Err() == nil; attempt++ {
				pause(isLive, retryPause)
				err = r.read(ctx)
			}
			if ctx.Err() != nil {
				err = context.Cause(ctx)
			}
			if isLeft || err != nil && !r.emit(nomad.LogEntry{}, err) {
				return
			}
			if isTemporary(err) || needsRestart(err) || ctx.Err() != nil { // The other gaps would fail in the same way.
				return
			}
		}
	}
}

// gapReader finds the entries of a gap in the stored log.
type gapReader struct {
	log  *storedLog
	gap  *gap
	emit func(nomad.LogEntry, error) bool
}

// read emits what the log has behind the last entries. Only if it does not have these, or if there are none, times decide.
func (r *gapReader) read(ctx context.Context) error {
	if len(r.gap.last) > 0 {
		isThere, err := r.readByPlace(ctx)
		if isThere || err != nil {
			return err
		}
		if !r.emit(nomad.LogEntry{}, errors.New("the last entries before that are not in the stored log, which was rotated or has other levels")) {
			return nil
		}
	}
	return r.readByTime(ctx)
}

// readByPlace emits what the log has behind the last entries. It returns whether these are there.
func (r *gapReader) readByPlace(ctx context.Context) (isThere bool, err error) {
	last := slices.Clone(r.gap.last)
	var returned nomad.LogEntry // the entry that the lines belong to, if it has been returned
	wasReturned, messageLines := false, 0
	for line, err := range r.log.lines(ctx, r.gap.since) {
		if err != nil {
			return isThere, err
		}
		switch {
		case messageLines > 0 && line.Time.IsZero():
			messageLines--
			continue
		case !line.Continues():
			isThere = isThere || last.findOnly(line) >= 0
			if !isThere {
				continue
			}
			returned, wasReturned = last.take(last.find(line, timeUnit, timeDifference))
			messageLines = strings.Count(returned.Message, "\n")
			if wasReturned {
				continue
			}
		case !isThere, wasReturned && hasLongField(returned.Fields): // In JSON it came with all of its lines.
			continue
		case wasReturned: // A log in text can have ended between its lines.
			if _, isKnown := last.take(last.findOnly(line)); isKnown {
				continue
			}
		}
		if r.gap.endsBefore(line) || !r.emit(line, nil) {
			return true, nil
		}
	}
	return isThere, nil
}

// readByTime emits what the log has behind the first entry that is not older than the last one was.
func (r *gapReader) readByTime(ctx context.Context) error {
	since := r.gap.since.Add(-timeDifference)
	isBehind, isSetBack, newest := false, false, time.Time{} // of the older entries
	var unsure []nomad.LogEntry                              // lines without a time, such as a panic: the next entry with a time tells whether they are older
	begin := func(first time.Time) bool {
		var doubt error
		switch {
		case isSetBack:
			doubt = errors.New("the clock of the agent was set back")
		case newest.IsZero() && !r.log.hasJournalBefore(ctx, since):
			doubt = &lateBeginning{first: first, inJournal: r.log.inJournal, hadEntries: len(r.gap.last) > 0}
		}
		if doubt != nil && !r.emit(nomad.LogEntry{}, doubt) {
			return false
		}
		return !slices.ContainsFunc(unsure, func(line nomad.LogEntry) bool { return !r.emit(line, nil) })
	}
	for line, err := range r.log.lines(ctx, r.gap.since) {
		switch {
		case errors.Is(err, errEmptyJournal) && r.log.hasJournalBefore(ctx, since):
			return nil
		case err != nil:
			return err
		case isBehind:
		case line.Continues() && len(unsure) == 0: // It belongs to an older entry.
			continue
		case line.Time.IsZero() && len(unsure) < maxWaiting:
			unsure = append(unsure, line)
			continue
		case !line.Time.IsZero() && line.Time.Before(since):
			unsure = nil
			if line.Time.After(newest) {
				newest = line.Time
			}
			isSetBack = line.Time.Before(newest.Add(-time.Second)) // until the clock is as far as it was
			continue
		default:
			isBehind = true
			if !begin(line.Time) {
				return nil
			}
		}
		if r.gap.endsBefore(line) || !r.emit(line, nil) {
			return nil
		}
	}
	if !isBehind {
		begin(time.Time{})
	}
	return nil
}

// lateBeginning is the error of a stored log that has no entry from before a gap.
type lateBeginning struct {
	first      time.Time // of its first entry; zero if it has none
	inJournal  bool
	hadEntries bool // the agent is known to have written entries before
}

func (e *lateBeginning) Error() string {
	if e.inJournal {
		return "the journal " + ErrLogBeginsLater.Error()
	}
	return "the log file " + ErrLogBeginsLater.Error()
}

func (e *lateBeginning) Unwrap() error { return ErrLogBeginsLater }

// firstStart matches what Raft logs only at the first start of a server: that it has no data, or that it has won the first election alone.
var firstStart = regexp.MustCompile(`^nomad\.raft: (initial configuration:.* index=0|election won:.* (term=2 tally=1|tally=1 term=2))( |$)`)

// isExplainedBy reports whether an entry shows that the log begins late because the server is new.
func (e *lateBeginning) isExplainedBy(entry nomad.LogEntry) bool {
	if e.hadEntries || entry.Time.Sub(e.first) > time.Minute {
		return false
	}
	entry.Time, entry.Level = time.Time{}, ""
	return firstStart.MatchString(entry.String())
}
