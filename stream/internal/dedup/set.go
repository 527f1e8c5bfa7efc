// Package dedup implements the set of record IDs with which a sink drops duplicates. It performs no I/O.
package dedup

import (
	"cmp"
	"math/bits"
	"slices"
)

// Set is the set of record IDs that a sink has written for one source. The sink uses it to drop duplicates, which
// at-least-once delivery produces after a crash.
//
// A record ID consists of the generation and sequence number of its source record, a hash of its body, and an ID path.
// The ID path is a hash that tells apart the records which descend from the same source record.
//
// The set stays small because of the low-water mark. Nothing acks a source record before all its descendants are
// durable, so every ID below the mark counts as written, and only those above it are stored. They are indexed by
// generation, then by ID path, and then by sequence number in bitmap pages.
//
// The set also tracks results. The result of a source record is all of its descendants that reach the sink. Each carries
// a lineage weight, and the result is complete when the weights add up. Results are stored under reserved ID paths.
//
// Updates are transactional. The IDs of a Write in progress are pending, until Commit keeps them or Rollback removes
// them. The sink stores the encoded set together with its records, and Load restores it after a restart. The caller
// provides locking.
type Set struct {
	generations    []*dedupGeneration // in order of first use; at most MaxGenerations
	lastGen        *dedupGeneration   // generation of the previous record
	dirty          []pageRef          // pages that have pending IDs
	pendingWeights []pendingWeight    // lineage weights that pending records have added, for a rollback
	Pool           *PagePool          // if nil, pages are not reused

	Loaded        bool   // the sink's stored state has been loaded
	LastUsed      uint64 // when the owner last used the set, on its own clock, for LRU eviction
	deltaBytes    int    // bytes encoded since the last snapshot
	snapshotBytes int    // size of the last snapshot
	isSnapshotDue bool   // most of the stored segments is obsolete
}

// dedupGeneration is the part of a Set for one generation, which is one numbering of the source's records.
// It has one seqSet for each ID path. The lowest bit of an ID path is a flag, which is set if the record was the last
// output that a handler emitted for its input.
type dedupGeneration struct {
	gen      uint64
	lowWater uint64 // all sequence numbers below this count as written
	// deferredLowWater is a low-water mark that has been received, but is applied only when the set grows too large. It is
	// used downstream of a lossy edge. Nothing waits for the acks of such an edge, so a mark can overtake its records, and
	// applying it immediately would drop them as duplicates.
	deferredLowWater uint64
	byPath           map[uint64]*seqSet // by ID path
	recent           [16]*seqSet        // cache for byPath, indexed by four bits of the path
	lastComplete     completeSetCache   // caches the most recently used set of source records that have a complete result
}

// seqSet is the set of written sequence numbers for one ID path, from the low-water mark on.
type seqSet struct {
	path    uint64
	pages   []*dedupPage // in ascending order
	sibling *seqSet      // the set whose path differs only in the "last output" bit; may be nil
}

// dedupPage covers seqsPerPage consecutive sequence numbers of one ID path. It stores 32 bits of each body's hash, so a
// different body is mistaken for a duplicate only once in 4 billion times.
type dedupPage struct {
	firstSeq   uint64 // a multiple of seqsPerPage
	committed  uint64 // one bit for each sequence number
	pending    uint64 // likewise
	dirty      bool   // the page is in Set.dirty
	bodyHashes [seqsPerPage]uint32
	alternates []alternateBody // at most maxAlternatesPerPage

	weightSums *[seqsPerPage]uint64 // for each sequence number, the sum of the lineage weights so far; nil unless the page tracks incomplete results
}

// alternateBody is a further body for a sequence number, which a handler produced on another attempt.
type alternateBody struct {
	offset   uint8 // within the page
	pending  bool
	bodyHash uint32
}

// PagePool holds up to maxPooledPages free pages for reuse. Its methods accept a nil receiver.
type PagePool struct {
	free []*dedupPage
	// Allocated counts the pages handed out. When it reaches a limit, a sink downstream of a lossy edge applies
	// deferredLowWater, and resets the count.
	Allocated int
}

func (pp *PagePool) get() *dedupPage {
	if pp != nil {
		pp.Allocated++
	}
	if pp == nil || len(pp.free) == 0 {
		return new(dedupPage)
	}
	p := pp.free[len(pp.free)-1]
	pp.free = pp.free[:len(pp.free)-1]
	p.committed, p.alternates = 0, nil // a pooled page has nothing pending
	p.weightSums = nil
	return p
}

func (pp *PagePool) put(p *dedupPage) {
	if pp != nil && len(pp.free) < maxPooledPages {
		pp.free = append(pp.free, p)
	}
}

// pageRef identifies a page, along with the generation and the set that contain it.
type pageRef struct {
	gen  *dedupGeneration
	set  *seqSet
	page *dedupPage
}

