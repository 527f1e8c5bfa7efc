package stream

import (
	"github.com/zeebo/xxh3"

	"weir/stream/wire"
	"weir/topology"
)

// A handler may produce different outputs when a record is retried. Lineage lets a sink recognize that it already has
// one complete result for a source record, so that it can drop any later result. A wire.Lineage has three main fields:
//
//   - Origin is a hash of the source record's body.
//   - Way is the fork path: the sum of the hashes of the fork edges that the record took.
//   - Share is the record's weight.
//
// A source record has weight 0, and the weights of a record's outputs add up to its own weight, modulo 2^64. Each
// output except the last has a hash of its body as its weight, and the last one gets the remainder. The weights at a
// sink therefore add up to 0 only if no record is missing, and if the records are not a mix of differing attempts.
//
// The fork path is unrelated to a record's field Path, its "ID path". That is a hash in the record's ID, which
// distinguishes the outputs that descend from one source record.

// incompleteWeight is added to a weight so that a result can never be complete. It would have to be added 2^64 times
// for the sum to return to 0.
const incompleteWeight = 1

// originHash returns the lineage origin of a source record whose body has the hash sum. It is never 0, which means "no
// lineage".
func originHash(sum uint64) uint32 { return max(uint32(sum), 1) }

// weightSplitter divides the weight of one record among its outputs or parts.
type weightSplitter struct {
	parent   wire.Lineage
	assigned uint64 // sum of the weights assigned so far
	// lastIDPath is the ID path of the previous output. An output that is emitted again, because the edge was busy, must
	// count only once.
	lastIDPath uint64
}

// outputLineage returns the lineage that an output inherits from its record, before the weight is split.
func (s *weightSplitter) outputLineage() wire.Lineage {
	l := s.parent
	// These fields serve only to count repeated handler calls. A caller that knows the output's ordinal narrows the flag
	// with isOutputRedelivered.
	l.Redelivered, l.OutputsRedelivered = s.isOutputRedelivered(0), 0
	return l
}

// isOutputRedelivered reports whether a downstream handler may have seen the output with this ordinal before.
func (s *weightSplitter) isOutputRedelivered(ordinal int) bool {
	return s.parent.Redelivered || int64(ordinal) < int64(s.parent.OutputsRedelivered)
}

// nextLineage returns the lineage for an output that is not the last.
func (s *weightSplitter) nextLineage(idPath uint64, body []byte) wire.Lineage {
	l := s.outputLineage()
	l.Share = xxh3.HashSeed(body, l.Share^idPath^uint64(l.Origin))
	if idPath != s.lastIDPath {
		s.lastIDPath = idPath
		s.assigned += l.Share
	}
	return l
}

// preventCompletion assigns some weight to no output, so that the result can never be complete at a sink. It is called
// if part of the input became dead letters, because a sink cannot know whether those are stored.
func (s *weightSplitter) preventCompletion() { s.assigned -= incompleteWeight }

// finalLineage returns the lineage for the last output, which gets the remaining weight.
func (s *weightSplitter) finalLineage() wire.Lineage {
	l := s.outputLineage()
	l.Share -= s.assigned
	return l
}

// lineage returns the lineage of record i. It is zero in a batch that did not come from an inlet.
func (b *Batch) lineage(i int) wire.Lineage {
	if i >= len(b.weights) {
		return wire.Lineage{}
	}
	return b.weights[i].parent
}

// withLineage returns item with its lineage set. It skips the last output, which gets its lineage in
// Batch.flushOutputs, after all others. It also skips outputs at PortErr, because stderr is not part of a result. The
// caller must hold Batch.mu.
func (e *recordEmitter) withLineage(item outputItem, ordinal int) outputItem {
	if item.rec.Path&1 == 0 && item.port != PortErr { // the lowest bit of the ID path marks the last output
		s := &e.batch.weights[e.index]
		item.rec.Lineage = s.nextLineage(item.rec.Path, item.rec.Body)
		item.rec.Lineage.Redelivered = s.isOutputRedelivered(ordinal)
	}
	return item
}

// assignFinalLineage gives the input's remaining weight to the last output among items. The caller must hold Batch.mu.
func (e *recordEmitter) assignFinalLineage(items []outputItem) {
	s := &e.batch.weights[e.index]
	// Some of the input became dead letters, or failed. unrouted holds outputs for ports without an edge, which become dead
	// letters too.
	if e.failedLines > 0 || e.unrouted != nil || e.nackErr != nil {
		s.preventCompletion()
	}
	for i := range items {
		if r := &items[i].rec; r.Path&1 == 1 {
			r.Lineage = s.finalLineage()
			r.Lineage.Redelivered = s.isOutputRedelivered(max(e.ordinal, 0))
		}
	}
}

// splitLineage divides the weight of a block among the parts into which a keyed edge has split it.
func splitLineage(parts []wire.Record, parent wire.Lineage) {
	s, last := weightSplitter{parent: parent}, len(parts)-1
	for i := range parts[:last] {
		parts[i].Lineage = s.nextLineage(parts[i].Path, parts[i].Body)
	}
	parts[last].Lineage = s.finalLineage()
}

// mergedLineage returns the lineage of a record that a merge assembles from parts. If each branch delivered the fork's
// entire weight in one part, the merged record gets that weight. Otherwise it gets a weight that completes no result.
func mergedLineage(parts []groupPart) (l wire.Lineage) {
	for i := range parts {
		switch other := parts[i].rec.Lineage; {
		case i == 0:
			l = other
		case other.Origin != l.Origin:
			return wire.Lineage{}
		case other.Share != l.Share:
			l.Share = incompleteWeight
		}
		l.Redelivered = l.Redelivered || parts[i].rec.Lineage.Redelivered
	}
	return l
}

// forkPathHashOf returns the value that an edge adds to the fork path of its records. It is 0 unless other edges get
// copies of the same records.
func forkPathHashOf(edge topology.Edge, all []topology.Edge, send topology.Send) uint32 {
	for _, other := range all {
		if other.Port == edge.Port && other.To != edge.To && send != topology.SendSplit { // under SendSplit, a record takes only one edge
			return uint32(xxh3.HashString(edge.From + "\x00" + edge.To))
		}
	}
	return 0
}

// withForkPath returns r with this edge added to the fork path of its lineage.
func (e *outboundEdge) withForkPath(r wire.Record) wire.Record {
	r.Lineage.Way += e.forkPathHash
	return r
}
