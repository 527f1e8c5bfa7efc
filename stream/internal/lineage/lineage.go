// Package lineage divides the weight of a source record among its descendants.
//
// A handler may produce different outputs when a record is retried. Lineage lets a sink recognize that it already has
// one complete result for a source record, so that it can drop any later result. A wire.Lineage has three main fields:
//
//   - Origin is a hash of the source record's body.
//   - ForkPath is the sum of the hashes of the fork edges that the record took.
//   - Share is the record's weight.
//
// A source record has weight 0, and the weights of a record's outputs add up to its own weight, modulo 2^64. Each
// output except the last has a hash of its body as its weight, and the last one gets the remainder. The weights at a
// sink therefore add up to 0 only if no record is missing, and if the records are not a mix of differing attempts.
//
// The fork path is unrelated to a record's field Path, its "ID path". That is a hash in the record's ID, which
// distinguishes the outputs that descend from one source record.
package lineage

import (
	"github.com/zeebo/xxh3"

	"weir/stream/wire"
	"weir/topology"
)

// IncompleteWeight is added to a weight so that a result can never be complete. It would have to be added 2^64 times
// for the sum to return to 0.
const IncompleteWeight = 1

// OriginHash returns the lineage origin of a source record whose body has the hash sum. It is never 0, which means "no
// lineage".
func OriginHash(sum uint64) uint32 { return max(uint32(sum), 1) }

// WeightSplitter divides the weight of one record among its outputs or parts.
type WeightSplitter struct {
	Parent   wire.Lineage
	assigned uint64 // sum of the weights assigned so far
	// lastIDPath is the ID path of the previous output. An output that is emitted again, because the edge was busy, must
	// count only once.
	lastIDPath uint64
}

// outputLineage returns the lineage that an output inherits from its record, before the weight is split.
func (s *WeightSplitter) outputLineage() wire.Lineage {
	l := s.Parent
	// These fields serve only to count repeated handler calls. A caller that knows the output's ordinal narrows the flag
	// with IsOutputRedelivered.
	l.Redelivered, l.OutputsRedelivered = s.IsOutputRedelivered(0), 0
	return l
}

// IsOutputRedelivered reports whether a downstream handler may have seen the output with this ordinal before.
func (s *WeightSplitter) IsOutputRedelivered(ordinal int) bool {
	return s.Parent.Redelivered || int64(ordinal) < int64(s.Parent.OutputsRedelivered)
}

// Next returns the lineage for an output that is not the last.
func (s *WeightSplitter) Next(idPath uint64, body []byte) wire.Lineage {
	l := s.outputLineage()
	l.Share = xxh3.HashSeed(body, l.Share^idPath^uint64(l.Origin))
	if idPath != s.lastIDPath {
		s.lastIDPath = idPath
		s.assigned += l.Share
	}
	return l
}

// PreventCompletion assigns some weight to no output, so that the result can never be complete at a sink. It is called
// if part of the input became dead letters, because a sink cannot know whether those are stored.
func (s *WeightSplitter) PreventCompletion() { s.assigned -= IncompleteWeight }

// Final returns the lineage for the last output, which gets the remaining weight.
func (s *WeightSplitter) Final() wire.Lineage {
	l := s.outputLineage()
	l.Share -= s.assigned
	return l
}

// Split divides the weight of a block among the parts into which a keyed edge has split it.
func Split(parts []wire.Record, parent wire.Lineage) {
	s, last := WeightSplitter{Parent: parent}, len(parts)-1
	for i := range parts[:last] {
		parts[i].Lineage = s.Next(parts[i].Path, parts[i].Body)
	}
	parts[last].Lineage = s.Final()
}

// ForkPathHash returns the value that an edge adds to the fork path of its records. It is 0 unless other edges get
// copies of the same records.
func ForkPathHash(edge topology.Edge, all []topology.Edge, send topology.Send) uint32 {
	for _, other := range all {
		if other.Port == edge.Port && other.To != edge.To && send != topology.SendSplit { // under SendSplit, a record takes only one edge
			return uint32(xxh3.HashString(edge.From + "\x00" + edge.To))
		}
	}
	return 0
}
