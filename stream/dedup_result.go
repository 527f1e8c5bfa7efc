package stream

import "weir/stream/wire"

// A nondeterministic handler may produce different outputs when a record is retried, and those have different IDs. A
// sink drops them if it already has a complete result, which is all the outputs that one attempt made of the source
// record.
//
// The sink recognizes a complete result by the lineage that each record carries, which has three fields:
//
//   - Origin is a hash of the source record's body.
//   - Way is the fork path, a hash of the branches that the record took. Each fork path has its own result.
//   - Share is a weight. The weights of a result's records add up to 0 modulo 2^64, so a sole output has the weight 0.
//
// The dedup set stores three parts of a record's ID: Seq, the sequence number of its source record; Path, the ID path,
// a hash of how it derives from that record; and Sum, a hash of its body. There is one seqSet, a set of sequence
// numbers, for each ID path. Two sets whose ID paths differ only in the lowest bit are siblings.
//
// For each result, the dedup set also records two facts: that the sink has some of it, and that the sink has all of
// it. Both are stored as ordinary IDs under reserved ID paths, with Origin in place of Sum. Older releases can
// therefore read the stored set, and a source record whose body has changed gets a result of its own.

// resultPathPrefix is the upper half of the reserved ID paths, and spells "rslt". The lower half holds the fork path,
// and a lowest bit that is 1 for a complete result and 0 for a partial one.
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
// result for its source record. The dedupResult that it returns is the outcome of that lookup. It is resultConflict if
// the sink has some outputs of a different attempt, whose lines this record may repeat.
func (s *dedupSet) checkAndMark(id *ID, lineage wire.Lineage) dedupResult {
	g := s.generationFor(id.Gen)
	if id.Seq < g.lowWater {
		return resultDuplicate
	}
	var complete *seqSet
	priorOutcome := resultNew
	if lineage.Origin != 0 { // 0 means that the record has no lineage
		complete = g.completeResults(lineage.Way) // Way is the fork path
		if priorOutcome = complete.find(id.Seq, lineage.Origin); priorOutcome == resultDuplicate || priorOutcome == resultPending {
			return priorOutcome
		}
	}
	set := g.setFor(id.Path)
	outcome := s.markPending(g, set, id.Seq, uint32(id.Sum))
	if outcome == resultDuplicate || outcome == resultPending {
		return outcome
	}
	// Look for two further signs of a different attempt:
	//
	//   - The lowest bit of an ordinary ID path marks a handler's last output. The sibling set therefore has the record if
	//     it was the last output in one attempt, but not in another.
	//   - The record is a sole output, but the sink already has a partial result.
	if priorOutcome == resultConflict || set.sibling.containsSeq(id.Seq) || complete != nil && lineage.Share == 0 && complete.sibling.containsSeq(id.Seq) {
		outcome = resultConflict
	}
	if complete != nil && (lineage.Share == 0 || s.addPartialResult(g, complete, id.Seq, lineage)) {
		s.markPending(g, complete, id.Seq, lineage.Origin)
	}
	return outcome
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
