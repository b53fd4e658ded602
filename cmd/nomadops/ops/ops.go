// Package ops is the program nomadops, and no API: nothing but that program and its former names in examples/ uses it. Each
// subcommand is in the file with its name. They share flags, output, files and a cluster for demonstrations.
package ops

import (
	"cmp"
	"context"
	"embed"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"net"
	"os"
	"os/signal"
	"regexp"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"syscall"
	"text/tabwriter"

	"github.com/urfave/cli/v3"
	"golang.org/x/term"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/show"
)

// manual has what the help says about subcommands, and about metrics.
//
//go:embed README.md
var manual string

// section returns the title and the text of a section of the manual.
func section(name string) (title, text string) {
	_, rest, _ := strings.Cut(manual, "\n## "+name+": ")
	title, rest, _ = strings.Cut(rest, "\n")
	text, _, _ = strings.Cut(rest, "\n##")
	return title, strings.TrimSpace(text)
}

// failure ends a subcommand with the exit code 1 if something is wrong. That is printed already.
func failure(wrong bool) error {
	if wrong {
		return cli.Exit("", 1)
	}
	return nil
}

// former has the subcommands that were programs in examples/, with the flags that make them do the same.
var former = map[string][]string{
	"bootstrap":         {"join"},
	"debug-bundle":      {"bundle"},
	"drift":             {"diff", "-only", "configuration", "-f"},
	"exporter":          {"exporter"},
	"health":            {"status", "-self"},
	"logs":              {"logs", "-self"},
	"members":           {"status"},
	"profile":           {"profile"},
	"rotate-gossip-key": {"rotate-key"},
	"survey":            {"diff", "-only", "views"},
}

// Main runs nomadops, or the subcommand with a former name, and ends the program.
func Main(name string) {
	signal.Ignore(syscall.SIGPIPE) // so that files are removed first: see output
	var ends []os.Signal
	for _, s := range []os.Signal{os.Interrupt, syscall.SIGTERM, syscall.SIGHUP} {
		if !signal.Ignored(s) { // as nohup has it
			ends = append(ends, s)
		}
	}
	ctx, stop := signal.NotifyContext(context.Background(), ends...)
	context.AfterFunc(ctx, stop) // a second signal ends the program wherever it is
	os.Exit(Run(ctx, name, os.Args[1:], os.Stdout, os.Stderr))
}

// Run runs nomadops, or the subcommand with a former name, and returns the exit code.
func Run(ctx context.Context, name string, args []string, stdout, stderr io.Writer) int {
	ctx, cancel := context.WithCancel(nomad.FailFast(ctx)) // an operator wants to know how things are now
	defer cancel()
	out, log := &output{Writer: stdout, end: cancel}, &output{Writer: stderr, end: cancel}
	_, exitCodes := section("exit codes")
	cli.RootCommandHelpTemplate, cli.SubcommandHelpTemplate, cli.CommandHelpTemplate, cli.FlagStringer = help, help, help+"\nexit codes:\n"+exitCodes+"\n", flagHelp
	root := &cli.Command{
		Name: "nomadops", Usage: "answers an operator's questions about a Nomad cluster",
		Description: "For the flags and an example of a subcommand, run nomadops subcommand -h.\n\n" +
			"To complete command lines with Tab in bash, run source <(nomadops completion bash).",
		Writer: out, ErrWriter: log, Metadata: map[string]any{"name": name},
		Commands:                        subcommands(),
		Version:                         "(devel)",
		EnableShellCompletion:           true,
		ConfigureShellCompletionCommand: offerScripts,
		ShellComplete:                   complete,
		HideHelpCommand:                 true,
		ExitErrHandler:                  func(context.Context, *cli.Command, error) {},
		OnUsageError: func(_ context.Context, c *cli.Command, err error, _ bool) error {
			_, name, _ := strings.Cut(err.Error(), "not defined: -")
			return fmt.Errorf("%w%s (see -h)", err, didYouMean(name, cli.SuggestFlag(c.Flags, name, true)))
		},
	}
	if info, ok := debug.ReadBuildInfo(); ok {
		root.Version = cmp.Or(info.Main.Version, root.Version)
	}
	if len(args) > 0 && former[name] == nil && slices.Contains([]string{"help", "version"}, args[0]) { // as the nomad command has them
		args = append(args[1:len(args):len(args)], "-"+args[0])
	}
	args = slices.Concat(former[name], args)
	var err error
	if len(args) > 0 && !strings.HasPrefix(args[0], "-") && args[0] != "completion" && root.Command(args[0]) == nil {
		err = fmt.Errorf("there is no subcommand %q%s (see -h)", args[0], didYouMean(args[0], cli.SuggestCommand(root.Commands, args[0])))
	} else {
		err = root.Run(ctx, append([]string{"nomadops"}, args...))
	}
	if err = cmp.Or(out.err, err); err == nil {
		return 0
	}
	if err.Error() != "" && (ctx.Err() == nil || !errors.Is(err, context.Canceled)) {
		fmt.Fprintf(log, "%s: %s\n", name, reason(err))
	}
	if exit := cli.ExitCoder(nil); errors.As(err, &exit) {
		return min(exit.ExitCode(), 2) // Package cli has others for wrong usage.
	}
	return 2
}

