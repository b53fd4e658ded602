package ops

import (
	"context"
	"embed"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/urfave/cli/v3"
)

//go:embed completion
var completionScripts embed.FS

// useOwnCompletionScripts makes the subcommand completion print the scripts in the folder
// completion. The scripts that come with package cli evaluate the unfinished command line, which
// would run any redirection or command substitution in it.
func useOwnCompletionScripts(completion *cli.Command) {
	completion.Hidden = false
	completion.ShellComplete = complete
	completion.Usage = "a script for the command-line completion of a shell"
	// Package cli advises source <(...), which loads nothing in bash 3.2, the version in macOS.
	completion.Description = strings.Replace(completion.Description,
		"source <(nomadops completion bash)", `eval "$(nomadops completion bash)"`, 1)
	for _, shell := range completion.Commands {
		shell.Action = func(context.Context, *cli.Command) error {
			script, err := completionScripts.ReadFile("completion/nomadops." + shell.Name)
			completion.Root().Writer.Write(script)
			return err
		}
	}
}

// complete prints the words that can come next on a command line: subcommands, flags, or the choices
// of the preceding flag. After any other flag it prints nothing, so that the shell offers file names.
func complete(_ context.Context, cmd *cli.Command) {
	previous := cmd.Args().Get(cmd.Args().Len() - 1)
	// The completion scripts put the word that the user is typing into NOMADOPS_WORD.
	dash := "-"
	if strings.HasPrefix(os.Getenv("NOMADOPS_WORD"), "--") {
		dash = "--"
	}
	out := cmd.Root().Writer
	for _, flag := range cmd.VisibleFlags() {
		withChoices, ok := flag.(*valueFlag)
		if ok && slices.Contains(flag.Names(), strings.TrimLeft(previous, "-")) {
			for _, choice := range withChoices.choices {
				fmt.Fprintln(out, choice)
			}
		} else if !strings.HasPrefix(previous, "-") {
			fmt.Fprintln(out, dash+flag.Names()[0])
		}
	}
	for _, sub := range cmd.VisibleCommands() {
		fmt.Fprintln(out, sub.Name)
	}
}
