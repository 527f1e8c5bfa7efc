package cli

import (
	"fmt"
	"strings"

	"weir/internal/base/terminal"
	"weir/node/api"
)

// callsSummary is the lines of a summary about costly roles.
func callsSummary(all []api.RoleCalls) string {
	var b strings.Builder
	for _, c := range all {
		fmt.Fprintf(&b, "  calls  %s: %s made, %s repeated, %s remembered\n", c.Role, count(c.Made), count(c.Repeated), count(c.Remembered))
	}
	return b.String()
}

// writeWhatIfCalls shows what each failure costs the costly roles.
func writeWhatIfCalls(b *strings.Builder, rows []whatIfRow) {
	t := terminal.NewTable("WHAT IF", "ROLE", ">CALLS", ">REPEATED", ">REMEMBERED")
	for _, row := range rows {
		label := row.label()
		for _, c := range row.Calls {
			t.AddRow(label, c.Role, count(c.Made), count(c.Repeated), count(c.Remembered))
			label = ""
		}
	}
	writeTable(b, t)
}

// writeCalls shows the costly roles of a status.
func writeCalls(b *strings.Builder, ps []api.Pipeline) {
	t := terminal.NewTable("ROLE", ">CALLS", ">REPEATED", ">REMEMBERED")
	for _, p := range ps {
		for _, c := range p.Calls {
			t.AddRow(p.Name+"/"+c.Role, count(c.Made), count(c.Repeated), count(c.Remembered))
		}
	}
	writeTable(b, t)
}
