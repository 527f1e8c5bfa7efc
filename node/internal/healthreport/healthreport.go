// Package healthreport formats the health of nodes for users. Each node that sends records on an edge, called a sender,
// evaluates the nodes that receive them. It ejects one that fails or hangs, and sends less to one that is slow. A finding
// is such a conclusion of one sender about one node. This package turns findings into the entries for unhealthy nodes
// (api.SickNode) that "weir status" shows. It is pure.
package healthreport

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"unicode"

	"weir/internal/failure/health"
	"weir/node/api"
)

// maxEvidenceRunes limits the evidence that is shown, such as a program's stderr, to a few lines of a terminal.
const maxEvidenceRunes = 400

// statesWorstFirst orders the health states by severity. If senders disagree about a node, the worst state wins.
//
//   - SickMoving: the node is ejected, but still owns slots of a keyed edge, which the leader has yet to reassign.
//   - SickOut: the node is ejected.
//   - SickSlow: the node is slow.
//   - SickBack: the node has recovered.
//   - SickGone: the node has left the cluster.
var statesWorstFirst = []api.SickState{api.SickMoving, api.SickOut, api.SickSlow, api.SickBack, api.SickGone}

// FromFinding converts a sender's finding about one node of a role into a status entry.
func FromFinding(role string, f health.Finding) api.SickNode {
	// Evidence is the text that supports the finding, and Times counts the node's ejections.
	n := api.SickNode{Role: role, Node: f.Node, Cause: string(f.Cause), Evidence: sanitizeEvidence(f.Evidence), Since: f.Since, Times: f.Times}
	switch {
	case f.Over: // the node has recovered
		return WithState(api.SickBack, n)
	case f.Move: // the node's slots of a keyed edge should be reassigned
		return WithState(api.SickMoving, n)
	case f.Out: // the node is ejected
		return WithState(api.SickOut, n)
	}
	return WithState(api.SickSlow, n)
}

// WithState returns n with the given state, and with the Text that describes this state.
func WithState(state api.SickState, n api.SickNode) api.SickNode {
	role := "role " + n.Role
	if n.Times > 1 {
		role += fmt.Sprintf(" (%d times)", n.Times)
	}
	pastAction := "was ejected from " + role
	if n.Cause == string(health.CauseSlow) {
		pastAction = "got less work in role " + n.Role + " for a while"
	}
	var action string
	switch state {
	case api.SickMoving:
		action = "is ejected from " + role + ", and its keys wait for the leader to move them"
	case api.SickOut:
		action = "is ejected from " + role + ", and gets only probes"
	case api.SickSlow:
		action = "is slow in role " + n.Role + ", and gets less work"
	case api.SickBack:
		action = pastAction + ", and gets its share again"
	case api.SickGone:
		action = pastAction + ", and has left the cluster"
	}
	n.State = state
	n.Text = fmt.Sprintf("node %s %s: %s", n.Node, action, n.Evidence)
	return n
}

// MarkRecovered returns the entries with every node marked as recovered. It is for the findings of a sender that has
// stopped, and so no longer withholds records from any node.
func MarkRecovered(entries []api.SickNode) (recovered []api.SickNode) {
	for _, n := range entries {
		recovered = append(recovered, WithState(api.SickBack, n))
	}
	return recovered
}

// Merge combines lists into one entry for each role and node, sorted by role and then node. It keeps the worst entry,
// and of equally bad ones the newest. Several senders observe the same failure, so Times is their maximum and not
// their sum.
func Merge(lists ...[]api.SickNode) (merged []api.SickNode) {
	all := slices.Concat(lists...)
	slices.SortFunc(all, func(a, b api.SickNode) int {
		bySeverity := cmp.Compare(slices.Index(statesWorstFirst, a.State), slices.Index(statesWorstFirst, b.State))
		return cmp.Or(cmp.Compare(a.Role, b.Role), cmp.Compare(a.Node, b.Node), bySeverity, b.Since.Compare(a.Since), cmp.Compare(a.Text, b.Text))
	})
	for i, n := range all {
		if i == 0 || n.Role != all[i-1].Role || n.Node != all[i-1].Node {
			merged = append(merged, n)
			continue
		}
		last := &merged[len(merged)-1]
		last.Times = max(last.Times, n.Times)
		*last = WithState(last.State, *last)
	}
	return merged
}

// sanitizeEvidence reduces evidence, which may quote a program's stderr, to one short, printable line. That line can
// neither control a terminal nor pass for weir's own output.
func sanitizeEvidence(text string) string {
	line := []rune(strings.Join(strings.Fields(text), " "))
	if len(line) > maxEvidenceRunes { // Keep both ends: weir's description of the failure comes first, and the program's final output last.
		line = slices.Concat(line[:maxEvidenceRunes/2], []rune("…"), line[len(line)-maxEvidenceRunes/2+1:])
	}
	for i, r := range line {
		if !unicode.IsGraphic(r) {
			line[i] = '?'
		}
	}
	return string(line)
}
