// Package quiesce decides whether a paused or halted pipeline is quiescent, which means that it has no records in flight.
// It is pure: the caller polls all nodes, and passes in each such round of responses.
package quiesce

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"weir/topology"
)

// InFlightRequest is sent to every node to find out which records it has in flight for a paused pipeline
// or role.
type InFlightRequest struct {
	Pipeline string `json:"pipeline"`
	Role     string `json:"role"`      // "" means all roles
	PausedAt uint64 `json:"paused_at"` // Raft log index of the pause
}

// Covers reports whether the request applies to the given role.
func (req InFlightRequest) Covers(pipeline, role string) bool {
	return req.Pipeline == pipeline && (req.Role == "" || req.Role == role)
}

// InFlightResponse is the response to an InFlightRequest. It reports what one node has in flight.
type InFlightResponse struct {
	// Behind is set if the node's roles have not applied the Raft log up to the pause yet.
	Behind bool `json:"behind"`
	// Records has the number of records in flight for each role. Dead letters that are being replayed are under the key "".
	Records  map[string]int `json:"records"`
	Progress uint64         `json:"progress"` // A counter that changes whenever a record is handled or acked.
	// BusyEdges lists the edges on which those records wait for an ack or for a link.
	BusyEdges []topology.Edge
}

// Detector decides from successive rounds of responses when a pipeline is quiescent. Nodes respond at different
// moments, so a single round can miss a record that is moving between them. The Detector therefore requires two
// consecutive rounds without records, and with no progress between them. The zero value is ready to use.
type Detector struct {
	lastIdleRound map[topology.NodeID]InFlightResponse // the previous round, if it had no records in flight
}

// Observe evaluates one round of responses from nodes. It returns a description of what may still be in flight, or ""
// if the pipeline is quiescent.
func (d *Detector) Observe(nodes []topology.NodeID, responses map[topology.NodeID]InFlightResponse) string {
	previous := d.lastIdleRound
	d.lastIdleRound = nil
	records := make(map[string]int)
	for _, id := range nodes {
		resp, ok := responses[id]
		if !ok {
			return fmt.Sprintf("node %s does not respond", id)
		}
		if resp.Behind {
			return fmt.Sprintf("node %s has not paused yet", id)
		}
		for role, n := range resp.Records {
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
	d.lastIdleRound = responses
	if !maps.EqualFunc(previous, responses, func(a, b InFlightResponse) bool { return a.Progress == b.Progress }) {
		return "the last records may still be in flight"
	}
	return ""
}
