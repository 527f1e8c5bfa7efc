package stream

import "weir/stream/wire"

// passesOver reports whether a record must take another edge of the port. That is so where its ID chooses among the edges of a split.
// The edge with the highest hash wins, so their order does not matter. The caller has the outlet's mu.
func (e *outEdge) passesOver(r *wire.Record) bool {
	if !e.byID {
		return false
	}
	id := childPath(r.Path&^1, r.Seq, 0, false) // An output may be the last in one attempt, and not in the next.
	rank := func(e *outEdge) uint64 { return childPath(id, hashString(e.edge.To), 0, false) }
	own := rank(e)
	for _, other := range e.o.open {
		if other.edge.Port == e.edge.Port && rank(other) > own {
			return true
		}
	}
	return false
}
