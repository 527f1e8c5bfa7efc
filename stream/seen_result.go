package stream

import "weir/stream/wire"

// A root's first result wins. Besides the IDs of its records, a sink notes two facts about each result: that it has a part of it, and that
// it has all of it. Both are kept as IDs are, under two paths that no record has, with the root's origin in place of a body's hash. So
// older releases read what a sink has stored, and a root with another body has a result of its own. Pure.

// resultPaths is the upper half of these paths, and spells "rslt". The lower half has the way, and a bit that says "all of it".
const resultPaths = 0x72736c74

// result is the tracks of the results on one way.
type result struct {
	way   uint32
	whole *track // Its twin has the results of which there is a part.
}

// addend is a share that was added to the sum of a result, and is pending.
type addend struct {
	sum   *uint64
	share uint64
}

// admit notes a record as pending, unless the sink has it or the whole result of its root. The outcome is otherwise if the sink has
// something of another result, whose lines the record may repeat.
func (s *seen) admit(id *ID, of wire.Lineage) outcome {
	l := s.generation(id.Gen)
	if id.Seq < l.low {
		return had
	}
	var whole *track
	before := unseen
	if of.Origin != 0 {
		whole = l.wholeResults(of.Way)
		if before = whole.find(id.Seq, of.Origin); before == had || before == samePending {
			return before
		}
	}
	t := l.track(id.Path)
	v := s.note(l, t, id.Seq, uint32(id.Sum))
	if v == had || v == samePending {
		return v
	}
	// An output that was the last in one attempt and not in the other has the twin's path.
	if before == otherwise || t.twin.holds(id.Seq) || whole != nil && of.Share == 0 && whole.twin.holds(id.Seq) {
		v = otherwise
	}
	if whole != nil && (of.Share == 0 || s.completes(l, whole, id.Seq, of)) {
		s.note(l, whole, id.Seq, of.Origin)
	}
	return v
}

// wholeResults returns the track of the results on a way that the sink has all of.
func (l *generation) wholeResults(way uint32) *track {
	if r := &l.result; r.whole == nil || r.way != way {
		*r = result{way, l.track(resultPaths<<32 | uint64(way<<1) | 1)}
	}
	return l.result.whole
}

// completes notes a part of a result, and reports whether it was the last that was missing. The sums of shares are not stored, since the
// missing parts of a result that a restart has interrupted may never come.
func (s *seen) completes(l *generation, whole *track, seq uint64, of wire.Lineage) bool {
	begun := l.track(whole.path ^ 1)
	s.note(l, begun, seq, of.Origin)
	p := s.page(begun, seq)
	if p.shares == nil {
		p.shares = new([pageSeqs]uint64)
	}
	sum := &p.shares[seq-p.first]
	*sum += of.Share
	s.addends = append(s.addends, addend{sum, of.Share})
	return *sum == 0
}
