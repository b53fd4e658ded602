// Package ops is the program nomadops, and no API: nothing but that program and its former names in examples/ uses it. Each
// subcommand is in the file with its name. They share flags, output, files and a cluster for demonstrations.
package ops

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"runtime/debug"
	"slices"
	"strings"
	"syscall"

	"github.com/urfave/cli/v3"

	"github.com/nomad-go/nomad"
)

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

func subcommands() []*cli.Command {
	return []*cli.Command{status(), watchChanges(), logs(), diff(), join(), bundle(), profile(), rotateKey(), exporter()}
}
