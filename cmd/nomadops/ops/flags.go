package ops

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v3"

	"github.com/nomad-go/nomad"
)

// These functions make the flags of subcommands. After its name a flag can have others, which are deprecated. What is between
// backquotes in usage stands for the value.

func textFlag(names, usage, value string, check func(string) error) *cli.StringFlag {
	name := strings.Fields(names)
	return &cli.StringFlag{Name: name[0], Aliases: name[1:], Usage: usage, Value: value, Validator: check}
}

// choiceFlag is a flag that takes few values, which shells complete.
type choiceFlag struct {
	*cli.StringFlag
	values []string
}

func stringFlag(names, usage, value string, values ...string) cli.Flag {
	flag := textFlag(names, usage, value, func(v string) error {
		if len(values) > 0 && !slices.Contains(values, v) {
			return errors.New("want " + strings.Join(values, ", "))
		}
		return nil
	})
	return &choiceFlag{flag, values}
}

// The first names are the ones that the nomad command uses. The others are former names of this command.
const serverNames, nodeNames = "server-id server target", "node-id node"

func levelFlag(value string) cli.Flag {
	return &choiceFlag{textFlag("log-level level", "lowest `level`: trace, debug, info, warn or error", value, func(v string) error {
		if _, err := nomad.ParseLogLevel(v); err != nil {
			return errors.New("want trace, debug, info, warn or error")
		}
		return nil
	}), []string{"trace", "debug", "info", "warn", "error"}}
}

func durationFlag(names, usage string, value, least time.Duration) cli.Flag {
	return textFlag(names, usage, value.String(), func(v string) error {
		d, err := period(v)
		if err != nil {
			return err
		}
		return atLeast(least)(d)
	})
}

func everyFlag(usage string, value time.Duration) cli.Flag {
	return durationFlag("every interval", usage, value, min(value, 1))
}

func listFlag(names, usage string, value ...string) cli.Flag {
	name := strings.Fields(names)
	return &cli.StringSliceFlag{Name: name[0], Aliases: name[1:], Usage: usage, Value: value, Config: cli.StringConfig{TrimSpace: true}}
}

func boolFlag(name, usage string) cli.Flag { return &cli.BoolFlag{Name: name, Usage: usage} }

func intFlag(name, usage string, value, least int) cli.Flag {
	return &cli.IntFlag{Name: name, Usage: usage, Value: value, Validator: atLeast(least)}
}

func atLeast[T cmp.Ordered](least T) func(T) error {
	return func(v T) error {
		if v < least {
			return fmt.Errorf("want %v or more", least)
		}
		return nil
	}
}

// period reads a duration as people write it: 5 for seconds, 1h30m or 1d.
func period(text string) (time.Duration, error) {
	if _, err := strconv.Atoi(text); err == nil {
		text += "s"
	} else if days, rest, found := strings.Cut(text, "d"); found {
		text = strings.Repeat(days+"h", 24) + rest
	}
	d, err := time.ParseDuration(text)
	if err != nil {
		return 0, errors.New("want a duration such as 30s, 5m or 1d")
	}
	return d, nil
}
