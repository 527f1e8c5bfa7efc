// Package healthreport turns what senders have found out about nodes into what users read. It is pure.
package healthreport

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"unicode"

	"weir/internal/health"
	"weir/node/api"
)

// evidenceMax is the most characters of evidence that are shown: a few lines of a terminal.
const evidenceMax = 400

// worstFirst orders the states. If senders disagree about a node, the worst counts.
var worstFirst = []api.SickState{api.SickMoving, api.SickOut, api.SickSlow, api.SickBack, api.SickGone}

// FromFinding describes a finding about a node of a role.
func FromFinding(role string, f health.Finding) api.SickNode {
	n := api.SickNode{Role: role, Node: f.Node, Cause: string(f.Cause), Evidence: oneLine(f.Evidence), Since: f.Since, Times: f.Times}
	switch {
	case f.Over:
		return WithState(api.SickBack, n)
	case f.Move:
		return WithState(api.SickMoving, n)
	case f.Out:
		return WithState(api.SickOut, n)
	}
	return WithState(api.SickSlow, n)
}

// WithState returns n in a state, with the text for that.
func WithState(state api.SickState, n api.SickNode) api.SickNode {
	role := "role " + n.Role
	if n.Times > 1 {
		role += fmt.Sprintf(" (%d times)", n.Times)
	}
	past := "was taken out of " + role
	if n.Cause == string(health.CauseSlow) {
		past = "got less work in role " + n.Role + " for a while"
	}
	var did string
	switch state {
	case api.SickMoving:
		did = "is taken out of " + role + ", and its keys wait for the leader to move them"
	case api.SickOut:
		did = "is taken out of " + role + ", and gets only probes"
	case api.SickSlow:
		did = "is slow in role " + n.Role + ", and gets less work"
	case api.SickBack:
		did = past + ", and gets its share again"
	case api.SickGone:
		did = past + ", and has left the cluster"
	}
	n.State = state
	n.Text = fmt.Sprintf("node %s %s: %s", n.Node, did, n.Evidence)
	return n
}

// MarkRecovered returns the findings of a sender that has ended. They keep no records from a node any more.
func MarkRecovered(found []api.SickNode) (past []api.SickNode) {
	for _, n := range found {
		past = append(past, WithState(api.SickBack, n))
	}
	return past
}

// Merge returns one entry for each role and node, sorted by these. It is the worst, and of equally bad ones the newest. Several senders
// see the same fault, so their counts are not added.
func Merge(lists ...[]api.SickNode) (merged []api.SickNode) {
	all := slices.Concat(lists...)
	slices.SortFunc(all, func(a, b api.SickNode) int {
		worse := cmp.Compare(slices.Index(worstFirst, a.State), slices.Index(worstFirst, b.State))
		return cmp.Or(cmp.Compare(a.Role, b.Role), cmp.Compare(a.Node, b.Node), worse, b.Since.Compare(a.Since), cmp.Compare(a.Text, b.Text))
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

// oneLine makes a program's stderr safe to quote: it can neither steer a terminal nor pass for a line of weir's own.
func oneLine(text string) string {
	line := []rune(strings.Join(strings.Fields(text), " "))
	if len(line) > evidenceMax { // The start has the verdict, and the end has the program's last words.
		line = slices.Concat(line[:evidenceMax/2], []rune("…"), line[len(line)-evidenceMax/2+1:])
	}
	for i, r := range line {
		if !unicode.IsGraphic(r) {
			line[i] = '?'
		}
	}
	return string(line)
}
