package ops

import (
	"fmt"
	"strings"

	"github.com/urfave/cli/v3"

	"github.com/nomad-go/nomad/docs"
)

// manual has what the help says about subcommands, and about metrics.
var manual = docs.Nomadops

// section returns the title and the text of a section of the manual.
func section(name string) (title, text string) {
	_, rest, _ := strings.Cut(manual, "\n## "+name+": ")
	title, rest, _ = strings.Cut(rest, "\n")
	text, _, _ = strings.Cut(rest, "\n##")
	return title, strings.TrimSpace(text)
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
