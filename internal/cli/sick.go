package cli

import (
	"fmt"
	"io"

	"weir/node/api"
)

// writeSick writes a line for each node that is sick, or was taken out before. The texts are printable.
func writeSick(w io.Writer, pipeline string, nodes []api.SickNode) {
	for _, n := range nodes {
		if !n.Over() || n.State == api.SickBack && n.Times > 0 {
			fmt.Fprintf(w, "%s: %s\n", pipeline, n.Text)
		}
	}
}

// sickSummary says what weir did about a node in a run that has ended. The users of pipe know of no roles, so where may be "".
func sickSummary(n api.SickNode, where string) string {
	did := "was taken out"
	switch {
	case n.Times == 0:
		did = "was slow, and got less work"
	case n.Times > 1:
		did += fmt.Sprintf(" %d times", n.Times)
	}
	return fmt.Sprintf("warning: node %s%s %s: %s", n.Node, where, did, n.Evidence)
}

// warnSick names the nodes that were sick during a run.
func warnSick(w io.Writer, nodes []api.SickNode) {
	for _, n := range nodes {
		fmt.Fprintf(w, "weir: %s\n", sickSummary(n, " of role "+n.Role))
	}
}
