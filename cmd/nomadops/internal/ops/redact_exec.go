package ops

import (
	"regexp"
	"strings"

	"github.com/nomad-go/nomad/internal/show"
)

var (
	// execPrefix matches the beginning of a command in retry_join, but not the end of a longer name
	// such as driver.raw_exec.
	execPrefix = regexp.MustCompile(`(?:^|[\s"'=\[])exec=`)

	// afterQuotedValue finds the end of a quoted value in a text log, which is where its group
	// begins. That is normally an unescaped quote before the next field or the end of the line. The
	// error field also counts, because the quote may have been redacted together with a secret.
	afterQuotedValue = regexp.MustCompile(`[^\\](" [\w.]+=|"$| error=")`)
)

// redactExecCommands hides each command of retry_join, from exec= to the end of the value that
// contains it. Nomad logs the whole list as one value, so later addresses are hidden too.
func redactExecCommands(text string) string {
	if !strings.Contains(text, "exec=") {
		return text
	}
	var b strings.Builder
	for {
		at := execPrefix.FindStringIndex(text)
		if at == nil {
			return b.String() + text
		}
		before := text[:at[1]]
		rest := text[at[1]:]
		b.WriteString(before + show.Mark)
		text = rest[valueEnd(before, rest):]
		// The closing quote must not be taken for the opening quote of the next value.
		if next, isClosed := strings.CutPrefix(text, `"`); isClosed {
			b.WriteByte('"')
			text = next
		}
	}
}

// valueEnd takes a text that has been split after exec=, and returns the index in rest at which the
// enclosing value ends. Unless the command is in a field of a text log, that is the end of the text.
func valueEnd(before, rest string) int {
	unescapedQuotes := strings.Count(before, `"`) - strings.Count(before, `\"`)
	switch {
	case unescapedQuotes%2 == 1:
		if at := afterQuotedValue.FindStringSubmatchIndex(rest); at != nil {
			return at[2]
		}
	case strings.HasSuffix(before, "=exec="):
		// A command without arguments is logged without quotes.
		command, _, _ := strings.Cut(rest, " ")
		return len(command)
	}
	return len(rest)
}
