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
