package stream

import "weir/stream/wire"

// A nondeterministic handler may produce different outputs when a record is retried, and those have different
// IDs. A sink drops them if it already has the complete first result of that source record, which it recognizes
// by the lineage weights adding up to 0 (dedup_lineage.go).
//
// For each result, the dedup set records two facts: that the sink has some of it, and that the sink has all of
// it. Both are stored as ordinary IDs. An ID has an ID path, a hash of how the record derives from its source
// record, and these use two reserved ones. The lineage's Origin, a hash of the source record's body, replaces
// the body hash. Older releases can therefore read the stored set, and a source record whose body has changed
// gets a result of its own.

// resultPathPrefix is the upper half of the reserved ID paths, and spells "rslt". The lower half holds the
// lineage's fork path, a hash of the branches that the record took, and a lowest bit that means "complete".
const resultPathPrefix = 0x72736c74

// resultSetCache caches the sets of results for one fork path.
type resultSetCache struct {
	forkPath uint32
	complete *seqSet // source records with a complete result; complete.sibling has those with a partial one
}

// pendingWeight is a lineage weight that a pending record, one in the sink's current write, has added to the sum
// of its result. A rollback subtracts it again.
type pendingWeight struct {
	sum    *uint64
	weight uint64
}

// checkAndMark looks up a record, and marks it as pending unless the sink has either the record itself or a complete
// result for its source record. It returns resultConflict if the sink has part of a different result, whose lines this
// record may repeat.
func (s *dedupSet) checkAndMark(id *ID, lineage wire.Lineage) dedupResult {
	g := s.generationFor(id.Gen)
	if id.Seq < g.lowWater {
		return resultDuplicate
	}
	var complete *seqSet
	priorResult := resultNew
	if lineage.Origin != 0 { // 0 means that the record has no lineage
		complete = g.completeResults(lineage.Way) // Way is the fork path
		if priorResult = complete.find(id.Seq, lineage.Origin); priorResult == resultDuplicate || priorResult == resultPending {
			return priorResult
		}
	}
	set := g.setFor(id.Path)
	result := s.markPending(g, set, id.Seq, uint32(id.Sum))
	if result == resultDuplicate || result == resultPending {
		return result
	}
	// The lowest bit of an ID path marks the last output, and a set's sibling is the set with that bit flipped. An
	// output that was the last in one attempt, but not in another, is found there. Share is the lineage weight.
	if priorResult == resultConflict || set.sibling.containsSeq(id.Seq) || complete != nil && lineage.Share == 0 && complete.sibling.containsSeq(id.Seq) {
		result = resultConflict
	}
	if complete != nil && (lineage.Share == 0 || s.addPartialResult(g, complete, id.Seq, lineage)) {
		s.markPending(g, complete, id.Seq, lineage.Origin)
	}
	return result
}

// completeResults returns the set of source records for which the sink has a complete result on the given fork path.
func (g *dedupGeneration) completeResults(forkPath uint32) *seqSet {
	if r := &g.lastResults; r.complete == nil || r.forkPath != forkPath {
		*r = resultSetCache{forkPath, g.setFor(resultPathPrefix<<32 | uint64(forkPath<<1) | 1)}
	}
	return g.lastResults.complete
}

// addPartialResult adds a record's weight to its result, and reports whether the result is now complete. The sums are
// not persisted, because the missing records of a result that a restart has interrupted may never arrive.
func (s *dedupSet) addPartialResult(g *dedupGeneration, complete *seqSet, seq uint64, lineage wire.Lineage) bool {
	partial := g.setFor(complete.path ^ 1)
	s.markPending(g, partial, seq, lineage.Origin)
	p := s.pageFor(partial, seq)
	if p.weightSums == nil {
		p.weightSums = new([seqsPerPage]uint64)
	}
	sum := &p.weightSums[seq-p.firstSeq]
	*sum += lineage.Share
	s.pendingWeights = append(s.pendingWeights, pendingWeight{sum, lineage.Share})
	return *sum == 0
}
