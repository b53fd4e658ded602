package watch

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"regexp"
	"strings"
	"time"

	"github.com/nomad-go/nomad"
)

// storedLog is what an agent has stored of its log, in a file or in systemd's journal.
type storedLog struct {
	agent StoredLogAgent
	opts  LogOptions
	now   time.Time // by the agent's clock

	silence   *time.Timer // ends the reading
	inJournal bool
}

const (
	// maxSilence is how long the stored log may send nothing. journalctl can take most of a minute to begin.
	maxSilence = time.Minute
	// wholeJournal is more than the age of any journal. journalctl refuses a time before 1970.
	wholeJournal = 20 * 365 * 24 * time.Hour
)

var errEmptyJournal = errors.New("the journal has nothing of its service")

// isTemporary reports whether a stored log could not be read to its end, and may be the next time.
func isTemporary(err error) bool {
	response := (*nomad.APIError)(nil)
	return errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, nomad.ErrUnavailable) || errors.Is(err, nomad.ErrStreamStalled) ||
		errors.As(err, &response) && response.StatusCode >= 500
}

// sendsNothing reports whether an agent has responded without a log. It does so if it cannot read the log, or if it forwards the request to
// an agent that is too old.
func sendsNothing(err error) bool {
	return errors.Is(err, nomad.ErrInvalidResponse) && !isTemporary(err)
}

// needsRestart reports whether an agent cannot send its stored log until it is upgraded or set up differently.
func needsRestart(err error) bool {
	return errors.Is(err, nomad.ErrUnsupported) || sendsNothing(err)
}

// lines returns the lines of the stored log, from before a time on. The error comes last, and says why there may be more.
func (s *storedLog) lines(ctx context.Context, since time.Time) iter.Seq2[nomad.LogEntry, error] {
	return func(yield func(nomad.LogEntry, error) bool) {
		log, err := s.open(ctx, since)
		noFile := ""
		if s.inJournal && s.opts.Service == "" {
			noFile = "the agent has no log file, or cannot read it, and "
		}
		if err != nil {
			yield(nomad.LogEntry{}, fmt.Errorf("%s%w", noFile, err))
			return
		}
		isEmpty, complaint := true, error(nil)
		for line, err := range log.Entries() {
			s.silence.Reset(maxSilence)
			if s.inJournal && err == nil && line.Time.IsZero() && !ofService.MatchString(line.Message) {
				if !explanation.MatchString(line.Message) {
					complaint = errors.New("journalctl: " + line.Message)
				}
				continue
			}
			isEmpty = false
			if !yield(line, err) || err != nil {
				return
			}
		}
		if s.inJournal && isEmpty {
			complaint = fmt.Errorf("%s%w", noFile, cmp.Or(complaint, errEmptyJournal))
		}
		if complaint != nil {
			yield(nomad.LogEntry{}, complaint)
		}
	}
}

// ofService matches a line that journalctl prints of a service, and one that belongs to the line before it. Others are its own.
var ofService = regexp.MustCompile(`^(\S+ +\d+ \d\d:\d\d:\d\d |\s)`)

// explanation matches a line of journalctl for people.
var explanation = regexp.MustCompile(`^(-- |░░)`)

// open opens the stored log, in the journal if there is no log file. The journal is requested from an hour before since, so that it
// has the entry of that time, even if the clock was changed.
func (s *storedLog) open(ctx context.Context, since time.Time) (log *nomad.LogStream, err error) {
	age := min(max(0, s.now.Sub(since)), wholeJournal).Truncate(time.Second) + time.Hour
	opts := nomad.MonitorExportOptions{Service: s.opts.Service, Since: age, Target: s.opts.Target}
	s.inJournal = opts.Service != ""
	if !s.inJournal {
		opts.OnDisk = true
		log, err = s.agent.MonitorExport(ctx, opts)
		hasNone := sendsNothing(err) || err != nil && strings.Contains(err.Error(), "No nomad log file defined")
		if !hasNone {
			return log, err
		}
		opts.OnDisk, opts.Service, s.inJournal = false, "nomad", true
	}
	return s.agent.MonitorExport(ctx, opts)
}

// hasJournalBefore reports whether the first entry of the whole journal is older than a time. A journal loses its oldest entries first, so
// then an agent that has none in the hour before that time was only quiet.
func (s *storedLog) hasJournalBefore(ctx context.Context, at time.Time) bool {
	if !s.inJournal {
		return false
	}
	log, err := s.agent.MonitorExport(ctx, nomad.MonitorExportOptions{Service: cmp.Or(s.opts.Service, "nomad"), Since: wholeJournal, Target: s.opts.Target})
	if err != nil {
		return false
	}
	for line := range log.Entries() {
		if !line.Time.IsZero() {
			return line.Time.Before(at)
		}
	}
	return false
}
