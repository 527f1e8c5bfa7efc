package runner

import (
	"slices"

	"weir/stream"
)

// isBusy reports whether the role has unacked records on its links, or is a tap that is still reading. Lossy edges do
// not count, and a stopped role is never busy. This and the other checks in this file tell whether a role has work left,
// for status reports and for a node that is draining or halting.
func (rr *roleRunner) isBusy() bool {
	if rr.outlet == nil || rr.ctx.Err() != nil {
		return false
	}
	edges := rr.outlet.Stats()
	if slices.ContainsFunc(edges, func(e stream.EdgeStats) bool { return e.Inflight > 0 && !e.Lossy }) {
		return true
	}
	// The source that reads a partition may have read one record that it cannot send, because the edge has no link. A node
	// that is shutting down need not wait for that record, provided that the tap can read it again later. That is impossible
	// if the tap's capabilities (caps) say that its input can be read only once.
	mayDropWaitingRecord := !rr.caps.ReadsOnce && slices.ContainsFunc(edges, isDisconnected)
	rr.mu.Lock()
	defer rr.mu.Unlock()
	return slices.ContainsFunc(rr.partitions, func(p *tapPartition) bool {
		if p.run == nil || p.run.source == nil { // this node is not reading the partition
			return false
		}
		st := p.run.source.Stats()
		// A source that is still running counts as busy, unless it has exactly one unacked record and that record may be dropped.
		return st.Read-st.Acked != 1 || !mayDropWaitingRecord
	})
}

// isDisconnected reports whether records are waiting at a lossless edge that has no links.
func isDisconnected(e stream.EdgeStats) bool {
	return e.Links == 0 && !e.Lossy && (e.Inflight > 0 || e.Waiting > 0)
}

// hasLossyInFlight reports whether a lossy edge of the role has records in flight.
func (rr *roleRunner) hasLossyInFlight() bool {
	return rr.outlet != nil && rr.ctx.Err() == nil &&
		slices.ContainsFunc(rr.outlet.Stats(), func(e stream.EdgeStats) bool { return e.Inflight > 0 && e.Lossy })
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

// isInputDone reports whether every partition that the tap has listed on this node has been read to its end, by any node,
// and acked.
func (rr *roleRunner) isInputDone() bool {
	rr.mu.Lock()
	defer rr.mu.Unlock()
	if rr.awaitsPartitionsLocked() { // The tap has no partitions at present, but may get new ones.
		return false
	}
	// hasListed is set once the tap has listed its partitions. The output of a role with state is read in partitions too.
	// Such a partition is not done while the role holds lines that it has not passed on (hasPendingOutput).
	return rr.hasListed && !slices.ContainsFunc(rr.partitions, func(p *tapPartition) bool { return !p.done || rr.hasPendingOutput(p.name) })
}

// hasStoppedReading reports whether this node will read nothing more for the role, and all that it read is acked.
func (rr *roleRunner) hasStoppedReading() bool {
	rr.mu.Lock()
	defer rr.mu.Unlock()
	// readCtx is cancelled when the node starts to drain. Until then, the tap would read any partition that appears.
	if rr.awaitsPartitionsLocked() && rr.readCtx.Err() == nil {
		return false
	}
	return !rr.readFailed && rr.hasListed && !slices.ContainsFunc(rr.partitions, func(p *tapPartition) bool {
		return p.run != nil || !p.done && rr.readCtx.Err() == nil
	})
}
