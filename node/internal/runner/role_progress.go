package runner

import (
	"slices"

	"weir/stream/datapath"
	"weir/stream/send"
)

// isBusy reports whether the role has unacked records on its links, or is a tap that is still reading. Lossy edges do
// not count, and a stopped role is never busy. This and the other checks in this file tell whether a role has work left,
// for status reports and for a node that is draining or halting.
func (rr *roleRunner) isBusy() bool {
	if rr.outlet == nil || rr.ctx.Err() != nil {
		return false
	}
	edges := rr.outlet.Stats()
	if slices.ContainsFunc(edges, func(e datapath.EdgeStats) bool { return e.Inflight > 0 && !e.Lossy }) {
		return true
	}
	// The source that reads a partition may have read one record that it cannot send, because the edge has no link. A node
	// that is shutting down need not wait for that record, provided that the tap can read it again later. That is impossible
	// if the tap's capabilities (caps) say that its input can be read only once.
	mayDropWaitingRecord := !rr.caps.ReadsOnce && slices.ContainsFunc(edges, isDisconnected)
	return slices.ContainsFunc(rr.tap.Sources(), func(source *send.Source) bool {
		st := source.Stats()
		// A source that is still running counts as busy, unless it has exactly one unacked record and that record may be dropped.
		return st.Read-st.Acked != 1 || !mayDropWaitingRecord
	})
}

// isDisconnected reports whether records are waiting at a lossless edge that has no links.
func isDisconnected(e datapath.EdgeStats) bool {
	return e.Links == 0 && !e.Lossy && (e.Inflight > 0 || e.Waiting > 0)
}

// hasLossyInFlight reports whether a lossy edge of the role has records in flight.
func (rr *roleRunner) hasLossyInFlight() bool {
	return rr.outlet != nil && rr.ctx.Err() == nil &&
		slices.ContainsFunc(rr.outlet.Stats(), func(e datapath.EdgeStats) bool { return e.Inflight > 0 && e.Lossy })
}

// finishedRecords returns the number of records that the role has handled, plus the number of its outputs that are
// acked. The sum is useful only to detect progress.
func (rr *roleRunner) finishedRecords() (n uint64) {
	if rr.inlet != nil {
		n = rr.inlet.Stats().Handled
	}
	if rr.outlet != nil {
		for _, e := range rr.outlet.Stats() {
			n += e.Records - uint64(e.Inflight)
		}
	}
	return n
}
