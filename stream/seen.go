package stream

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"math/bits"
	"slices"
)

// seen is what a sink has had of one source, for each generation of its numbering. Pure.
//
// What is given to a Write that has not returned is pending: undo takes it back, commit keeps it.
type seen struct {
	generations []*generation // in the order they were first met, at most generationsMax
	last        *generation   // of the record before
	touched     []touch       // pages that have something pending
	addends     []addend      // shares that are pending
	pool        *pages        // nil: none is used again

	loaded bool   // what the sink kept of it is here
	used   uint64 // when a record of it came, counted in batches
	since  int    // bytes coded since the last Whole
	whole  int    // bytes of that
}

// generation is one generation: all below its low-water mark was had, since nobody acks a root before it
// is durable wherever it went; and of what is above it, a set.
type generation struct {
	gen    uint64
	low    uint64
	mark   uint64            // what low may rise to, at a sink behind a lossy edge
	tracks map[uint64]*track // by path
	recent [16]*track        // some of them, by four bits of the path
	result result            // of the record before
}

// track is the seqs of one path, from the low-water mark on: pages in ascending order.
type track struct {
	path  uint64
	pages []*page
	twin  *track // Its path differs only in the bit that marks a last output. It may be nil.
}

// page is pageSeqs seqs of one path, each with 32 bits of the sum of its body: that another body
// is taken for the same happens to one of 4 billion that are made otherwise.
type page struct {
	first   uint64 // a multiple of pageSeqs
	has     uint64 // a bit for each seq
	pending uint64 // likewise
	touched bool   // something may be pending
	sums    [pageSeqs]uint32
	more    []other // further bodies of one seq, at most othersMax

	shares *[pageSeqs]uint64 // the sums of the results that are begun; nil on other pages
}

// other is a body that a handler made otherwise at another attempt.
type other struct {
	at      uint8
	pending bool
	sum     uint32
}

// pages are those that are to be used again, at most pagesKeepMax.
type pages struct {
	free []*page
	made int // since the sink behind a lossy edge forgot some
}

func (ps *pages) get() *page {
	if ps != nil {
		ps.made++
	}
	if ps == nil || len(ps.free) == 0 {
		return new(page)
	}
	p := ps.free[len(ps.free)-1]
	ps.free = ps.free[:len(ps.free)-1]
	p.has, p.more = 0, nil // nothing of it is pending
	p.shares = nil
	return p
}

func (ps *pages) put(p *page) {
	if ps != nil && len(ps.free) < pagesKeepMax {
		ps.free = append(ps.free, p)
	}
}

type touch struct {
	l *generation
	t *track
	p *page
}

const (
	// pageSeqs is a word of bits. One record alone on its page costs 300 bytes, 64 cost 5 each.
	pageSeqs = 64
	// othersMax bounds the bodies made otherwise that one page remembers; a further one is
	// written as often as it comes.
	othersMax = 64
	// generationsMax is how many generations of a source are told apart. Records of an old one may be
	// on their way while a tap starts again, which takes it a second.
	generationsMax = 8
	// pagesKeepMax is how many pages a sink keeps for use again: 1 MiB.
	pagesKeepMax = 4096
)

// outcome is what a sink knows of an ID.
type outcome uint8

const (
	unseen      outcome = iota
	had                 // it is durable, or was acked end to end
	samePending         // it is pending: the same is in the same Write
	otherwise           // it is new, but its place was had with another body, or its root with another result
)

// generation returns what is known of a generation, from now on if nothing is.
func (s *seen) generation(gen uint64) *generation {
	if s.last != nil && s.last.gen == gen {
		return s.last
	}
	i := slices.IndexFunc(s.generations, func(l *generation) bool { return l.gen == gen })
	if i < 0 {
		if i = len(s.generations); i == generationsMax {
			i--
			s.generations = slices.Delete(s.generations, 0, 1)
		}
		s.generations = append(s.generations, &generation{gen: gen, tracks: make(map[uint64]*track)})
	}
	s.last = s.generations[i]
	return s.last
}

