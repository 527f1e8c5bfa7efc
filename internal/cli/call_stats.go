package cli

import (
	"fmt"
	"slices"
	"strings"

	"weir/internal/base/terminal"
	"weir/node/api"
)

// formatCallStats returns the lines of a run's summary about the roles whose calls are expensive: slow roles, and roles
// with a response cache. For such a role, weir counts the calls to its program or endpoint: those that were made, those
// that were repeated after a failure, and those that were avoided because the response was stored. rememberingRoles
// have the key remember.
func formatCallStats(roles []api.RoleCalls, rememberingRoles []string) string {
	var b strings.Builder
	for _, c := range roles {
		fmt.Fprintf(&b, "  calls  %s: %s made, %s repeated", c.Role, formatCount(c.Made), formatRepeatedCalls(c))
		if slices.Contains(rememberingRoles, c.Role) {
			fmt.Fprintf(&b, ", %s remembered", formatCount(c.Remembered))
		} else if c.Remembered > 0 {
			fmt.Fprintf(&b, ", %s already finished before a restart", formatCount(c.Remembered))
		}
		b.WriteByte('\n')
		if c.RepeatedAtMost {
			b.WriteString("         records were sent again after a failure, so a few more calls may have been made, and fewer repeated\n")
		}
	}
	return b.String()
}

// formatRepeatedCalls returns the number of a role's repeated calls, marked if it is only an upper bound.
func formatRepeatedCalls(c api.RoleCalls) string {
	if c.RepeatedAtMost {
		return "at most " + formatCount(c.Repeated)
	}
	return formatCount(c.Repeated)
}

// writeCallStats writes the table of call counts for "weir status".
func writeCallStats(b *strings.Builder, pipelines []api.Pipeline) {
	t := terminal.NewTable("ROLE", ">CALLS", ">REPEATED", ">REMEMBERED")
	for _, p := range pipelines {
		for _, c := range p.Calls {
			t.AddRow(p.Name+"/"+c.Role, formatCount(c.Made), formatRepeatedCalls(c), formatCount(c.Remembered))
		}
	}
	writeTable(b, t)
}
