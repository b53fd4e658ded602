package show

import (
	"fmt"
	"regexp"
	"runtime"
	"strings"
)

// Argument returns text as one argument of a command that a person can paste into a shell: bash or
// zsh, or on Windows PowerShell. The result has only printable characters. Text that means nothing to
// the shell is returned as it is.
func Argument(text string) string {
	if runtime.GOOS == "windows" {
		return windowsArgument(text)
	}
	return unixArgument(text)
}

// Operand is like Argument, but is for a name that follows the flags of a command. It puts -- before
// a name that the command would take for a flag.
func Operand(name string) string {
	if strings.HasPrefix(name, "-") {
		return "-- " + Argument(name)
	}
	return Argument(name)
}

var (
	plainOnUnix    = regexp.MustCompile(`^[\pL\pM\pN_./:+-]+$`)
	plainOnWindows = regexp.MustCompile(`^[\pL\pM\pN_./:+~\\-]+$`)

	// A backslash stands outside the quotes too, because fish gives it a meaning inside them.
	outsideQuotes = strings.NewReplacer(`'`, `'\''`, `\`, `'\\'`)
)

func unixArgument(text string) string {
	switch {
	case plainOnUnix.MatchString(text):
		return text
	case Line(text) == text:
		return "'" + outsideQuotes.Replace(text) + "'"
	}
	var escaped strings.Builder
	for _, b := range []byte(text) {
		if plainOnUnix.Match([]byte{b}) {
			escaped.WriteByte(b)
		} else {
			fmt.Fprintf(&escaped, `\%03o`, b)
		}
	}
	return "$'" + escaped.String() + "'"
}

// windowsArgument uses double quotes, which cmd.exe also understands unless they contain an escape.
func windowsArgument(text string) string {
	if plainOnWindows.MatchString(text) {
		return text
	}
	var escaped strings.Builder
	for _, r := range text {
		switch {
		case strings.ContainsRune("$`\"“”„", r): // PowerShell also ends a string at a typographic quote.
			escaped.WriteString("`" + string(r))
		case Line(string(r)) != string(r):
			fmt.Fprintf(&escaped, "`u{%x}", r)
		default:
			escaped.WriteRune(r)
		}
	}
	return `"` + escaped.String() + `"`
}
