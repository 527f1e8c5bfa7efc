// Package quiesce judges by the answers of all nodes whether a paused pipeline or role has anything in flight. It is pure.
package quiesce

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"weir/topology"
)

// Question goes to each node.
type Question struct {
	Pipeline string `json:"pipeline"`
	Role     string `json:"role"`      // "": all roles
	PausedAt uint64 `json:"paused_at"` // the index of the pause in the log
}

// Covers reports whether q asks about a role.
func (q Question) Covers(pipeline, role string) bool {
	return q.Pipeline == pipeline && (q.Role == "" || q.Role == role)
}

// Answer is what one node has in flight.
type Answer struct {
	Behind   bool           `json:"behind"`   // Its roles do not know of the pause yet.
	Records  map[string]int `json:"records"`  // by role; "" is a replay of dead letters
	Progress uint64         `json:"progress"` // It changes with each record that is handled or acked.
}

// Detector follows rounds of answers. Nodes answer at different moments, so one round can miss a record on its way. It takes two empty
// rounds without progress between them.
type Detector struct {
	empty map[topology.NodeID]Answer // the last round, if it had no records
}

// Observe says what is still in flight; "": nothing.
func (j *Detector) Observe(nodes []topology.NodeID, answers map[topology.NodeID]Answer) string {
	before := j.empty
	j.empty = nil
	records := make(map[string]int)
	for _, id := range nodes {
		a, answered := answers[id]
		if !answered {
			return fmt.Sprintf("node %s does not answer", id)
		}
		if a.Behind {
			return fmt.Sprintf("node %s has not paused yet", id)
		}
		for role, n := range a.Records {
			records[role] += n
		}
	}
	var busy []string
	for _, role := range slices.Sorted(maps.Keys(records)) {
		if n := records[role]; n > 0 {
			busy = append(busy, fmt.Sprintf("%d of %s", n, cmp.Or(role, "a replay")))
		}
	}
	if len(busy) > 0 {
		return "records are in flight: " + strings.Join(busy, ", ")
	}
	j.empty = answers
	if !maps.EqualFunc(before, answers, func(a, b Answer) bool { return a.Progress == b.Progress }) {
		return "the last records may be on their way"
	}
	return ""
}
