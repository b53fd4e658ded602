package ops

import (
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v3"

	"github.com/nomad-go/nomad/watch"
)

// since adds the flag -since, which says how far back stored logs are read.
func (f *flagSet) since(value *time.Time, defaultAge, usage string) cli.Flag {
	*value, _ = parseSince(defaultAge)
	return f.function("since", defaultAge, usage, func(text string) error {
		start, err := parseSince(text)
		if err != nil {
			return err
		}
		if start.After(time.Now()) {
			return errors.New("want 0s or more, or a time in the past")
		}
		*value = start
		return nil
	})
}

// unixTime matches a Unix time in seconds or milliseconds. It requires at least nine digits, because
// a smaller number is taken as an age in seconds.
var unixTime = regexp.MustCompile(`^@?([1-9]\d{8,9})(\d{3}|\.\d+)?$`)

// The last of sinceLayouts is the one in Nomad's log, whose time zone has no colon.
var sinceLayouts = []string{"15:04", time.TimeOnly, time.DateOnly, "2006-01-02 15:04", time.DateTime, time.RFC3339, "2006-01-02T15:04:05Z0700"}

// parseSince parses the value of -since, which can be an age, a time of day, a date or a Unix time.
// For the age 0 it returns the zero time, which means that no stored entries are wanted.
func parseSince(text string) (time.Time, error) {
	now := time.Now()
	if match := unixTime.FindStringSubmatch(text); match != nil {
		seconds, _ := strconv.ParseInt(match[1], 10, 64)
		fraction, _ := time.ParseDuration("0." + strings.TrimPrefix(match[2], ".") + "s")
		return time.Unix(seconds, 0).Add(fraction), nil
	}
	for _, layout := range sinceLayouts {
		start, err := time.ParseInLocation(layout, text, time.Local)
		if err != nil {
			continue
		}
		// A time of day without a date means its most recent occurrence, which may be yesterday.
		if start.Year() == 0 {
			start = start.AddDate(now.Year(), int(now.Month())-1, now.Day()-1)
			if start.After(now) {
				start = start.AddDate(0, 0, -1)
			}
		}
		return start, nil
	}
	age, err := parseDuration(text)
	if err != nil {
		return time.Time{}, fmt.Errorf("%w, or a time such as 14:30 or 2006-01-02 14:30", err)
	}
	if age == 0 {
		return time.Time{}, nil
	}
	return now.Add(-age), nil
}

// clockNote describes how far an agent's clock is from the local one. It returns an empty string for
// a small offset, because agents report their time only in whole seconds.
func clockNote(offset time.Duration) string {
	const tolerance = 3 * time.Second
	switch {
	case offset > tolerance:
		return fmt.Sprintf("its clock is %v ahead of this machine's", offset.Round(time.Second))
	case offset < -tolerance:
		return fmt.Sprintf("its clock is %v behind this machine's", offset.Abs().Round(time.Second))
	}
	return ""
}

// lateStartNote returns a note for the operator if a stored log begins later than -since asked for,
// and otherwise an empty string.
func lateStartNote(synced watch.LogEvent) string {
	begins := synced.Begins.Local().Format(time.RFC3339)
	switch {
	case synced.Begins.IsZero() && errors.Is(synced.Err, watch.ErrLogBeginsLater):
		return "its stored log has no entries"
	case synced.Begins.IsZero():
		return ""
	case synced.Err == nil:
		return "its log begins at " + begins + ", when it was first started"
	}
	return "its stored log begins at " + begins + ", and earlier entries may have been removed"
}
