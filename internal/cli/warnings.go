package cli

// This file formats the warnings that appear both in the summary of a run and in "weir status".

import (
	"cmp"
	"fmt"
	"io"

	"weir/internal/base/terminal"
	"weir/node/api"
)

// writeUnhealthyNodes writes a line for each node that is unhealthy, or that has recovered after being ejected from its
// role. SickNode.Text needs no terminal.Sanitize, since the cluster has already made it printable.
func writeUnhealthyNodes(w io.Writer, pipeline string, nodes []api.SickNode) {
	for _, n := range nodes {
		// Print a node whose problem is not over yet. Also print one that is healthy again (SickBack), if it was ejected at
		// least once (Times).
		if !n.Over() || n.State == api.SickBack && n.Times > 0 {
			fmt.Fprintf(w, "%s: %s\n", pipeline, n.Text)
		}
	}
}

// writeUnhealthyDisks writes a line for each node whose disk cannot store state.
func writeUnhealthyDisks(w io.Writer, disks []api.SickDisk) {
	for _, d := range disks {
		fmt.Fprintf(w, "unhealthy: %s\n", terminal.Sanitize(d.Text))
	}
}

// formatUnhealthyNode describes what weir did about an unhealthy node during a run. roleSuffix is printed after the
// node's name, as in " of role parse". It is empty for "weir pipe", whose users write commands and never see role names.
func formatUnhealthyNode(n api.SickNode, roleSuffix string) string {
	action := "was ejected"
	switch {
	case n.Times == 0: // the node was never ejected
		action = "was slow, and got less work"
	case n.Times > 1:
		action += fmt.Sprintf(" %d times", n.Times)
	}
	return fmt.Sprintf("warning: node %s%s %s: %s", n.Node, roleSuffix, action, n.Evidence)
}

// warnUnhealthyNodes prints a warning for each node that was unhealthy during a run.
func warnUnhealthyNodes(w io.Writer, nodes []api.SickNode) {
	for _, n := range nodes {
		fmt.Fprintf(w, "weir: %s\n", formatUnhealthyNode(n, " of role "+n.Role))
	}
}

// writeSkippedInput writes a line for each tap role of p that has skipped bad input, totaled over its partitions, and
// for each status with which it has rejected requests. It relies on p.Taps being sorted by role.
func writeSkippedInput(w io.Writer, prefix string, p api.Pipeline) {
	for _, r := range p.RejectedRequests {
		fmt.Fprintf(w, "%s%s/%s: %s\n", prefix, p.Name, r.Role, terminal.Sanitize(r.Text))
	}
	var total api.Tap
	for i, t := range p.Taps {
		total.SetAside += t.SetAside // SetAside is the number of malformed items that the tap has skipped.
		total.SetAsideReason = cmp.Or(total.SetAsideReason, t.SetAsideReason)
		if i+1 < len(p.Taps) && p.Taps[i+1].Role == t.Role {
			continue
		}
		if total.SetAside > 0 {
			fmt.Fprintf(w, "%s%s/%s: %s skipped as invalid, such as: %s\n",
				prefix, p.Name, t.Role, formatPlural(total.SetAside, "item"), terminal.Sanitize(total.SetAsideReason))
		}
		total = api.Tap{}
	}
}

// writeIdleReasons writes what each idle tap role of p is waiting for. It relies on p.Taps being sorted by role.
func writeIdleReasons(w io.Writer, p api.Pipeline) {
	lastRole := ""
	for _, t := range p.Taps {
		if t.Idle != "" && t.Role != lastRole { // Idle is a sentence that gives the reason.
			fmt.Fprintf(w, "%s/%s: %s\n", p.Name, t.Role, terminal.Sanitize(t.Idle))
			lastRole = t.Role
		}
	}
}

// warnMissingFields prints a warning for each field that the pipeline refers to, but that had no value in most lines.
// That usually indicates a typo. The field may be a routing key, a column of a table, or an input of an aggregate.
func warnMissingFields(w io.Writer, missing []api.Missing) {
	for _, m := range missing {
		fmt.Fprintf(w, "weir: warning: %s\n", formatMissingField(m))
	}
}

// writeNondeterminismWarning warns about records that may be stored twice: a part of their output had been stored when
// they were retried, and the retry produced different output. It writes nothing if recordCount is 0.
func writeNondeterminismWarning(w io.Writer, prefix string, recordCount uint64) {
	if recordCount > 0 {
		fmt.Fprintf(w, "%sthe lines of %s may be stored or counted twice: a result was partly stored, and the retry produced a different one\n",
			prefix, formatPlural(recordCount, "record"))
	}
}

// formatMissingField says in what portion of the lines a field had no value.
func formatMissingField(m api.Missing) string {
	portion := "all"
	if m.Missing < m.Lines {
		portion = fmt.Sprintf("%d%%", m.Missing*100/m.Lines)
	}
	text := fmt.Sprintf("%s had no value in %s of %s", m.What, portion, formatPlural(m.Lines, "line"))
	if m.Near != "" { // a similar name that does occur in the lines
		text += ": did you mean " + m.Near + "?"
	}
	return text
}
