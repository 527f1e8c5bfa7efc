package stream

import "weir/stream/wire"

// isSkippedBySplit reports whether r must take another edge of the same port. It applies if the role splits its output
// by record ID, so that every attempt sends a record down the same branch. The edge is chosen by rendezvous hashing,
// which makes the order of the edges irrelevant. The caller must hold Outlet.mu.
func (e *outboundEdge) isSkippedBySplit(r *wire.Record) bool {
	if !e.splitByID {
		return false
	}
	id := childIDPath(r.Path&^1, r.Seq, 0, false) // ignore the "last output" bit, which may differ between attempts
	rank := func(e *outboundEdge) uint64 { return childIDPath(id, hashString(e.spec.To), 0, false) }
	ownRank := rank(e)
	for _, other := range e.outlet.openEdges {
		if other.spec.Port == e.spec.Port && rank(other) > ownRank {
			return true
		}
	}
	return false
}
