package ops

import (
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/nomad-go/nomad/internal/show"
)

// These are ANSI escape sequences.
const (
	clearScreen = "\x1b[H\x1b[2J"
	colorGray   = "\x1b[90m"
	colorYellow = "\x1b[33m"
	colorRed    = "\x1b[31m"
	colorReset  = "\x1b[0m"
)

// A printer writes the results of a subcommand to standard output, and notes for the operator to
// standard error. Its methods escape control characters, because much of the text comes from agents.
type printer struct {
	stdout, stderr *output
	json           bool

	// width is the number of columns of the terminal, or 0 if standard output is not a terminal.
	width int

	// fileStdout receives a file whose path is "-". It remains the real standard output after
	// createFile has redirected stdout.
	fileStdout *output
}

func newPrinter(prog *program, json bool) *printer {
	return &printer{
		stdout:     prog.stdout,
		stderr:     prog.stderr,
		json:       json,
		width:      prog.stdout.terminalWidth(),
		fileStdout: prog.stdout,
	}
}

func (p *printer) isTerminal() bool { return p.width > 0 }

// interruption returns the context's error if a signal or a failed write has ended the subcommand.
// It returns nil if the reader of a pipe has gone, because a reader such as head has seen enough.
func (p *printer) interruption(ctx context.Context) error {
	// The context is read first, because a closed pipe is recorded before it ends the context.
	err := ctx.Err()
	if p.stdout.isClosed.Load() || p.stderr.isClosed.Load() {
		return nil
	}
	return err
}

// note prints a line to standard error, after the name of the program.
func (p *printer) note(format string, args ...any) {
	fmt.Fprintf(p.stderr, "%s: %s\n", programName, show.Line(fmt.Sprintf(format, args...)))
}

// printText prints a summary, and below it an indented line for each detail.
func (p *printer) printText(summary string, details ...string) {
	fmt.Fprintln(p.stdout, show.Line(summary))
	for _, detail := range details {
		fmt.Fprintln(p.stdout, " ", show.Line(detail))
	}
}

// printJSON prints a value as one line of JSON.
func (p *printer) printJSON(value any) {
	text, err := show.JSON(value)
	if err != nil {
		panic(err) // Only a bug can pass a value that has no JSON encoding.
	}
	fmt.Fprintln(p.stdout, string(text))
}

// printResult prints the value if -json is set, and otherwise the summary with its details.
func (p *printer) printResult(value any, summary string, details ...string) {
	if p.json {
		p.printJSON(value)
		return
	}
	p.printText(summary, details...)
}

// createFile is like writeFile, but also accepts a path that stands for standard output. In that
// case all later results go to standard error, so that they do not corrupt the file.
func (p *printer) createFile(path string, replace bool, write func(io.Writer) error) error {
	if !isStandardOutput(path) {
		return writeFile(path, replace, write)
	}
	p.stdout = p.stderr
	return write(p.fileStdout)
}

// namesByMessage maps a message to the names of the agents or regions that it applies to, so that a
// problem which several of them share is printed only once.
type namesByMessage map[string][]string

func (m namesByMessage) add(message, name string) {
	m[message] = append(m[message], name)
}

// lines returns a line for each message, which consists of the names, the separator and the message.
// The lines are sorted by message.
func (m namesByMessage) lines(separator string) []string {
	var lines []string
	for _, message := range slices.Sorted(maps.Keys(m)) {
		lines = append(lines, abbreviateNames(m[message])+separator+message)
	}
	return lines
}

// abbreviateNames returns the names as a sorted list without duplicates. If there are more than six,
// it shows the first five and the number of the others.
func abbreviateNames(names []string) string {
	const shown = 5
	names = slices.Compact(slices.Sorted(slices.Values(names)))
	if hidden := len(names) - shown; hidden > 1 {
		names = append(names[:shown], fmt.Sprintf("%d more", hidden))
	}
	return strings.Join(names, ", ")
}

// plural returns a number followed by a noun in the matching form, such as "2 servers".
func plural(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}
