package ops

import (
	"fmt"
	"regexp"
	"strings"

	"github.com/urfave/cli/v3"
)

// A fullFlag has the methods that package cli looks for in a flag.
type fullFlag interface {
	cli.Flag
	cli.ActionableFlag
	cli.CategorizableFlag
	cli.DocGenerationFlag
	cli.LocalFlag
	cli.VisibleFlag
}

// A valueFlag wraps each flag that takes a value. It refuses what a script passes when one of its
// variables is not set: an empty value, or the next flag in place of the value.
type valueFlag struct {
	fullFlag

	// choices is the fixed set of values that shell completion offers, if the flag has one.
	choices []string

	// refusal is reported after parsing, because package cli would add the value, which can be a secret.
	refusal error
}

// Set implements cli.Flag.
func (v *valueFlag) Set(name, value string) error {
	if err := v.check(value); err != nil {
		v.refusal = err
		return nil
	}
	return v.fullFlag.Set(name, value)
}

// check takes its rules from the flag's usage text, so that the help cannot disagree with them. An
// empty value is allowed if that text says what "" means, and only a regular expression may look like
// a flag.
func (v *valueFlag) check(value string) error {
	usage := v.GetUsage()
	isEmpty := strings.Trim(value, ", \t\r\n") == "" // A list can consist of several unset variables.
	isPath := strings.Contains(usage, "`file`") || strings.Contains(usage, "`folder`")
	switch {
	case isEmpty && !strings.Contains(usage, `""`):
		return fmt.Errorf("-%s has an empty value; give one, or leave the flag out", v.Names()[0])
	case isPath && strings.HasPrefix(value, "-") && value != "-":
		return fmt.Errorf("-%s wants a path, but its value begins with -; if that is the name, put ./ before it", v.Names()[0])
	case flagLike.MatchString(value) && !strings.Contains(usage, "`expression`"):
		return fmt.Errorf("-%s wants a value, but what follows it looks like a flag; give a value, or leave -%[1]s out", v.Names()[0])
	}
	return nil
}

// flagLike matches a flag and the -- that ends the flags, but not a negative number or a single -.
var flagLike = regexp.MustCompile(`^-[-A-Za-z]`)

// isGiven reports whether a flag is on the command line. A switch that is off by default does not
// count if it is turned off, as in -json=false.
func isGiven(flag cli.Flag) bool {
	if toggle, ok := flag.(*cli.BoolFlag); ok && !toggle.Value && !*toggle.Destination {
		return false
	}
	return flag.IsSet()
}
