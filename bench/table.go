package main

import (
	"fmt"
	"io"
	"math"
	"strconv"
	"strings"
)

// printTable prints what was measured in Markdown.
func printTable(out io.Writer, agent, where string, table [][]cell) {
	fmt.Fprintf(out, "Successful calls per second of `Members` on %s, and their ratio to the tuned transport, in %d rounds (%s):\n\n| goroutines |",
		agent, len(table[0][0].rates), where)
	for _, client := range clients {
		fmt.Fprintf(out, " %s |", client.name)
	}
	fmt.Fprintf(out, "\n|---|%s\n", strings.Repeat("---|", len(clients)))
	for i, row := range table {
		fmt.Fprintf(out, "| %s |", grouped(float64(loads[i].goroutines)))
		for column, c := range row {
			fmt.Fprintf(out, " %s", grouped(c.perSecond()))
			if column != tunedColumn {
				fmt.Fprintf(out, " (%.2f)", c.ratioTo(row[tunedColumn]))
			}
			if c.failed > 0 {
				fmt.Fprintf(out, ", %s failed", percent(c.failedPercent()))
			}
			fmt.Fprint(out, " |")
		}
		fmt.Fprintln(out)
	}
}

func percent(share float64) string { return fmt.Sprintf("%.3g %%", share) }

// grouped formats a number below a million with three digits that count, such as 16,100.
func grouped(number float64) string {
	n, unit := int(math.Round(number)), 1
	for n/unit >= 1000 {
		unit *= 10
	}
	if n = (n + unit/2) / unit * unit; n < 1000 {
		return strconv.Itoa(n)
	}
	return fmt.Sprintf("%d,%03d", n/1000, n%1000)
}
