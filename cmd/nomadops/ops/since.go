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

// sinceFlag makes the flag for how far back stored logs are read.
func sinceFlag(usage, value string) cli.Flag {
	return textFlag("since", usage, value, func(v string) error {
		at, err := startOf(v)
		if at.After(time.Now()) {
			return errors.New("want 0s or more, or a time that has passed")
		}
		return err
	})
}

// unixTime matches a number of seconds that is too large for an age, as date +%s prints it, or one of milliseconds.
var unixTime = regexp.MustCompile(`^@?([1-9]\d{8,9})(\d{3}|\.\d+)?$`)

// startOf reads an age, or the time when something began. It is zero for the age 0.
func startOf(text string) (time.Time, error) {
	now := time.Now()
	if match := unixTime.FindStringSubmatch(text); match != nil {
		seconds, _ := strconv.ParseInt(match[1], 10, 64)
		fraction, _ := time.ParseDuration("0." + strings.TrimPrefix(match[2], ".") + "s")
		return time.Unix(seconds, 0).Add(fraction), nil
	}
	for _, layout := range []string{"15:04", time.TimeOnly, time.DateOnly, "2006-01-02 15:04", time.DateTime, time.RFC3339} {
		at, err := time.ParseInLocation(layout, text, time.Local)
		if err == nil && at.Year() == 0 { // a time of day, the last one that has passed
			at = at.AddDate(now.Year(), int(now.Month())-1, now.Day()-1)
			if at.After(now) {
				at = at.AddDate(0, 0, -1)
			}
		}
		if err == nil {
			return at, nil
		}
	}
	age, err := period(text)
	if err != nil {
		return now, fmt.Errorf("%w, or a time such as 14:30 or 2006-01-02 14:30", err)
	} else if age == 0 {
		return time.Time{}, nil
	}
	return now.Add(-age), nil
}

// clockNote returns what to say about an agent whose clock differs from the local one, or nothing. Agents tell their time in whole seconds.
func clockNote(offset time.Duration) string {
	switch {
	case offset > 3*time.Second:
		return fmt.Sprintf("its clock is %v ahead of this machine's", offset.Round(time.Second))
	case offset < -3*time.Second:
		return fmt.Sprintf("its clock is %v behind this machine's", offset.Abs().Round(time.Second))
	}
	return ""
}

// beginningNote returns what to say about a stored log that begins later than was asked for, or nothing.
func beginningNote(synced watch.LogEvent) string {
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