// add notes an ID as pending unless it was had.
func (s *seen) add(id *ID) outcome {
	l := s.generation(id.Gen)
	if id.Seq < l.low {
		return had
	}
	return s.note(l, l.track(id.Path), id.Seq, uint32(id.Sum))
}

// track returns the track of a path, a new one if there is none.
func (l *generation) track(path uint64) *track {
	t := l.recent[path>>1&15] // the lowest bit is not of the hash
	if t != nil && t.path == path {
		return t
	}
	if t = l.tracks[path]; t == nil {
		t = &track{path: path, twin: l.tracks[path^1]}
		if l.tracks[path] = t; t.twin != nil {
			t.twin.twin = t
		}
	}
	l.recent[path>>1&15] = t
	return t
}

// note notes a seq of a track with a sum as pending, unless it is there.
func (s *seen) note(l *generation, t *track, seq uint64, sum uint32) outcome {
	p := s.page(t, seq)
	v, at := p.find(seq, sum), seq-p.first
	switch {
	case v == unseen:
		p.pending |= 1 << at
		p.sums[at] = sum
	case v != otherwise:
		return v
	case len(p.more) < othersMax:
		p.more = append(p.more, other{uint8(at), true, sum})
	}
	if !p.touched {
		p.touched = true
		s.touched = append(s.touched, touch{l, t, p})
	}
	return v
}

// page returns the page of a seq, a new one if there is none.
func (s *seen) page(t *track, seq uint64) *page {
	i, found := t.search(seq)
	if !found {
		p := s.pool.get()
		p.first = seq &^ (pageSeqs - 1)
		t.pages = slices.Insert(t.pages, i, p)
	}
	return t.pages[i]
}

// search returns the index at which the page of a seq is or belongs. The last is the usual one.
func (t *track) search(seq uint64) (i int, found bool) {
	first, last := seq&^(pageSeqs-1), len(t.pages)-1
	switch {
	case last < 0 || first > t.pages[last].first:
		return last + 1, false
	case first == t.pages[last].first:
		return last, true
	}
	return slices.BinarySearchFunc(t.pages, first, func(p *page, first uint64) int { return cmp.Compare(p.first, first) })
}

// find returns what a track has of a seq with a sum.
func (t *track) find(seq uint64, sum uint32) outcome {
	if i, found := t.search(seq); found {
		return t.pages[i].find(seq, sum)
	}
	return unseen
}

// holds reports whether a track, which may be nil, has a seq with any sum.
func (t *track) holds(seq uint64) bool { return t != nil && t.find(seq, 0) != unseen }

func (p *page) find(seq uint64, sum uint32) outcome {
	at := seq - p.first
	bit := uint64(1) << at
	switch {
	case (p.has|p.pending)&bit == 0:
		return unseen
	case p.sums[at] == sum && p.has&bit != 0:
		return had
	case p.sums[at] == sum:
		return samePending
	}
	for _, o := range p.more {
		switch {
		case uint64(o.at) != at || o.sum != sum:
		case o.pending:
			return samePending
		default:
			return had
		}
	}
	return otherwise
}

// commit keeps what is pending.
func (s *seen) commit() {
	for _, t := range s.touched {
		t.p.has, t.p.pending, t.p.touched = t.p.has|t.p.pending, 0, false
		for i := range t.p.more {
			t.p.more[i].pending = false
		}
	}
	s.touched = s.touched[:0]
	s.addends = s.addends[:0]
}

// undo forgets what is pending.
func (s *seen) undo() {
	for _, t := range s.touched {
		t.p.pending, t.p.touched = 0, false
		t.p.more = slices.DeleteFunc(t.p.more, func(o other) bool { return o.pending })
	}
	for _, a := range s.addends {
		*a.sum -= a.share
	}
	s.touched = s.touched[:0]
	s.addends = s.addends[:0]
}

