package runner

import (
	"weir/internal/base/wait"
	"weir/node/internal/quiesce"
	"weir/stream/send"
	"weir/topology"
)

// Quiesce reports how many records of a paused pipeline or role are still in flight on this node, and asks sinks that
// buffer records to flush them. After a pause, the admin API calls it on all nodes, repeatedly, until none is in flight.
func (rn *Runner) Quiesce(req quiesce.InFlightRequest) quiesce.InFlightResponse {
	// req.PausedAt is the index of the Raft log entry that began the pause. The response sets Behind if this node's roles do
	// not reflect that entry yet.
	resp := quiesce.InFlightResponse{Behind: rn.reconciledIndex.Load() < req.PausedAt, Records: make(map[string]int)}
	for _, rr := range rn.allRoles() {
		if req.Covers(rr.key.Pipeline, rr.key.Role) && !wait.Poll(rr.exited) {
			resp.Records[rr.key.Role] = rr.flushAndCountInFlight(req.Role == "") // Without a role, the entire pipeline is paused.
			resp.Progress += rr.finishedRecords()                                // lets the caller detect any activity between two calls
			if resp.Records[rr.key.Role] > 0 && rr.outlet != nil {
				resp.BusyEdges = append(resp.BusyEdges, busyEdges(rr.outlet)...)
			}
		}
	}
	// An injection feeds records into the pipeline in place of a tap: those from `weir put`, or replayed dead letters.
	for _, injection := range rn.Injections.Started() {
		if req.Covers(injection.Pipeline, injection.Tap) {
			resp.Records[injection.Tap] += max(injection.Outlet.Quiesce(), injection.Source.InFlight())
			resp.BusyEdges = append(resp.BusyEdges, busyEdges(injection.Outlet)...)
		}
	}
	return resp
}

func busyEdges(outlet *send.Outlet) (edges []topology.Edge) {
	for _, e := range outlet.Stats() {
		if e.Inflight > 0 || e.Links == 0 && !e.Lossy {
			edges = append(edges, e.Edge)
		}
	}
	return edges
}

// flushAndCountInFlight returns how many records the role has in flight, and asks buffering sinks to flush.
//
// The unacked outputs of a role with an inlet count only if the entire pipeline is paused. If only this role is paused,
// an output may be waiting at a downstream merge for another part, which the pause holds back. The count would then never
// reach zero.
func (rr *roleRunner) flushAndCountInFlight(pipelinePaused bool) (records int) {
	if rr.inlet != nil {
		records = rr.inlet.Quiesce()
	}
	// In a sink or a role with state, the inlet passes its records to rr.input, which stores them. Count those that are not
	// stored yet.
	if rr.input != nil {
		for _, h := range rr.input.Handlers() {
			records = max(records, h.RecordsUnstored())
		}
	}
	if rr.outlet != nil && (pipelinePaused || rr.inlet == nil) {
		records = max(records, rr.outlet.Quiesce(), rr.tap.UnackedRecords())
	}
	return records
}
