package dedup

import (
	"weir/internal/record/brokermsg"
	"weir/stream/wire"
)

// A nondeterministic handler may produce different outputs when a record is retried, and those have different IDs. A
// sink drops them if it already has a complete result, which is all the outputs that one attempt made of the source
// record.
//
// The sink recognizes a complete result by the lineage that each record carries, which has three fields:
//
//   - Origin is a hash of the source record's body.
//   - ForkPath is a hash of the branches that the record took. Each fork path has its own result.
//   - Share is a weight. The weights of a result's records add up to 0 modulo 2^64, so a sole output has the weight 0.
//
// The dedup set stores three parts of a record's ID: Seq, the sequence number of its source record; Path, the ID path,
// a hash of how it derives from that record; and Sum, a hash of its body. There is one seqSet, a set of sequence
// numbers, for each ID path. The lowest bit of an ID path is a flag, and each set points to its sibling, the set with
// the opposite flag.
//
// The dedup set also records whether the sink has some of a result, and whether it has all of it. It stores each of
// these facts like a record's ID, but under a reserved ID path, so that older releases can still read the stored set.
// Origin takes the place of Sum, so a source record whose body has changed gets a result of its own.

// resultPathPrefix is the upper half of the reserved ID paths, and spells "rslt". The lower half holds the fork path,
// and a lowest bit that is 1 for a complete result and 0 for a partial one.
const resultPathPrefix = 0x72736c74

// completeSetCache caches what completeResults has returned for one fork path.
type completeSetCache struct {
	forkPath uint32
	complete *seqSet // source records with a complete result; complete.sibling has those with a partial one
}

// pendingWeight is a lineage weight that a pending record, one in the sink's current write, has added to the sum
// of its result. A rollback subtracts it again.
type pendingWeight struct {
	sum    *uint64
	weight uint64
}

// CheckAndMark looks up a record, and marks it as pending unless the sink has either the record itself or a complete
// result for its source record. It returns Conflict if the sink has some outputs of a different attempt, whose
// lines this record may repeat.
func (s *Set) CheckAndMark(id *ID, lineage wire.Lineage) Outcome {
	g := s.generationFor(id.Gen)
	if id.Seq < g.lowWater {
		return Duplicate
	}
	var complete *seqSet
	priorOutcome := New
	if lineage.Origin != 0 { // 0 means that the record has no lineage
		complete = g.completeResults(lineage.ForkPath)
		if lineage.Share == 0 && g.tryMarkSoleOutput(id, complete, lineage.Origin) {
			return New
		}
		if priorOutcome = complete.find(id.Seq, lineage.Origin); priorOutcome == Duplicate || priorOutcome == Pending {
			return priorOutcome
		}
	}
	set := g.setFor(id.Path)
	outcome := s.markPending(g, set, id.Seq, uint32(id.Sum))
	if outcome == Duplicate || outcome == Pending {
		return outcome
	}
	// Look for two further signs that the sink has outputs of a different attempt:
	//
	//   - The sibling set has the sequence number. The flag in an ordinary ID path marks a handler's last output, so the
	//     output at this position was the last in one attempt, but not in the other.
	//   - The record is a sole output, but the sink already has a partial result.
	if priorOutcome == Conflict || set.sibling.containsSeq(id.Seq) || complete != nil && lineage.Share == 0 && complete.sibling.containsSeq(id.Seq) {
		outcome = Conflict
	}
	if complete != nil && (lineage.Share == 0 || s.addPartialResult(g, complete, id.Seq, lineage)) {
		s.markPending(g, complete, id.Seq, lineage.Origin)
	}
	return outcome
}

// tryMarkSoleOutput is the fast path of CheckAndMark, for a new record that is an entire result and falls on the same
// pages as the previous one. It reports false, and marks nothing, if any other case is possible.
func (g *dedupGeneration) tryMarkSoleOutput(id *ID, complete *seqSet, origin uint32) bool {
	set, resultPage := g.byRecentPath(id.Path), complete.dirtyPageLacking(id.Seq)
	if set == nil || resultPage == nil || set.sibling != nil || complete.sibling != nil {
		return false
	}
	page, offset := set.dirtyPageLacking(id.Seq), id.Seq%seqsPerPage
	if page == nil {
		return false
	}
	page.pending, page.bodyHashes[offset] = page.pending|1<<offset, uint32(id.Sum)
	resultPage.pending, resultPage.bodyHashes[offset] = resultPage.pending|1<<offset, origin
	return true
}

// dirtyPageLacking returns the set's last page if that is dirty and covers seq, but does not contain it. Otherwise it
// returns nil.
func (set *seqSet) dirtyPageLacking(seq uint64) *dedupPage {
	if n := len(set.pages); n > 0 {
		if p := set.pages[n-1]; p.dirty && seq-p.firstSeq < seqsPerPage && (p.committed|p.pending)>>(seq%seqsPerPage)&1 == 0 {
			return p
		}
	}
	return nil
}

// HasInputOf reports whether a record is the output of an inserted step, for an input that the sink wrote before that step
// existed.
func (s *Set) HasInputOf(id *ID, header map[string]string) bool {
	path, sum, ok := brokermsg.ParseInputID(header[brokermsg.HeaderInputID])
	if !ok {
		return false
	}
	set := s.generationFor(id.Gen).byPath[path]
	return set != nil && set.find(id.Seq, uint32(sum)) == Duplicate
}

// completeResults returns the set of source records for which the sink has a complete result on the given fork path.
func (g *dedupGeneration) completeResults(forkPath uint32) *seqSet {
	if r := &g.lastComplete; r.complete == nil || r.forkPath != forkPath {
		*r = completeSetCache{forkPath, g.setFor(resultPathPrefix<<32 | uint64(forkPath<<1) | 1)}
	}
	return g.lastComplete.complete
}

// addPartialResult adds a record's weight to the sum of its result, and reports whether the result is now complete. The
// sums are not persisted. After a restart, the missing records of a partial result may never arrive, so a stored sum
// might never be completed.
func (s *Set) addPartialResult(g *dedupGeneration, complete *seqSet, seq uint64, lineage wire.Lineage) bool {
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
