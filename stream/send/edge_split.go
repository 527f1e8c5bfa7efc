package send

import (
	"github.com/zeebo/xxh3"

	"weir/stream/internal/idpath"
	"weir/stream/wire"
)

// isSkippedBySplit reports whether r must not be sent on e, because it belongs on another edge of the same port. With
// "send: split", each record takes only one edge. Normally that may be any edge with capacity, and no edge is skipped.
//
// With splitByID, the record's ID selects the edge instead, so that every attempt sends the record down the same branch.
// The edge is chosen by rendezvous hashing, which makes the order of the edges irrelevant. The caller must hold
// Outlet.mu.
func (e *outboundEdge) isSkippedBySplit(r *wire.Record) bool {
	if !e.splitByID {
		return false
	}
	// idpath.Child normally derives the ID of an output, and serves only as a hash function here. r.Seq identifies the source
	// record, and r.Path identifies r among its descendants. The lowest bit of r.Path marks the last output of an input,
	// and is ignored because it may differ between attempts.
	id := idpath.Child(r.Path&^1, r.Seq, 0, false)
	rank := func(e *outboundEdge) uint64 { return idpath.Child(id, xxh3.HashString(e.spec.To), 0, false) }
	ownRank := rank(e)
	for _, other := range e.outlet.openEdges {
		if other.spec.Port == e.spec.Port && rank(other) > ownRank {
			return true
		}
	}
	return false
}
