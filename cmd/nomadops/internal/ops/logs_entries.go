package ops

import (
	"regexp"
	"time"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/watch"
)

const (
	// maxEntrySize limits the memory for the collected lines of one entry, in bytes.
	maxEntrySize = 1 << 20

	// lineOverhead is roughly the memory that a line takes apart from its text, in bytes.
	lineOverhead = 256
)

// An entrySelector implements -grep. An entry of a stored log in text format can have several lines,
// as for a long error, and these arrive one by one. The selector collects them, and passes on the
// whole entry if any of its lines matches.
type entrySelector struct {
	// pattern is nil without -grep, and every entry is then selected.
	pattern *regexp.Regexp

	// pass receives lines of one selected entry.
	pass func(lines ...watch.LogEvent)

	// reportCut is called if an entry is selected of which some lines could not be kept.
	reportCut func()

	// lines holds the lines of the current entry that have not been passed on, and size their size.
	lines []watch.LogEvent
	size  int

	isSelected, isCut bool
}

// add adds the next line of the log. If it begins a new entry, the previous one is flushed.
func (s *entrySelector) add(line watch.LogEvent) {
	if !line.Entry.Continues() {
		s.flush()
		s.clear()
		s.isSelected = false
	}
	s.isSelected = s.isSelected || s.matches(line.Entry)
	isFull := s.size >= maxEntrySize
	if isFull && !s.isSelected {
		s.isCut = true
		return
	}
	s.lines = append(s.lines, line)
	s.size += len(line.Entry.Message) + lineOverhead
	if isFull {
		s.flush()
	}
}

// flush passes on the collected lines if their entry is selected. Otherwise it keeps them, because a
// later line may still match.
func (s *entrySelector) flush() {
	if !s.isSelected || len(s.lines) == 0 {
		return
	}
	if s.isCut {
		s.reportCut()
	}
	s.pass(s.lines...)
	s.clear()
}

func (s *entrySelector) clear() {
	s.lines = nil
	s.size = 0
	s.isCut = false
}

// continuationPrefix matches what journalctl and Nomad's logger put before a later line of an entry.
var continuationPrefix = regexp.MustCompile(`^(\S[^\]]*\]: )?[\s|]*`)

// matches reports whether the pattern matches a line. It applies only to the module, the message and
// the fields.
func (s *entrySelector) matches(line nomad.LogEntry) bool {
	if s.pattern == nil {
		return true
	}
	if line.Continues() {
		text := continuationPrefix.ReplaceAllString(line.Message, "")
		return text != "" && s.pattern.MatchString(text)
	}
	line.Time = time.Time{}
	line.Level = ""
	return s.pattern.MatchString(line.String())
}

// splitEntries groups the lines of a log by the entry that they belong to.
func splitEntries(lines []watch.LogEvent) (entries [][]watch.LogEvent) {
	for _, line := range lines {
		if last := len(entries) - 1; last >= 0 && line.Entry.Continues() {
			entries[last] = append(entries[last], line)
		} else {
			entries = append(entries, []watch.LogEvent{line})
		}
	}
	return entries
}
