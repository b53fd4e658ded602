package nomad

import (
	"bufio"
	"errors"
	"io"
	"iter"
	"slices"
	"strings"
	"time"
)

// LogStream is the log of an agent, which is read while it arrives. Use either Read, Lines or Entries, and close it at the end. A loop over
// Lines or Entries closes it.
//
// It ends with its context. If nothing arrives for 10 s, it ends with ErrStreamStalled.
type LogStream struct {
	stream *stream
	text   *bufio.Reader // what the frames of the stream have
}

// The limits of a line and of an entry in bytes; a longer one is split. The longest entries have the URL of a request, up to 1 MiB, in which JSON can write six
// bytes for one.
const (
	maxLine  = 64 << 10
	maxEntry = 8 << 20
)

// Read reads the log as the agent wrote it: lines of text, or lines of JSON with MonitorOptions.JSON. At the end of a stored log it returns
// io.EOF.
func (l *LogStream) Read(p []byte) (int, error) {
	if l.stream.ctx.Err() != nil { // what has arrived before is not read any more
		return 0, l.stream.error(nil)
	}
	return l.text.Read(p)
}

// Close ends the stream and closes its connection. It can be called more than once, and from another goroutine. A Read in progress then
// fails with ErrClosed, and a loop over Lines or Entries ends. The error is always nil.
func (l *LogStream) Close() error { return l.stream.Close() }

// Date returns when the agent began to send the log, by its own clock and in whole seconds. It is zero if the response does not say so.
func (l *LogStream) Date() time.Time { return l.stream.date }

// Address returns the address of the agent that sends the log, such as http://127.0.0.1:4646.
func (l *LogStream) Address() string { return l.stream.request.address() }

// Lines returns the lines of the log without their line breaks. A line that is longer than 64 KiB is split.
func (l *LogStream) Lines() iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		defer l.Close()
		l.lines(maxLine, yield)
	}
}

// lines passes the lines of the log to yield. A line that is longer than limit is split.
func (l *LogStream) lines(limit int, yield func(string, error) bool) {
	for {
		line, err := l.readLine(limit)
		if err == io.EOF || errors.Is(err, ErrClosed) || !yield(line, err) || err != nil {
			return
		}
	}
}

func (l *LogStream) readLine(limit int) (string, error) {
	if l.stream.ctx.Err() != nil {
		return "", l.stream.error(nil)
	}
	part, isLonger, err := l.text.ReadLine() // of maxLine bytes at most
	if !isLonger || limit <= maxLine {
		return string(part), err
	}
	line := slices.Clone(part)
	for isLonger && err == nil && len(line) < limit {
		part, isLonger, err = l.text.ReadLine()
		line = append(line, part...)
	}
	return string(line), nil // An error comes again in place of the next line.
}

// String returns the name of the type.
func (l *LogStream) String() string { return "nomad.LogStream" }

// Entries returns the entries of the log. Set MonitorOptions.JSON to get all fields. For a line that is not an entry, such as a line of a
// stack trace, only Message is set: see [LogEntry.Continues].
func (l *LogStream) Entries() iter.Seq2[LogEntry, error] {
	return func(yield func(LogEntry, error) bool) {
		defer l.Close()
		l.lines(maxEntry, func(line string, err error) bool {
			if err != nil {
				return yield(LogEntry{}, err)
			}
			if !strings.Contains(line, "\x00") {
				return yield(parseEntry(line), nil)
			}
			// After a power failure, a log file can have zeros in place of its last bytes, and the next entry directly behind them.
			for part := range strings.FieldsFuncSeq(line, func(r rune) bool { return r == 0 }) {
				if !yield(parseEntry(part), nil) {
					return false
				}
			}
			return true
		})
	}
}