const (
	// seqsPerPage is the number of bits in a word. A record that is alone on its page costs 300 bytes, and 64 records
	// cost 5 bytes each.
	seqsPerPage = 64
	// maxAlternatesPerPage limits the alternate bodies that one page remembers. Any further one is written as often as
	// it arrives.
	maxAlternatesPerPage = 64
	// MaxGenerations is the number of generations of a source that a sink distinguishes. Records of an old generation
	// may still be in flight while a tap restarts, which takes about a second.
	MaxGenerations = 8
	// maxPooledPages limits the free pages that a sink retains, to 1 MiB.
	maxPooledPages = 4096
)

// Outcome is what a Set knows about a record.
type Outcome uint8

const (
	New       Outcome = iota // the record has not been written
	Duplicate                // the record has been written, or is below the low-water mark
	Pending                  // the same record is already in the current Write
	Conflict                 // the record is new, but the sink has another body for its ID, or other outputs for its source record
)

// generationFor returns the state of a generation. If it must create one, it may evict the oldest.
func (s *Set) generationFor(gen uint64) *dedupGeneration {
	if s.lastGen != nil && s.lastGen.gen == gen {
		return s.lastGen
	}
	i := slices.IndexFunc(s.generations, func(g *dedupGeneration) bool { return g.gen == gen })
	if i < 0 {
		if i = len(s.generations); i == MaxGenerations {
			i--
			s.generations = slices.Delete(s.generations, 0, 1)
		}
		s.generations = append(s.generations, &dedupGeneration{gen: gen, byPath: make(map[uint64]*seqSet)})
	}
	s.lastGen = s.generations[i]
	return s.lastGen
}

// add looks up an ID, and marks it as pending if it is new.
func (s *Set) add(id *ID) Outcome {
	g := s.generationFor(id.Gen)
	if id.Seq < g.lowWater {
		return Duplicate
	}
	return s.markPending(g, g.setFor(id.Path), id.Seq, uint32(id.Sum)) // Sum is the hash of the body
}

// byRecentPath returns the set for an ID path if it is in the cache, and otherwise nil.
func (g *dedupGeneration) byRecentPath(path uint64) *seqSet {
	if set := g.recent[path>>1&15]; set != nil && set.path == path { // the lowest bit is a flag, and not part of the hash
		return set
	}
	return nil
}

// setFor returns the set for an ID path, and creates it if necessary.
func (g *dedupGeneration) setFor(path uint64) *seqSet {
	set := g.byRecentPath(path)
	if set != nil {
		return set
	}
	if set = g.byPath[path]; set == nil {
		set = &seqSet{path: path, sibling: g.byPath[path^1]}
		if g.byPath[path] = set; set.sibling != nil {
			set.sibling.sibling = set
		}
	}
	g.recent[path>>1&15] = set
	return set
}

// markPending looks up a sequence number and a body hash in a set, and marks them as pending if they are new.
func (s *Set) markPending(g *dedupGeneration, set *seqSet, seq uint64, bodyHash uint32) Outcome {
	p := s.pageFor(set, seq)
	outcome, offset := p.find(seq, bodyHash), seq-p.firstSeq
	switch {
	case outcome == New:
		p.pending |= 1 << offset
		p.bodyHashes[offset] = bodyHash
	case outcome != Conflict:
		return outcome
	case len(p.alternates) < maxAlternatesPerPage:
		p.alternates = append(p.alternates, alternateBody{uint8(offset), true, bodyHash})
	}
	if !p.dirty {
		p.dirty = true
		s.dirty = append(s.dirty, pageRef{g, set, p})
	}
	return outcome
}

// pageFor returns the page for a sequence number, and creates it if necessary.
func (s *Set) pageFor(set *seqSet, seq uint64) *dedupPage {
	i, found := set.search(seq)
	if !found {
		p := s.Pool.get()
		p.firstSeq = seq &^ (seqsPerPage - 1)
		set.pages = slices.Insert(set.pages, i, p)
	}
	return set.pages[i]
}

// search returns the index at which the page for seq is, or would be inserted. The last page is the common case.
func (set *seqSet) search(seq uint64) (i int, found bool) {
	first, last := seq&^(seqsPerPage-1), len(set.pages)-1
	switch {
	case last < 0 || first > set.pages[last].firstSeq:
		return last + 1, false
	case first == set.pages[last].firstSeq:
		return last, true
	}
	return slices.BinarySearchFunc(set.pages, first, func(p *dedupPage, first uint64) int { return cmp.Compare(p.firstSeq, first) })
}

// find looks up a sequence number and a body hash, without changing the set.
func (set *seqSet) find(seq uint64, bodyHash uint32) Outcome {
	if i, found := set.search(seq); found {
		return set.pages[i].find(seq, bodyHash)
	}
	return New
}

// containsSeq reports whether the set has seq with any body hash. The receiver may be nil.
func (set *seqSet) containsSeq(seq uint64) bool { return set != nil && set.find(seq, 0) != New }

