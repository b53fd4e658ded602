package ops

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/urfave/cli/v3"

	"github.com/nomad-go/nomad"
)

// headerVariable is the environment variable for the flag -header.
const headerVariable = "NOMADOPS_HEADER"

// newHeaderFlag returns the flag -header, which lets requests pass an access proxy.
//
// Headers are secrets, so no error about this flag repeats any part of its value. That includes the
// header's name: if the colon is missing or misplaced, the apparent name may be the secret.
func newHeaderFlag(headers *headerLines) *cli.GenericFlag {
	return &cli.GenericFlag{
		Name: "header",
		Usage: "add a header to all requests, as `'Name: value'`; can be repeated;\n" +
			"the variable holds one header per line",
		Sources: cli.EnvVars(headerVariable),
		Value:   headers,
		Action: func(_ context.Context, cmd *cli.Command, _ cli.Value) error {
			// The usual error would quote the argument, which may be the value of an unquoted header.
			if cmd.Args().Present() && cmd.ArgsUsage == "" {
				return errors.New("unexpected argument; put each -header in quotes (see -h)")
			}
			return nil
		},
	}
}

// headerLines is the value of the flag -header. Unlike the list flags of package cli, it is not split
// at commas, because a header can contain them.
type headerLines []string

// Set adds each line of the text as a header. It never fails, because package cli would print the
// rejected value. The headers are validated later, by clientOptions.
func (h *headerLines) Set(text string) error {
	for line := range strings.Lines(text) {
		if line = strings.TrimSpace(line); line != "" {
			*h = append(*h, line)
		}
	}
	return nil
}

// String returns an empty string, so that the help text cannot reveal a header.
func (h *headerLines) String() string { return "" }

// Get implements cli.Value.
func (h *headerLines) Get() any { return h }

// clientOptions validates the headers, and returns the options that make a client send them.
func (h headerLines) clientOptions() ([]nomad.Option, error) {
	var options []nomad.Option
	seen := map[string]bool{}
	for i, line := range h {
		invalid := func(problem string) error {
			return fmt.Errorf("-header (NOMADOPS_HEADER): header %d %s", i+1, problem)
		}
		name, value, _ := strings.Cut(line, ":")
		name = http.CanonicalHeaderKey(strings.TrimSpace(name))
		if value == "" {
			return nil, invalid("has no value; write it as 'Name: value'")
		}
		if seen[name] {
			return nil, invalid("has the same name as an earlier one")
		}
		seen[name] = true
		option := nomad.WithHeader(name, value)
		if checkOption(option) != nil {
			return nil, invalid("has an invalid character, or is one that nomadops sets itself, " +
				"such as Host or X-Nomad-Token")
		}
		options = append(options, option)
	}
	return options, nil
}

// secrets returns the strings that must be redacted in a bundle: the value of each header, and the
// parts of it that a proxy may repeat on their own, such as a bearer token or the value of a cookie.
// Strings as short as the word Bearer are left out, because they would match all over a log.
func (h headerLines) secrets() []string {
	isSeparator := func(r rune) bool { return strings.ContainsRune(` ,;="`, r) }
	var secrets []string
	for _, line := range h {
		_, value, _ := strings.Cut(line, ":")
		for _, part := range append(strings.FieldsFunc(value, isSeparator), strings.TrimSpace(value)) {
			if len(part) > len("Bearer") {
				secrets = append(secrets, part)
			}
		}
	}
	return secrets
}