// didYouMean returns a hint at a name that exists, if it begins like the one that does not.
func didYouMean(name, similar string) string {
	if name == "" || !strings.HasPrefix(strings.TrimLeft(similar, "-"), name[:1]) {
		return ""
	}
	return ", did you mean " + strings.Replace(similar, "--", "-", 1) + "?"
}

//go:embed completion
var scripts embed.FS

// offerScripts replaces the scripts of package cli, which evaluate the command line.
func offerScripts(c *cli.Command) {
	c.Hidden, c.ShellComplete, c.Usage = false, complete, "a script for the command-line completion of a shell"
	for _, shell := range c.Commands {
		shell.Action = func(context.Context, *cli.Command) error {
			script, err := scripts.ReadFile("completion/nomadops." + shell.Name)
			c.Root().Writer.Write(script)
			return err
		}
	}
}

// complete prints what can come next in a command line: the values of a flag that takes only some, or subcommands and flags. Another
// value can be a file, which shells know.
func complete(_ context.Context, c *cli.Command) {
	last, dash := c.Args().Get(c.Args().Len()-1), "-"
	if strings.HasPrefix(os.Getenv("NOMADOPS_WORD"), "--") { // what is typed so far
		dash = "--"
	}
	out := c.Root().Writer
	for _, f := range c.VisibleFlags() {
		if choice, ok := f.(*choiceFlag); ok && slices.Contains(f.Names(), strings.TrimLeft(last, "-")) {
			for _, value := range choice.values {
				fmt.Fprintln(out, value)
			}
		} else if !strings.HasPrefix(last, "-") {
			fmt.Fprintln(out, dash+f.Names()[0])
		}
	}
	for _, sub := range c.VisibleCommands() {
		fmt.Fprintln(out, sub.Name)
	}
}

func subcommands() []*cli.Command {
	return []*cli.Command{status(), watchChanges(), logs(), diff(), join(), bundle(), profile(), rotateKey(), exporter()}
}

// output ends the program when it cannot be written. That the reader of a pipe has seen enough is no error.
type output struct {
	io.Writer
	end func()
	mu  sync.Mutex
	err error
}

func (o *output) Write(p []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if _, err := o.Writer.Write(p); err != nil {
		o.end()
		const closing = syscall.Errno(232) // ERROR_NO_DATA, Windows' EPIPE
		if !errors.Is(err, syscall.EPIPE) && !errors.Is(err, io.ErrClosedPipe) && !errors.Is(err, closing) {
			o.err = cmp.Or(o.err, err)
		}
	}
	return len(p), nil
}

// endWithReader ends the program when nobody reads its output any more, also while it has nothing to write.
func (o *output) endWithReader() {
	if file, ok := o.Writer.(*os.File); ok {
		go func() {
			waitUntilClosed(file)
			o.end()
		}()
	}
}

// help is the template of the help of all commands.
const help = `{{.Usage}}

usage: {{.FullName}} {{or .ArgsUsage "[flags]"}}

{{trim .Description}}
{{with .VisibleCommands}}
subcommands:
{{range .}}{{printf "  %-10s  %s\n" .Name .Usage}}{{end}}{{end}}{{range .VisibleFlagCategories}}
{{or .Name "flags"}}:
{{range .Flags}}{{.}}{{end}}{{end}}`

