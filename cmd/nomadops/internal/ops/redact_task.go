package ops

import (
	"regexp"
	"strings"

	"github.com/nomad-go/nomad/internal/show"
)

// This file has the stricter rules for the events and log entries of tasks. They repeat parts of a job
// specification, in which a secret needs neither a name nor a form.

// taskModules lists the parts of a client agent that log about tasks.
var taskModules = []string{"client.alloc_runner", "client.artifact", "client.driver_mgr"}

var (
	// sourceName matches the name of a log field that holds the source of an artifact.
	sourceName = regexp.MustCompile(`(?:^|\s)(?:artifact|source)$`)

	// sourceField matches such a field in a text log. The closing quote is optional, because the text
	// may have been truncated.
	sourceField = regexp.MustCompile(`(?s)((?:^|\s)(?:artifact|source)=)(?:"(?:.*?[^\\])??"(\s|$)|".*|\S+)`)

	// quotingError matches the beginning of an error about an artifact or a template.
	quotingError = regexp.MustCompile(`failed to download artifact|failed to parse source URL|Template failed|` +
		`hook \\*"(?:artifacts|template)\\*" failed|\btemplate: \S*:\d`)

	// quotation matches a text in quotes of any kind. The text can contain quotes itself, so a closing
	// quote counts only if it is not escaped and if punctuation or a space follows it.
	quotation = regexp.MustCompile(`(?s)"(?:.*?[^\\])??"(?:[\s:,.;>)\]]|$)|".*|` +
		"`[^`]*`?|" + `\B'(?:[^\n]*?':|[^\n]*'|[^\n]*)`)

	// urlPath matches a URL that has a host and a path, without any punctuation that follows it.
	urlPath = regexp.MustCompile(`(\w://[^\s"'/]+/)(?:[^\s"\\]|\\[^"\\])*[^\s"'\\:,)]`)
)

// taskValue is like value, for a field of a task's event or log entry.
func (r redactor) taskValue(name, value string) string {
	if value != "" && sourceName.MatchString(name) {
		return show.Mark
	}
	return redactURLPaths(r.value(name, redactTaskErrors(value)))
}

// taskText is like text, for a line of a task's log entry. inError says whether the line continues an
// error about an artifact or a template.
func (r redactor) taskText(line string, inError bool) string {
	if inError && continuedValue.MatchString(line) {
		line = redactQuotations(line)
	} else {
		line = redactTaskErrors(line)
	}
	if containsAny(line, []string{"artifact=", "source="}) {
		line = sourceField.ReplaceAllString(line, "${1}"+show.Mark+"${2}")
	}
	return redactURLPaths(r.text(line))
}

// redactURLPaths hides the path of each URL. It must run after the general rules, because a path can
// seem to include the name of the next field.
func redactURLPaths(text string) string {
	if !strings.Contains(text, "://") {
		return text
	}
	return urlPath.ReplaceAllString(text, "${1}"+show.Mark)
}

// redactTaskErrors hides what each error about an artifact or a template quotes. Other quotations,
// such as the name of a missing plugin, are kept.
func redactTaskErrors(text string) string {
	if !containsAny(text, []string{"artifact", "source URL", "Template", "template"}) {
		return text
	}
	var b strings.Builder
	for {
		at := quotingError.FindStringIndex(text)
		if at == nil {
			return b.String() + text
		}
		b.WriteString(text[:at[1]])
		rest := text[at[1]:]
		if !endsInQuotedField.MatchString(text[:at[1]]) {
			return b.String() + redactQuotations(rest)
		}
		// In a quoted field of a text log, the logger has put a backslash before each quote.
		end := len(rest)
		if closing := unescapedQuote.FindStringIndex(rest); closing != nil {
			end = closing[1] - 1
		}
		message := redactQuotations(strings.ReplaceAll(rest[:end], `\"`, `"`))
		b.WriteString(strings.ReplaceAll(message, `"`, `\"`))
		text = rest[end:]
	}
}

var (
	// endsInQuotedField matches a text that ends inside the quoted value of a field.
	endsInQuotedField = regexp.MustCompile(`\w="(?:[^"]|\\")*$`)

	unescapedQuote = regexp.MustCompile(`(?:^|[^\\])"`)
)

// redactQuotations hides the text between quotes, and keeps the quotes.
func redactQuotations(text string) string {
	return quotation.ReplaceAllStringFunc(text, func(match string) string {
		quote := match[:1]
		closing := strings.LastIndex(match, quote)
		isClosed := closing > 0 && closing >= len(match)-2
		switch {
		case !isClosed:
			return quote + show.Mark
		case closing == 1:
			return match
		}
		return quote + show.Mark + match[closing:]
	})
}