func (p *dedupPage) find(seq uint64, bodyHash uint32) Outcome {
	offset := seq - p.firstSeq
	bit := uint64(1) << offset
	switch {
	case (p.committed|p.pending)&bit == 0:
		return New
	case p.bodyHashes[offset] == bodyHash && p.committed&bit != 0:
		return Duplicate
	case p.bodyHashes[offset] == bodyHash:
		return Pending
	}
	for _, alt := range p.alternates {
		switch {
		case uint64(alt.offset) != offset || alt.bodyHash != bodyHash:
		case alt.pending:
			return Pending
		default:
			return Duplicate
		}
	}
	return Conflict
}

// Commit marks all pending IDs as written.
func (s *Set) Commit() {
	for _, ref := range s.dirty {
		ref.page.committed, ref.page.pending, ref.page.dirty = ref.page.committed|ref.page.pending, 0, false
		for i := range ref.page.alternates {
			ref.page.alternates[i].pending = false
		}
	}
	s.dirty = s.dirty[:0]
	s.pendingWeights = s.pendingWeights[:0]
}

// Rollback removes all pending IDs.
func (s *Set) Rollback() {
	for _, ref := range s.dirty {
		ref.page.pending, ref.page.dirty = 0, false
		ref.page.alternates = slices.DeleteFunc(ref.page.alternates, func(alt alternateBody) bool { return alt.pending })
	}
	for _, w := range s.pendingWeights {
		*w.sum -= w.weight
	}
	s.dirty = s.dirty[:0]
	s.pendingWeights = s.pendingWeights[:0]
}

// ForgetBelow raises the low-water mark of a generation, and evicts the pages below it. That may include pending IDs,
// which is safe because their source records are acked.
func (s *Set) ForgetBelow(gen, lowWater uint64) {
	g := s.generationFor(gen)
	if lowWater <= g.lowWater {
		return
	}
	g.lowWater = lowWater
	clear(g.recent[:])
	g.lastComplete = completeSetCache{}
	for path, set := range g.byPath {
		n := 0
		for n < len(set.pages) && set.pages[n].firstSeq+seqsPerPage <= lowWater {
			if !set.pages[n].dirty {
				s.Pool.put(set.pages[n])
			}
			n++
		}
		if set.pages = slices.Delete(set.pages, 0, n); len(set.pages) == 0 {
			delete(g.byPath, path)
			if set.sibling != nil {
				set.sibling.sibling = nil
			}
		}
	}
	s.requestSnapshotIfShrunk(s.snapshotBytes + s.deltaBytes)
}

// IsBelowLowWater reports whether the set has forgotten an ID's sequence number.
func (s *Set) IsBelowLowWater(id *ID) bool {
	return id.Seq < s.generationFor(id.Gen).lowWater
}

// LowWater returns the low-water mark of a generation, or 0 if the set has none.
func (s *Set) LowWater(gen uint64) uint64 {
	if i := slices.IndexFunc(s.generations, func(g *dedupGeneration) bool { return g.gen == gen }); i >= 0 {
		return s.generations[i].lowWater
	}
	return 0
}

// DeferLowWater stores a low-water mark for ApplyDeferredLowWaters.
func (s *Set) DeferLowWater(gen, lowWater uint64) {
	s.generationFor(gen).deferredLowWater = lowWater
}

// ApplyDeferredLowWaters calls ForgetBelow with the stored mark of each generation.
func (s *Set) ApplyDeferredLowWaters() {
	for _, g := range s.generations {
		s.ForgetBelow(g.gen, g.deferredLowWater)
	}
}

// IDCount returns the number of record IDs that are stored above the low-water marks.
func (s *Set) IDCount() (n int) {
	for _, g := range s.generations {
		for _, set := range g.byPath {
			if set.path>>32 == resultPathPrefix { // these reserved paths track complete results, not records
				continue
			}
			for _, p := range set.pages {
				n += bits.OnesCount64(g.clearBelowLowWater(p, p.committed))
				for _, alt := range p.alternates {
					n += bits.OnesCount64(g.clearBelowLowWater(p, 1<<alt.offset))
				}
			}
		}
	}
	return n
}

// LargestSet returns the generation of the previous record, and the size of its largest seqSet, for the simulator's
// checks. end is greater than every committed sequence number.
func (s *Set) LargestSet() (gen uint64, count int, end uint64) {
	for _, set := range s.lastGen.byPath {
		n := 0
		for _, p := range set.pages {
			n += bits.OnesCount64(p.committed)
			end = max(end, p.firstSeq+uint64(bits.Len64(p.committed)))
		}
		count = max(count, n)
	}
	return s.lastGen.gen, count, end
}

// clearBelowLowWater returns mask, a bitmap of page p, with the bits below the low-water mark cleared.
func (g *dedupGeneration) clearBelowLowWater(p *dedupPage, mask uint64) uint64 {
	if g.lowWater > p.firstSeq {
		mask &= ^uint64(0) << (g.lowWater - p.firstSeq)
	}
	return mask
}

// ID has the fields of stream.ID, which documents them, and converts to it.
type ID struct{ Source, Gen, Seq, Path, Sum uint64 }