// forgetBelow raises the low-water mark of a generation, and forgets what is below. What is pending may
// be forgotten as well: then its root was acked.
func (s *seen) forgetBelow(gen, low uint64) {
	l := s.generation(gen)
	if low <= l.low {
		return
	}
	l.low = low
	clear(l.recent[:])
	l.result = result{}
	for path, t := range l.tracks {
		n := 0
		for n < len(t.pages) && t.pages[n].first+pageSeqs <= low {
			if !t.pages[n].touched {
				s.pool.put(t.pages[n])
			}
			n++
		}
		if t.pages = slices.Delete(t.pages, 0, n); len(t.pages) == 0 {
			delete(l.tracks, path)
			if t.twin != nil {
				t.twin.twin = nil
			}
		}
	}
}

// held is how many IDs above the marks are remembered.
func (s *seen) held() (n int) {
	for _, l := range s.generations {
		for _, t := range l.tracks {
			if t.path>>32 == resultPaths {
				continue
			}
			for _, p := range t.pages {
				n += bits.OnesCount64(l.above(p, p.has))
				for _, o := range p.more {
					n += bits.OnesCount64(l.above(p, 1<<o.at))
				}
			}
		}
	}
	return n
}

// size is how many seqs are remembered of the path that has most; past is above all.
func (l *generation) size() (most int, past uint64) {
	for _, t := range l.tracks {
		n := 0
		for _, p := range t.pages {
			n += bits.OnesCount64(p.has)
			past = max(past, p.first+uint64(bits.Len64(p.has)))
		}
		most = max(most, n)
	}
	return most, past
}

// above is those bits of a page that are not below the low-water mark.
func (l *generation) above(p *page, has uint64) uint64 {
	if l.low > p.first {
		has &= ^uint64(0) << (l.low - p.first)
	}
	return has
}

// What a sink keeps: parts, one behind the other, each
//
//	version (1 byte), bytes that follow (4), then for each generation
//	generation (8), low-water mark (varint), pages (varint), each
//	path (8), pages above the low-water mark (varint), bits (8), for each bit that is set 4 of the sum
//
// A seq that was had with several bodies is on a further page for each. Fixed widths are big endian.
const (
	seenVersion = 1
	seenHead    = 1 + 4
)

// append codes what is pending, or all there is, and reports whether it is all: that is when as
// many bytes as all then took have come since.
func (s *seen) append(b []byte) (_ []byte, whole bool) {
	from := len(b)
	b = append(b, seenVersion, 0, 0, 0, 0)
	if whole = s.since > s.whole; whole {
		b = s.appendAll(b)
		s.whole, s.since = len(b)-from, 0
	} else {
		for ts := s.touched; len(ts) > 0; {
			l := ts[0].l
			n := slices.IndexFunc(ts, func(t touch) bool { return t.l != l })
			if n < 0 {
				n = len(ts)
			}
			b = l.append(b, ts[:n], false)
			ts = ts[n:]
		}
		s.since += len(b) - from
	}
	binary.BigEndian.PutUint32(b[from+1:], uint32(len(b)-from-seenHead))
	return b, whole
}

func (s *seen) appendAll(b []byte) []byte {
	var all []touch
	for _, l := range s.generations {
		all = all[:0]
		for _, t := range l.tracks {
			for _, p := range t.pages {
				all = append(all, touch{l, t, p})
			}
		}
		b = l.append(b, all, true)
	}
	return b
}

