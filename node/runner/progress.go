package runner

import (
	"slices"

	"weir/stream"
)

// busy reports whether the role has un-acked records on its links, or a tap still reads. A role that has ended is not busy. Lossy edges
// do not count.
func (rr *roleRun) busy() bool {
	if rr.outlet == nil || rr.ctx.Err() != nil {
		return false
	}
	edges := rr.outlet.Stats()
	if slices.ContainsFunc(edges, func(e stream.EdgeStats) bool { return e.Inflight > 0 && !e.Lossy }) {
		return true
	}
	// A source may wait for a link with one record. If the tap can read that record again, the node may leave without it.
	waits := !rr.can.ReadsOnce && slices.ContainsFunc(edges, cutOff)
	rr.mu.Lock()
	defer rr.mu.Unlock()
	return slices.ContainsFunc(rr.partitions, func(p *partition) bool {
		if p.run == nil || p.run.source == nil {
			return false
		}
		st := p.run.source.Stats()
		return st.Read-st.Acked != 1 || !waits
	})
}

// cutOff reports whether records wait at an edge without links.
func cutOff(e stream.EdgeStats) bool {
	return e.Links == 0 && !e.Lossy && (e.Inflight > 0 || e.Waiting > 0)
}

// holdsLossy reports whether a lossy edge of the role has records in flight.
func (rr *roleRun) holdsLossy() bool {
	return rr.outlet != nil && rr.ctx.Err() == nil &&
		slices.ContainsFunc(rr.outlet.Stats(), func(e stream.EdgeStats) bool { return e.Inflight > 0 && e.Lossy })
}

// finished adds up the records that were handled and those that are acked. A higher number means progress.
func (rr *roleRun) finished() (n uint64) {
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

// done reports whether all partitions that this node sees are read to their ends, by any node, and acked.
func (rr *roleRun) done() bool {
	rr.mu.Lock()
	defer rr.mu.Unlock()
	if rr.awaitsPartitionsLocked() {
		return false
	}
	return rr.listed && !slices.ContainsFunc(rr.partitions, func(p *partition) bool { return !p.done || rr.more(p.name) })
}

// over reports whether this node reads nothing more, and all that it read is acked.
func (rr *roleRun) over() bool {
	rr.mu.Lock()
	defer rr.mu.Unlock()
	if rr.awaitsPartitionsLocked() && rr.reading.Err() == nil {
		return false
	}
	return !rr.broken && rr.listed && !slices.ContainsFunc(rr.partitions, func(p *partition) bool {
		return p.run != nil || !p.done && rr.reading.Err() == nil
	})
}
