package ops

import (
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v3"

	"github.com/nomad-go/nomad/docs"
)

// helpTemplate is the layout of the help text of nomadops and of its subcommands.
const helpTemplate = `{{.Usage}}

usage: {{.FullName}} {{or .ArgsUsage "[flags]"}}

{{trim .Description}}
{{with .VisibleCommands}}
subcommands:
{{range .}}{{printf "  %-10s  %s\n" .Name .Usage}}{{end}}{{end}}{{range .VisibleFlagCategories}}
{{or .Name "flags"}}:
{{range .Flags}}{{.}}{{end}}{{end}}`

func init() {
	exitCodes := manualSection("exit codes").text
	cli.RootCommandHelpTemplate = helpTemplate
	cli.SubcommandHelpTemplate = helpTemplate
	cli.CommandHelpTemplate = helpTemplate + "\nexit codes:\n" + exitCodes + "\n" +
		"{{with .Metadata.details}}{{.}}{{end}}"
	cli.FlagStringer = flagHelp
}

// A section is the part of docs/nomadops.md that has the heading "## name: title".
type section struct {
	title string

	// text ends at the next heading of any level.
	text string

	// details holds the subsections as plain text, each after an empty line. It leaves out sample
	// output and the table of metrics, which are too wide for a terminal.
	details string
}

// manualSection returns the section of the manual that has the given name.
func manualSection(name string) section {
	_, rest, _ := strings.Cut(docs.Nomadops, "\n## "+name+": ")
	rest, _, _ = strings.Cut(rest, "\n## ")
	parts := strings.Split(rest, "\n### ")
	title, text, _ := strings.Cut(parts[0], "\n")
	var details strings.Builder
	for _, part := range parts[1:] {
		heading, body, _ := strings.Cut(part, "\n")
		if heading != "Output of "+name && heading != "Metrics" {
			fmt.Fprintf(&details, "\n%s:\n\n%s\n", heading, strings.TrimSpace(body))
		}
	}
	return section{title: title, text: strings.TrimSpace(text), details: details.String()}
}

// setHelp gives a subcommand its section of the manual as its help text. If the section has details,
// the help either ends with them or says how to get them.
func setHelp(cmd *cli.Command, withDetails bool) {
	help := manualSection(cmd.Name)
	if help.details != "" && !withDetails {
		help.text += "\n\nFor more details, run nomadops help " + cmd.Name + "."
		help.details = ""
	}
	cmd.Usage = help.title
	cmd.Description = help.text
	cmd.Metadata = map[string]any{"details": help.details}
}

// metricHelp returns the description of a metric from the table in docs/nomadops.md.
func metricHelp(name string) string {
	_, rest, _ := strings.Cut(docs.Nomadops, "| "+name+" | ")
	text, _, _ := strings.Cut(rest, " |")
	return text
}

// flagHelp formats the help of a flag in the style of the nomad command.
func flagHelp(flag cli.Flag) string {
	doc := flag.(cli.DocGenerationFlag)
	synopsis := "-" + flag.Names()[0]
	text := doc.GetUsage()
	if before, rest, ok := strings.Cut(text, "`"); ok {
		argument, after, _ := strings.Cut(rest, "`")
		synopsis += " " + argument
		text = before + argument + after
	}

	defaultValue := strings.Trim(doc.GetValue(), `"`)
	isZero := slices.Contains([]string{"", "0", "0s", "[]"}, defaultValue)
	if variables := doc.GetEnvVars(); len(variables) > 0 {
		// The help shows only the name of the variable, because its value may be a secret.
		text += " (default " + variables[0] + ")"
	} else if doc.TakesValue() && !isZero {
		text += " (default " + defaultValue + ")"
	}
	return fmt.Sprintf("  %s\n      %s\n", synopsis, strings.ReplaceAll(text, "\n", "\n      "))
}
