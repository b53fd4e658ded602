package ops

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v3"

	"github.com/nomad-go/nomad"
)

// A flagSet collects flags that store their values in an options struct, and the rules about how
// those flags may be combined.
//
// As in package flag, the word between backquotes in the usage text is shown as the flag's argument.
type flagSet struct {
	flags    []cli.Flag
	checks   []func() error
	warnings []string
}

// add adds a flag. Shell completion offers the choices as its value.
func (f *flagSet) add(flag fullFlag, choices ...string) cli.Flag {
	if flag.TakesValue() {
		flag = &valueFlag{fullFlag: flag, choices: choices}
	}
	f.flags = append(f.flags, flag)
	return flag
}

func (f *flagSet) bool(value *bool, name, usage string) cli.Flag {
	return f.add(&cli.BoolFlag{Name: name, Usage: usage, Destination: value})
}

func (f *flagSet) string(value *string, name, defaultValue, usage string) cli.Flag {
	return f.add(&cli.StringFlag{Name: name, Usage: usage, Value: defaultValue, Destination: value})
}

func (f *flagSet) int(value *int, name string, defaultValue, minimum int, usage string) cli.Flag {
	validate := func(n int) error {
		if n < minimum {
			return fmt.Errorf("want %d or more", minimum)
		}
		return nil
	}
	return f.add(&cli.IntFlag{
		Name: name, Usage: usage, Value: defaultValue, Destination: value, Validator: validate,
	})
}

// list adds a flag that can be repeated, and whose values can also be separated by commas.
func (f *flagSet) list(values *[]string, name, usage string, defaults ...string) cli.Flag {
	return f.add(&cli.StringSliceFlag{
		Name: name, Usage: usage, Value: defaults, Destination: values,
		Config: cli.StringConfig{TrimSpace: true},
	})
}

// function adds a flag that calls set with each value on the command line. The default is only
// shown in the help, and is not passed to set.
func (f *flagSet) function(name, defaultText, usage string, set func(string) error) cli.Flag {
	return f.add(newFunctionFlag(name, defaultText, usage, set))
}

func newFunctionFlag(name, defaultText, usage string, set func(string) error) *cli.StringFlag {
	return &cli.StringFlag{Name: name, Usage: usage, Value: defaultText, Validator: set}
}

// duration adds a flag that accepts the same forms as parseDuration.
func (f *flagSet) duration(value *time.Duration, name string, defaultValue, minimum time.Duration, usage string) cli.Flag {
	*value = defaultValue
	return f.function(name, defaultValue.String(), usage, func(text string) error {
		d, err := parseDuration(text)
		if err != nil {
			return err
		}
		if d < minimum {
			return fmt.Errorf("want %v or more", minimum)
		}
		*value = d
		return nil
	})
}

// every adds the flag -every. An interval of 0 is only allowed where it is the default, because it
// means that nothing is repeated.
func (f *flagSet) every(value *time.Duration, defaultValue time.Duration, usage string) cli.Flag {
	return f.duration(value, "every", defaultValue, min(defaultValue, time.Nanosecond), usage)
}

// allChecked adds the flag -all-checked, which is on by default.
func (f *flagSet) allChecked(value *bool, usage string) cli.Flag {
	return f.add(&cli.BoolFlag{Name: "all-checked", Usage: usage, Value: true, Destination: value})
}

// choice adds a flag that only accepts one of the given choices.
func (f *flagSet) choice(value *string, name, defaultValue string, choices []string, usage string) cli.Flag {
	*value = defaultValue
	set := func(text string) error {
		if !slices.Contains(choices, text) {
			return errors.New("want " + strings.Join(choices, ", "))
		}
		*value = text
		return nil
	}
	return f.add(newFunctionFlag(name, defaultValue, usage, set), choices...)
}

// logLevel adds the flag -log-level, which accepts any spelling that nomad.ParseLogLevel does.
func (f *flagSet) logLevel(value *string, defaultValue string) cli.Flag {
	*value = defaultValue
	set := func(text string) error {
		if _, err := nomad.ParseLogLevel(text); err != nil {
			return errors.New("want trace, debug, info, warn or error")
		}
		*value = text
		return nil
	}
	const usage = "lowest `level` to include: trace, debug, info, warn or error"
	return f.add(newFunctionFlag("log-level", defaultValue, usage, set), "trace", "debug", "info", "warn", "error")
}

// afterParse registers a function that runs when the whole command line has been parsed. If it
// returns an error, the subcommand does not run.
func (f *flagSet) afterParse(check func() error) {
	f.checks = append(f.checks, check)
}

// refusal returns the error about the first flag whose value was refused, or nil.
func (f *flagSet) refusal() error {
	for _, flag := range f.flags {
		if withValue, ok := flag.(*valueFlag); ok && withValue.refusal != nil {
			return withValue.refusal
		}
	}
	return nil
}

// finish calls the functions that were registered with afterParse, and returns the first error.
func (f *flagSet) finish() error {
	for _, check := range f.checks {
		if err := check(); err != nil {
			return err
		}
	}
	return nil
}

// exclusive makes it an error to give both flags.
func (f *flagSet) exclusive(a, b cli.Flag) {
	f.afterParse(func() error {
		if isGiven(a) && isGiven(b) {
			return fmt.Errorf("-%s and -%s cannot be used together", a.Names()[0], b.Names()[0])
		}
		return nil
	})
}

// requires makes it an error to give a flag without the other one.
func (f *flagSet) requires(flag, other cli.Flag) {
	f.afterParse(func() error {
		if isGiven(flag) && !isGiven(other) {
			return fmt.Errorf("-%s requires -%s", flag.Names()[0], other.Names()[0])
		}
		return nil
	})
}

// warnUnused records a warning for each of the flags that was given. The argument when completes the
// sentence "-flag has no effect".
func (f *flagSet) warnUnused(when string, flags ...cli.Flag) {
	for _, flag := range flags {
		if isGiven(flag) {
			f.warnings = append(f.warnings, fmt.Sprintf("-%s has no effect %s", flag.Names()[0], when))
		}
	}
}

// parseDuration is like time.ParseDuration, but also accepts a plain number of seconds, and days as
// in 1d12h.
func parseDuration(text string) (time.Duration, error) {
	if _, err := strconv.Atoi(text); err == nil {
		text += "s"
	} else if days, rest, found := strings.Cut(text, "d"); found {
		// time.ParseDuration adds up repeated units, so it also handles fractions and overflow here.
		text = strings.Repeat(days+"h", 24) + rest
	}
	d, err := time.ParseDuration(text)
	if err != nil {
		return 0, errors.New("want a duration such as 30s, 5m or 1d")
	}
	return d, nil
}
