package ops

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"text/tabwriter"
	"unicode/utf8"

	"github.com/nomad-go/nomad/internal/show"
)

// wideTerminal is the width from which a terminal shows all columns of a table.
const wideTerminal = 100

// A column describes one column of a table whose rows have the type Row.
type column[Row any] struct {
	heading string
	cell    func(Row) string

	// optional marks a column that is left out on a narrow terminal.
	optional bool
}

// printTable prints an empty line and a table. On a terminal, it truncates cells and lines that are
// too long. In a pipe or a file, it prints everything.
func printTable[Row any](out *printer, columns []column[Row], rows []Row) {
	width := math.MaxInt
	if out.isTerminal() {
		width = out.width
	}
	if width < wideTerminal {
		columns = slices.DeleteFunc(slices.Clone(columns), func(c column[Row]) bool { return c.optional })
	}
	fmt.Fprintln(out.stdout)
	for _, line := range tableLines(columns, rows, width/3) {
		// show.Cut appends two characters to a line that it has truncated.
		fmt.Fprintln(out.stdout, show.Cut(line, max(0, width-2)))
	}
}

// printWholeTable is like printTable, but truncates nothing. If the table is too wide for the
// terminal, it prints a paragraph for each row instead, with one line for each cell.
func printWholeTable[Row any](out *printer, columns []column[Row], rows []Row) {
	lines := tableLines(columns, rows, math.MaxInt)
	isTooWide := func(line string) bool { return utf8.RuneCountInString(line) > out.width }
	if !out.isTerminal() || !slices.ContainsFunc(lines, isTooWide) {
		fmt.Fprintf(out.stdout, "\n%s\n", strings.Join(lines, "\n"))
		return
	}

	headingWidth := 0
	for _, c := range columns {
		headingWidth = max(headingWidth, len(c.heading))
	}
	for _, row := range rows {
		fmt.Fprintln(out.stdout)
		for _, c := range columns {
			fmt.Fprintf(out.stdout, "%-*s  %s\n", headingWidth, c.heading, show.Line(c.cell(row)))
		}
	}
}

// tableLines returns the headings and the rows of a table as aligned lines. It truncates cells that
// are longer than maxCell bytes.
func tableLines[Row any](columns []column[Row], rows []Row, maxCell int) []string {
	var text strings.Builder
	aligned := tabwriter.NewWriter(&text, 0, 0, 2, ' ', 0)
	writeLine := func(cell func(column[Row]) string) {
		var cells []string
		for _, c := range columns {
			cells = append(cells, show.Cut(show.Line(cell(c)), maxCell))
		}
		fmt.Fprintln(aligned, strings.Join(cells, "\t"))
	}
	writeLine(func(c column[Row]) string { return c.heading })
	for _, row := range rows {
		writeLine(func(c column[Row]) string { return c.cell(row) })
	}
	aligned.Flush()

	var lines []string
	for line := range strings.Lines(text.String()) {
		lines = append(lines, strings.TrimRight(line, " \n"))
	}
	return lines
}
