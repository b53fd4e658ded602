// Package ops implements the command nomadops.
//
// Each subcommand has a file with its name, which contains a struct with its options, a method that
// binds those options to flags, and a run function. The run function reaches the cluster through a
// connection and writes its results to a printer.
package ops

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"regexp"
	"runtime/debug"
	"slices"
	"strings"
	"syscall"

	"github.com/urfave/cli/v3"

	"github.com/nomad-go/nomad"
)

const programName = "nomadops"

// These are the exit codes of all subcommands.
const (
	exitOK       = 0
	exitProblems = 1 // Something is wrong with the cluster, or a part of the result is missing.
	exitNoResult = 2 // The subcommand could not produce a result.
)

// A run function returns one of these errors to set the exit code after it has printed the reason
// itself. Any other error is printed by Run.
var (
	errProblems = cli.Exit("", exitProblems)
	errNoResult = cli.Exit("", exitNoResult)
)

// failIf returns errProblems if a subcommand has found problems, and nil otherwise.
func failIf(hasProblems bool) error {
	if hasProblems {
		return errProblems
	}
	return nil
}

// Main runs nomadops with the arguments of the process, and exits.
func Main() {
	// SIGPIPE would kill the process before it has removed its unfinished files. The type output
	// handles a closed pipe instead.
	signal.Ignore(syscall.SIGPIPE)

	var stopSignals []os.Signal
	for _, sig := range []os.Signal{os.Interrupt, syscall.SIGTERM, syscall.SIGHUP} {
		// A signal that the parent process has disabled, as nohup does, must stay disabled.
		if !signal.Ignored(sig) {
			stopSignals = append(stopSignals, sig)
		}
	}
	ctx, stop := signal.NotifyContext(context.Background(), stopSignals...)
	// Restoring the default handlers after the first signal lets a second one kill the process.
	context.AfterFunc(ctx, stop)
	os.Exit(Run(ctx, os.Args[1:], os.Stdout, os.Stderr))
}

// Run runs nomadops with the arguments that follow the name of the program, and returns the exit code.
func Run(ctx context.Context, args []string, stdout, stderr io.Writer) int {
	// An operator wants to see the current state, so requests do not wait for an election to end.
	ctx, cancel := context.WithCancel(nomad.FailFast(ctx))
	defer cancel()
	prog := &program{
		stdout: &output{Writer: stdout, cancel: cancel},
		stderr: &output{Writer: stderr, cancel: cancel},
	}
	err := prog.run(ctx, args)
	if writeErr := prog.stdout.writeError(); writeErr != nil {
		err = writeErr
	}
	if err == nil {
		// A failed write cancels the subcommand, which an endless one takes for its regular end.
		err = prog.stderr.writeError()
	}
	if err == nil {
		return exitOK
	}
	interrupted := ctx.Err() != nil && errors.Is(err, context.Canceled)
	if err.Error() != "" && !interrupted {
		fmt.Fprintf(prog.stderr, "%s: %s\n", programName, explain(err))
	}
	if exit, ok := errors.AsType[cli.ExitCoder](err); ok {
		// Package cli uses higher codes for some usage errors.
		return min(exit.ExitCode(), exitNoResult)
	}
	return exitNoResult
}

// A program is one invocation of nomadops.
type program struct {
	stdout, stderr *output

	// showsDetails is set if the help of a subcommand includes its details.
	showsDetails bool
}

// run parses the command line and runs the subcommand that it names.
func (prog *program) run(ctx context.Context, args []string) error {
	// Like the nomad command, nomadops accepts "help" and "version" as subcommands.
	switch {
	case len(args) == 0:
	case args[0] == "help":
		prog.showsDetails = true
		args = helpArguments(args[1:])
	case asksForVersion.MatchString(args[0]) && len(args) == 2 && asksForHelp.MatchString(args[1]):
		args = helpArguments(args[1:])
	case asksForVersion.MatchString(args[0]) && len(args) > 1:
		// Package cli would print the version and succeed, which a script takes for the subcommand's success.
		return fmt.Errorf("%s prints the version, and takes no arguments (see -h)", args[0])
	case args[0] == "version":
		args = []string{"-version"}
	}

	root := newRootCommand(prog)
	if len(args) > 0 && !strings.HasPrefix(args[0], "-") {
		name := args[0]
		if name != "completion" && root.Command(name) == nil {
			suggestion := didYouMean(name, cli.SuggestCommand(root.Commands, name))
			return fmt.Errorf("unknown subcommand %q%s (see -h)", name, suggestion)
		}
	}
	return root.Run(ctx, append([]string{programName}, args...))
}

var (
	asksForVersion = regexp.MustCompile(`^(version|--?(v|version)(=.*)?)$`)
	asksForHelp    = regexp.MustCompile(`^--?(h|help|generate-shell-completion)$`)
)

// helpArguments returns the command line that prints the help for the words after "help". It leaves out
// all flags, because one that lacks its value would take -help for it, and the subcommand would run.
func helpArguments(words []string) []string {
	const completing = "--generate-shell-completion"
	last := "-help"
	if slices.Contains(words, completing) {
		last = completing
	}
	if len(words) == 0 || strings.HasPrefix(strings.TrimSpace(words[0]), "-") {
		return []string{last}
	}
	return []string{words[0], last}
}

func newRootCommand(prog *program) *cli.Command {
	return &cli.Command{
		Name:  programName,
		Usage: "answers an operator's questions about a Nomad cluster",
		Description: "For the flags and an example of a subcommand, run nomadops subcommand -h.\n" +
			"For all of its help, run nomadops help subcommand.\n\n" +
			"To complete command lines with Tab in bash, run eval \"$(nomadops completion bash)\".",
		Version:                         version(),
		Commands:                        subcommands(prog),
		Writer:                          prog.stdout,
		ErrWriter:                       prog.stderr,
		HideHelpCommand:                 true,
		EnableShellCompletion:           true,
		ConfigureShellCompletionCommand: useOwnCompletionScripts,
		ShellComplete:                   complete,
		// The default handler would call os.Exit, but Run has to return the exit code.
		ExitErrHandler: func(context.Context, *cli.Command, error) {},
		OnUsageError: func(_ context.Context, cmd *cli.Command, err error, _ bool) error {
			// Package cli reports the name of an unknown flag only in the text of the error.
			_, name, _ := strings.Cut(err.Error(), "not defined: -")
			suggestion := didYouMean(name, cli.SuggestFlag(cmd.Flags, name, true))
			return fmt.Errorf("%w%s (see -h)", err, suggestion)
		},
	}
}

func subcommands(prog *program) []*cli.Command {
	return []*cli.Command{
		newStatusCommand(prog),
		newWatchCommand(prog),
		newLogsCommand(prog),
		newDiffCommand(prog),
		newJoinCommand(prog),
		newRemoveCommand(prog),
		newBundleCommand(prog),
		newProfileCommand(prog),
		newRotateKeyCommand(prog),
		newExporterCommand(prog),
	}
}

// version returns the version of the module that this binary was built from.
func version() string {
	const unknown = "(devel)"
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return unknown
	}
	return cmp.Or(info.Main.Version, unknown)
}

// didYouMean returns a suggestion to append to the error about a mistyped name. Package cli always
// finds a similar name, however remote, so it is only suggested if it has the same first letter.
func didYouMean(mistyped, similar string) string {
	if mistyped == "" || !strings.HasPrefix(strings.TrimLeft(similar, "-"), mistyped[:1]) {
		return ""
	}
	return ", did you mean " + strings.Replace(similar, "--", "-", 1) + "?"
}