// flagHelp returns the help of a flag as the nomad command writes it.
func flagHelp(flag cli.Flag) string {
	f := flag.(cli.DocGenerationFlag)
	value, text := "", f.GetUsage()
	if before, rest, ok := strings.Cut(text, "`"); ok {
		name, after, _ := strings.Cut(rest, "`")
		value, text = " "+name, before+name+after
	}
	if names := f.GetEnvVars(); len(names) > 0 { // whose value may be a secret
		text += " (default " + names[0] + ")"
	} else if is := strings.Trim(f.GetValue(), `"`); f.TakesValue() && !strings.Contains("[] 0 0s", is) {
		text += " (default " + is + ")"
	}
	if others := flag.Names()[1:]; len(others) > 0 && len(others[0]) > 1 { // -h is none
		text += "\ndeprecated: -" + strings.Join(others, ", -")
	}
	return fmt.Sprintf("  -%s%s\n      %s\n", flag.Names()[0], value, strings.ReplaceAll(text, "\n", "\n      "))
}

// widthOf returns the width of a terminal that interprets escape sequences, and 0 for anything else.
func widthOf(o *output) int {
	switch w := o.Writer.(type) {
	case *os.File:
		if width, _, err := term.GetSize(int(w.Fd())); err == nil && os.Getenv("TERM") != "dumb" {
			return width
		}
	case interface{ Width() int }: // of a test
		return w.Width()
	}
	return 0
}

// table prints rows in columns. On a terminal, long cells and lines are cut.
func (c *call) table(rows [][]string) {
	var text strings.Builder
	width := cmp.Or(c.width, math.MaxInt)
	columns := tabwriter.NewWriter(&text, 0, 0, 2, ' ', 0)
	for _, row := range rows {
		for i := range row {
			row[i] = show.Cut(show.Line(row[i]), width/3)
		}
		fmt.Fprintln(columns, strings.Join(row, "\t"))
	}
	columns.Flush()
	for line := range strings.Lines(text.String()) {
		fmt.Fprintln(c.out, show.Cut(strings.TrimRight(line, " \n"), max(0, width-2)))
	}
}

// forPeople replaces what errors say to programmers.
var forPeople = strings.NewReplacer("see WithBasicAuth", "set NOMAD_HTTP_AUTH=user:password", "WithBasicAuth or ", "", ", WithMaxResponseSize raises it", "",
	"context deadline exceeded", "timeout", "TLS.ServerName", "-tls-server-name", "TLS.CertFile and KeyFile", "-client-cert and -client-key",
	"remote error: tls: certificate required: ", "", "remote error: tls: ", "it refuses the certificate at -client-cert: ",
	"has expired or is not yet valid: after", "has expired on", "has expired or is not yet valid: before", "is not valid before", "unknown Nomad server", "no server is alive that has the name",
	"not found: there is", "there is", "invalid response: ", "", "invalid syntax", "want a number")

// noise is what says nothing about a problem: the time, the port on this side, and who has read the value of a flag.
var noise = regexp.MustCompile(`current time \S+ is |\S+->|strconv\.\w+: parsing ".*?": `)

// request is what an error says about the request. People need the address of the agent.
var request = regexp.MustCompile(`(?:nomad: )?[A-Z]+ (\S+)/v1/\S+: (?:\d+ )?`)

// reason returns an error for people, on one line.
func reason(err error) string { return request.ReplaceAllString(message(err), "$1: ") }

// brief returns the reason for an error of an agent that is named beside it. The same problem of several requests is one.
func brief(err error) string { return request.ReplaceAllString(message(err), "") }

// message returns an error without advice for programmers, and of a connection that failed only why.
func message(err error) string {
	if network := (*net.OpError)(nil); errors.As(err, &network) && network.Addr != nil {
		err = network
	}
	if errors.Is(err, nomad.ErrStreamEnded) {
		return "the agent stopped, or the connection was lost"
	}
	return forPeople.Replace(strings.TrimPrefix(noise.ReplaceAllString(show.Error(err), ""), "nomad: "))
}

// lines returns a line for each problem, with the names of those that have it.
func lines(problems map[string][]string, separator string) (lines []string) {
	for _, problem := range slices.Sorted(maps.Keys(problems)) {
		names := slices.Compact(slices.Sorted(slices.Values(problems[problem])))
		if n := len(names); n > 6 {
			names = append(names[:5], fmt.Sprintf("%d more", n-5))
		}
		lines = append(lines, strings.Join(names, ", ")+separator+problem)
	}
	return lines
}

// plural returns a number with a noun, such as "2 servers".
func plural(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}
