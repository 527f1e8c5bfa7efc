package cli

// What the summary of a run and weir status both warn of.

import (
	"cmp"
	"fmt"
	"io"

	"weir/internal/base/terminal"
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

// writeSickDisks writes a line for each node whose disk takes no state.
func writeSickDisks(w io.Writer, disks []api.SickDisk) {
	for _, d := range disks {
		fmt.Fprintf(w, "sick: %s\n", terminal.Sanitize(d.Text))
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

// writeAside writes a line for each role of a pipeline that has set items aside. The taps are sorted by role.
func writeAside(w io.Writer, prefix string, p api.Pipeline) {
	var sum api.Tap
	for i, t := range p.Taps {
		sum.SetAside += t.SetAside
		sum.SetAsideReason = cmp.Or(sum.SetAsideReason, t.SetAsideReason)
		if i+1 < len(p.Taps) && p.Taps[i+1].Role == t.Role {
			continue
		}
		if sum.SetAside > 0 {
			fmt.Fprintf(w, "%s%s/%s: %s set aside, such as: %s\n",
				prefix, p.Name, t.Role, plural(sum.SetAside, "item"), terminal.Sanitize(sum.SetAsideReason))
		}
		sum = api.Tap{}
	}
}

// writeIdle writes what each tap role of a pipeline waits for. The taps are sorted by role.
func writeIdle(w io.Writer, p api.Pipeline) {
	said := ""
	for _, t := range p.Taps {
		if t.Idle != "" && t.Role != said {
			fmt.Fprintf(w, "%s/%s: %s\n", p.Name, t.Role, terminal.Sanitize(t.Idle))
			said = t.Role
		}
	}
}

// warnMissing names the keys, columns and fields of aggregates that most lines lacked.
func warnMissing(w io.Writer, missing []api.Missing) {
	for _, m := range missing {
		fmt.Fprintf(w, "weir: warning: %s\n", missingText(m))
	}
}

// writeRepeats says that so many records were stored although a part of another result was.
func writeRepeats(w io.Writer, prefix string, records uint64) {
	if records > 0 {
		fmt.Fprintf(w, "%sthe lines of %s may be stored or counted twice: a result was half stored, and the next attempt gave another\n",
			prefix, plural(records, "record"))
	}
}

func missingText(m api.Missing) string {
	share := "all"
	if m.Missing < m.Lines {
		share = fmt.Sprintf("%d%%", m.Missing*100/m.Lines)
	}
	text := fmt.Sprintf("%s had no value in %s of %s", m.What, share, plural(m.Lines, "line"))
	if m.Near != "" {
		text += ": did you mean " + m.Near + "?"
	}
	return text
}