// append codes pages of a generation: all of them that is above the mark, or what is pending.
func (l *generation) append(b []byte, ts []touch, all bool) []byte {
	pages := len(ts)
	for _, t := range ts {
		for _, o := range t.p.more {
			if l.coded(t.p, o, all) {
				pages++
			}
		}
	}
	b = binary.BigEndian.AppendUint64(b, l.gen)
	b = binary.AppendUvarint(b, l.low)
	b = binary.AppendUvarint(b, uint64(pages))
	for _, t := range ts {
		has := t.p.pending
		if all {
			has |= t.p.has
		}
		has = l.above(t.p, has)
		b = l.appendPage(b, t, has)
		for ; has != 0; has &= has - 1 {
			b = binary.BigEndian.AppendUint32(b, t.p.sums[bits.TrailingZeros64(has)])
		}
		for _, o := range t.p.more {
			if l.coded(t.p, o, all) {
				b = l.appendPage(b, t, 1<<o.at)
				b = binary.BigEndian.AppendUint32(b, o.sum)
			}
		}
	}
	return b
}

// coded reports whether a body made otherwise is to be kept.
func (l *generation) coded(p *page, o other, all bool) bool {
	return (all || o.pending) && l.above(p, 1<<o.at) != 0
}

func (l *generation) appendPage(b []byte, t touch, has uint64) []byte {
	b = binary.BigEndian.AppendUint64(b, t.t.path)
	b = binary.AppendUvarint(b, (t.p.first-l.low&^(pageSeqs-1))/pageSeqs)
	return binary.BigEndian.AppendUint64(b, has)
}

// Errors of reading what a sink kept.
var (
	errSeenVersion = errors.New("it was written by another version of weir")
	errSeenBad     = errors.New("it is damaged")
)

// load adds what a sink kept of the source. The generations that were met before, by their marks alone, go after the kept ones.
// Otherwise the newest generation would be the first to be forgotten.
func (s *seen) load(b []byte) error {
	marked := s.generations
	s.generations, s.last = nil, nil
	for len(b) > 0 {
		if b[0] != seenVersion {
			return errSeenVersion
		}
		if len(b) < seenHead || uint64(len(b)-seenHead) < uint64(binary.BigEndian.Uint32(b[1:])) {
			return errSeenBad
		}
		part := b[seenHead : seenHead+int(binary.BigEndian.Uint32(b[1:]))]
		b = b[seenHead+len(part):]
		for len(part) > 0 {
			var err error
			if part, err = s.loadGeneration(part); err != nil {
				return fmt.Errorf("%w, %d bytes before its end", err, len(b)+len(part))
			}
			s.commit()
		}
	}
	for _, l := range marked {
		s.forgetBelow(l.gen, l.low)
		s.generation(l.gen).mark = l.mark
	}
	s.loaded = true
	return nil
}

// loadGeneration reads one generation off b.
func (s *seen) loadGeneration(b []byte) ([]byte, error) {
	if len(b) < 8 {
		return b, errSeenBad
	}
	gen := binary.BigEndian.Uint64(b)
	low, n := binary.Uvarint(b[8:])
	pages, m := binary.Uvarint(b[8+max(n, 0):])
	if n <= 0 || m <= 0 {
		return b, errSeenBad
	}
	b = b[8+n+m:]
	s.forgetBelow(gen, low)
	for range pages {
		if len(b) < 8 {
			return b, errSeenBad
		}
		path := binary.BigEndian.Uint64(b)
		up, n := binary.Uvarint(b[8:])
		if n <= 0 || up > ^uint64(0)/pageSeqs || len(b) < 8+n+8 {
			return b, errSeenBad
		}
		first := low&^(pageSeqs-1) + up*pageSeqs
		has := binary.BigEndian.Uint64(b[8+n:])
		b = b[8+n+8:]
		if first < low&^(pageSeqs-1) || len(b) < 4*bits.OnesCount64(has) {
			return b, errSeenBad
		}
		for ; has != 0; has &= has - 1 {
			seq := first + uint64(bits.TrailingZeros64(has))
			s.add(&ID{Gen: gen, Seq: seq, Path: path, Sum: uint64(binary.BigEndian.Uint32(b))})
			b = b[4:]
		}
	}
	return b, nil
}
