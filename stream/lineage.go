package stream

import (
	"github.com/zeebo/xxh3"

	"weir/stream/wire"
	"weir/topology"
)

// How a record gets its lineage, by which a sink knows that it has all of a root's result (seen_result.go). Pure.
//
// A root has the share 0, and the shares of a record's outputs add up to its own. Each output but the last has a hash of its body as its
// share, and the last has the rest. So the records that a sink has of a root add up to 0 only if none is missing, and if they fit together
// as the outputs of one attempt do.

// withheld is added to a share that must not complete a result. No number of them adds up to 0.
const withheld = 1

// originOf returns the origin of a root whose body has this hash.
func originOf(sum uint64) uint32 { return max(uint32(sum), 1) }

// shares divides the lineage of a record among its outputs or parts.
type shares struct {
	of    wire.Lineage
	given uint64 // This is the sum of the shares so far.
	path  uint64 // This is the path of the output that got the latest one. An output that had no room asks again.
}

// inherited returns the record's lineage as an output inherits it.
func (s *shares) inherited() wire.Lineage {
	l := s.of
	l.Redelivered, l.OutputsRedelivered = l.Redelivered || l.OutputsRedelivered, false
	return l
}

// next returns the lineage of an output that is not the last.
func (s *shares) next(path uint64, body []byte) wire.Lineage {
	l := s.inherited()
	l.Share = xxh3.HashSeed(body, l.Share^path^uint64(l.Origin))
	if path != s.path {
		s.path = path
		s.given += l.Share
	}
	return l
}

// withhold gives a share to nobody. It stands for dead letters, of which a sink cannot know whether they are stored.
func (s *shares) withhold() { s.given -= withheld }

// rest returns the lineage of the last output.
func (s *shares) rest() wire.Lineage {
	l := s.inherited()
	l.Share -= s.given
	return l
}

// lineage returns that of record i. A batch that no inlet has made has none.
func (b *Batch) lineage(i int) wire.Lineage {
	if i >= len(b.shares) {
		return wire.Lineage{}
	}
	return b.shares[i].of
}

// shared returns an output of the emitter with its lineage. The last output gets its own in Batch.flush, when all others have theirs.
// What a program writes to stderr is no part of its result, and has none. The caller has the batch's mu.
func (e *emitter) shared(it item) item {
	if it.rec.Path&1 == 0 && it.port != PortErr {
		it.rec.Lineage = e.b.shares[e.i].next(it.rec.Path, it.rec.Body)
	}
	return it
}

// shareRest gives the rest of the record's share to the last output among items. The caller has the batch's mu.
func (e *emitter) shareRest(items []item) {
	s := &e.b.shares[e.i]
	if e.failed > 0 || e.unrouted != nil || e.nack != nil {
		s.withhold()
	}
	for i := range items {
		if r := &items[i].rec; r.Path&1 == 1 {
			r.Lineage = s.rest()
		}
	}
}

// shareAmong divides the lineage of a record among the parts into which a key has cut it.
func shareAmong(parts []wire.Record, of wire.Lineage) {
	s, last := shares{of: of}, len(parts)-1
	for i := range parts[:last] {
		parts[i].Lineage = s.next(parts[i].Path, parts[i].Body)
	}
	parts[last].Lineage = s.rest()
}

// mergedLineage returns the lineage of a record that is merged of parts. It has the share of their fork if each branch has brought all of
// it in one part, and otherwise one that completes nothing.
func mergedLineage(parts []part) (l wire.Lineage) {
	for i := range parts {
		switch other := parts[i].rec.Lineage; {
		case i == 0:
			l = other
		case other.Origin != l.Origin:
			return wire.Lineage{}
		case other.Share != l.Share:
			l.Share = withheld
		}
		l.Redelivered = l.Redelivered || parts[i].rec.Lineage.Redelivered
	}
	return l
}

// branchOf returns what an edge adds to the way of its records. That is 0 unless other edges get copies of them.
func branchOf(edge topology.Edge, all []topology.Edge, send topology.Send) uint32 {
	for _, other := range all {
		if other.Port == edge.Port && other.To != edge.To && send != topology.SendSplit {
			return uint32(hashString(edge.From + "\x00" + edge.To))
		}
	}
	return 0
}

// copyOf returns a record as it goes by the edge.
func (e *outEdge) copyOf(r wire.Record) wire.Record {
	r.Lineage.Way += e.branch
	return r
}
