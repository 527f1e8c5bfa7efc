package stream

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"math/bits"
	"slices"
)

// dedupSet is the set of record IDs that a sink has written for one source. The sink uses it to drop duplicates, which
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
// Updates are transactional. The IDs of a Write in progress are pending, until commit keeps them or rollback removes
// them. The sink stores the encoded set together with its records, and load restores it after a restart. The caller
// provides locking.
type dedupSet struct {
	generations    []*dedupGeneration // in order of first use; at most maxGenerations
	lastGen        *dedupGeneration   // generation of the previous record
	dirty          []pageRef          // pages that have pending IDs
	pendingWeights []pendingWeight    // lineage weights that pending records have added, for a rollback
	pool           *pagePool          // if nil, pages are not reused

	loaded        bool   // the sink's stored state has been loaded
	lastUsed      uint64 // SinkHandler.batchCount at the last use, for LRU eviction
	deltaBytes    int    // bytes encoded since the last snapshot
	snapshotBytes int    // size of the last snapshot
}

// dedupGeneration is the part of a dedupSet for one generation, which is one numbering of the source's records.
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
	dirty      bool   // the page is in dedupSet.dirty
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

// pagePool holds up to maxPooledPages free pages for reuse. Its methods accept a nil receiver.
type pagePool struct {
	free []*dedupPage
	// allocated counts the pages handed out. When it reaches a limit, a sink downstream of a lossy edge applies
	// deferredLowWater, and resets the count.
	allocated int
}

func (pp *pagePool) get() *dedupPage {
	if pp != nil {
		pp.allocated++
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

func (pp *pagePool) put(p *dedupPage) {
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
	// maxGenerations is the number of generations of a source that a sink distinguishes. Records of an old generation
	// may still be in flight while a tap restarts, which takes about a second.
	maxGenerations = 8
	// maxPooledPages limits the free pages that a sink retains, to 1 MiB.
	maxPooledPages = 4096
)

// lookupOutcome is what a dedupSet knows about a record.
type lookupOutcome uint8

const (
	lookupNew       lookupOutcome = iota // the record has not been written
	lookupDuplicate                      // the record has been written, or is below the low-water mark
	lookupPending                        // the same record is already in the current Write
	lookupConflict                       // the record is new, but the sink has another body for its ID, or other outputs for its source record
)

// generationFor returns the state of a generation. If it must create one, it may evict the oldest.
func (s *dedupSet) generationFor(gen uint64) *dedupGeneration {
	if s.lastGen != nil && s.lastGen.gen == gen {
		return s.lastGen
	}
	i := slices.IndexFunc(s.generations, func(g *dedupGeneration) bool { return g.gen == gen })
	if i < 0 {
		if i = len(s.generations); i == maxGenerations {
			i--
			s.generations = slices.Delete(s.generations, 0, 1)
		}
		s.generations = append(s.generations, &dedupGeneration{gen: gen, byPath: make(map[uint64]*seqSet)})
	}
	s.lastGen = s.generations[i]
	return s.lastGen
}

// add looks up an ID, and marks it as pending if it is new.
func (s *dedupSet) add(id *ID) lookupOutcome {
	g := s.generationFor(id.Gen)
	if id.Seq < g.lowWater {
		return lookupDuplicate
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
func (s *dedupSet) markPending(g *dedupGeneration, set *seqSet, seq uint64, bodyHash uint32) lookupOutcome {
	p := s.pageFor(set, seq)
	outcome, offset := p.find(seq, bodyHash), seq-p.firstSeq
	switch {
	case outcome == lookupNew:
		p.pending |= 1 << offset
		p.bodyHashes[offset] = bodyHash
	case outcome != lookupConflict:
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
func (s *dedupSet) pageFor(set *seqSet, seq uint64) *dedupPage {
	i, found := set.search(seq)
	if !found {
		p := s.pool.get()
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
func (set *seqSet) find(seq uint64, bodyHash uint32) lookupOutcome {
	if i, found := set.search(seq); found {
		return set.pages[i].find(seq, bodyHash)
	}
	return lookupNew
}

// containsSeq reports whether the set has seq with any body hash. The receiver may be nil.
func (set *seqSet) containsSeq(seq uint64) bool { return set != nil && set.find(seq, 0) != lookupNew }

func (p *dedupPage) find(seq uint64, bodyHash uint32) lookupOutcome {
	offset := seq - p.firstSeq
	bit := uint64(1) << offset
	switch {
	case (p.committed|p.pending)&bit == 0:
		return lookupNew
	case p.bodyHashes[offset] == bodyHash && p.committed&bit != 0:
		return lookupDuplicate
	case p.bodyHashes[offset] == bodyHash:
		return lookupPending
	}
	for _, alt := range p.alternates {
		switch {
		case uint64(alt.offset) != offset || alt.bodyHash != bodyHash:
		case alt.pending:
			return lookupPending
		default:
			return lookupDuplicate
		}
	}
	return lookupConflict
}

// commit marks all pending IDs as written.
func (s *dedupSet) commit() {
	for _, ref := range s.dirty {
		ref.page.committed, ref.page.pending, ref.page.dirty = ref.page.committed|ref.page.pending, 0, false
		for i := range ref.page.alternates {
			ref.page.alternates[i].pending = false
		}
	}
	s.dirty = s.dirty[:0]
	s.pendingWeights = s.pendingWeights[:0]
}

// rollback removes all pending IDs.
func (s *dedupSet) rollback() {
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

// forgetBelow raises the low-water mark of a generation, and evicts the pages below it. That may include pending IDs,
// which is safe because their source records are acked.
func (s *dedupSet) forgetBelow(gen, lowWater uint64) {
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
				s.pool.put(set.pages[n])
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
}

// idCount returns the number of record IDs that are stored above the low-water marks.
func (s *dedupSet) idCount() (n int) {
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

// largestSet returns the number of sequence numbers in the generation's largest seqSet, for the simulator's checks. end
// is greater than every committed sequence number.
func (g *dedupGeneration) largestSet() (count int, end uint64) {
	for _, set := range g.byPath {
		n := 0
		for _, p := range set.pages {
			n += bits.OnesCount64(p.committed)
			end = max(end, p.firstSeq+uint64(bits.Len64(p.committed)))
		}
		count = max(count, n)
	}
	return count, end
}

// clearBelowLowWater returns mask, a bitmap of page p, with the bits below the low-water mark cleared.
func (g *dedupGeneration) clearBelowLowWater(p *dedupPage, mask uint64) uint64 {
	if g.lowWater > p.firstSeq {
		mask &= ^uint64(0) << (g.lowWater - p.firstSeq)
	}
	return mask
}

// A sink stores its dedup set as a concatenation of segments, each of which is a snapshot or a delta:
//
//	segment:    version (1 byte), length of the rest (4), then any number of generations
//	generation: generation (8), low-water mark (varint), number of pages (varint), then the pages
//	page:       ID path (8), distance in pages from the low-water mark (varint), bitmap (8),
//	            then a body hash (4) for each bit that is set
//
// Each alternate body is encoded as an additional page. Fixed-width integers are big endian.
const (
	dedupFormatVersion = 1
	dedupHeaderBytes   = 1 + 4
)

// encode appends one segment. Normally that is a delta with the pending IDs. Once the deltas since the last snapshot
// are larger than that snapshot, encode appends a new snapshot of the entire set.
func (s *dedupSet) encode(b []byte) (_ []byte, isSnapshot bool) {
	start := len(b)
	b = append(b, dedupFormatVersion, 0, 0, 0, 0)
	if isSnapshot = s.deltaBytes > s.snapshotBytes; isSnapshot {
		b = s.encodeSnapshot(b)
		s.snapshotBytes, s.deltaBytes = len(b)-start, 0
	} else {
		for refs := s.dirty; len(refs) > 0; {
			g := refs[0].gen
			n := slices.IndexFunc(refs, func(ref pageRef) bool { return ref.gen != g })
			if n < 0 {
				n = len(refs)
			}
			b = g.encode(b, refs[:n], false) // a delta, not a snapshot
			refs = refs[n:]
		}
		s.deltaBytes += len(b) - start
	}
	binary.BigEndian.PutUint32(b[start+1:], uint32(len(b)-start-dedupHeaderBytes))
	return b, isSnapshot
}

func (s *dedupSet) encodeSnapshot(b []byte) []byte {
	var refs []pageRef
	for _, g := range s.generations {
		refs = refs[:0]
		for _, set := range g.byPath {
			for _, p := range set.pages {
				refs = append(refs, pageRef{g, set, p})
			}
		}
		b = g.encode(b, refs, true)
	}
	return b
}

// encode appends the given pages of a generation. For a snapshot it includes all IDs above the low-water mark, and
// otherwise only the pending ones.
func (g *dedupGeneration) encode(b []byte, refs []pageRef, snapshot bool) []byte {
	pages := len(refs)
	for _, ref := range refs {
		for _, alt := range ref.page.alternates {
			if g.shouldEncode(ref.page, alt, snapshot) {
				pages++
			}
		}
	}
	b = binary.BigEndian.AppendUint64(b, g.gen)
	b = binary.AppendUvarint(b, g.lowWater)
	b = binary.AppendUvarint(b, uint64(pages))
	for _, ref := range refs {
		mask := ref.page.pending
		if snapshot {
			mask |= ref.page.committed
		}
		mask = g.clearBelowLowWater(ref.page, mask)
		b = g.encodePageHeader(b, ref, mask)
		for ; mask != 0; mask &= mask - 1 {
			b = binary.BigEndian.AppendUint32(b, ref.page.bodyHashes[bits.TrailingZeros64(mask)])
		}
		for _, alt := range ref.page.alternates {
			if g.shouldEncode(ref.page, alt, snapshot) {
				b = g.encodePageHeader(b, ref, 1<<alt.offset)
				b = binary.BigEndian.AppendUint32(b, alt.bodyHash)
			}
		}
	}
	return b
}

// shouldEncode reports whether an alternate body belongs in the segment that is being encoded.
func (g *dedupGeneration) shouldEncode(p *dedupPage, alt alternateBody, snapshot bool) bool {
	return (snapshot || alt.pending) && g.clearBelowLowWater(p, 1<<alt.offset) != 0
}

func (g *dedupGeneration) encodePageHeader(b []byte, ref pageRef, mask uint64) []byte {
	b = binary.BigEndian.AppendUint64(b, ref.set.path)
	b = binary.AppendUvarint(b, (ref.page.firstSeq-g.lowWater&^(seqsPerPage-1))/seqsPerPage)
	return binary.BigEndian.AppendUint64(b, mask)
}

// Errors from loading a stored dedup set.
var (
	errDedupVersion = errors.New("it was written by another version of weir")
	errDedupCorrupt = errors.New("it is damaged")
)

// load adds the stored segments in b to the set. The set may already have generations, because a low-water mark can
// arrive before load is called. Those are newer than the stored ones, so load moves them to the end of s.generations,
// where they are evicted last.
func (s *dedupSet) load(b []byte) error {
	existing := s.generations
	s.generations, s.lastGen = nil, nil
	for len(b) > 0 {
		if b[0] != dedupFormatVersion {
			return errDedupVersion
		}
		if len(b) < dedupHeaderBytes || uint64(len(b)-dedupHeaderBytes) < uint64(binary.BigEndian.Uint32(b[1:])) {
			return errDedupCorrupt
		}
		segment := b[dedupHeaderBytes : dedupHeaderBytes+int(binary.BigEndian.Uint32(b[1:]))]
		b = b[dedupHeaderBytes+len(segment):]
		for len(segment) > 0 {
			var err error
			if segment, err = s.loadGeneration(segment); err != nil {
				return fmt.Errorf("%w, %d bytes before its end", err, len(b)+len(segment))
			}
			s.commit()
		}
	}
	for _, g := range existing {
		s.forgetBelow(g.gen, g.lowWater)
		s.generationFor(g.gen).deferredLowWater = g.deferredLowWater
	}
	s.loaded = true
	return nil
}

// loadGeneration decodes one generation from the start of b, and returns the remaining bytes.
func (s *dedupSet) loadGeneration(b []byte) ([]byte, error) {
	if len(b) < 8 {
		return b, errDedupCorrupt
	}
	gen := binary.BigEndian.Uint64(b)
	low, n := binary.Uvarint(b[8:])
	pages, m := binary.Uvarint(b[8+max(n, 0):])
	if n <= 0 || m <= 0 {
		return b, errDedupCorrupt
	}
	b = b[8+n+m:]
	s.forgetBelow(gen, low)
	for range pages {
		if len(b) < 8 {
			return b, errDedupCorrupt
		}
		path := binary.BigEndian.Uint64(b)
		pageOffset, n := binary.Uvarint(b[8:])
		if n <= 0 || pageOffset > ^uint64(0)/seqsPerPage || len(b) < 8+n+8 {
			return b, errDedupCorrupt
		}
		first := low&^(seqsPerPage-1) + pageOffset*seqsPerPage
		mask := binary.BigEndian.Uint64(b[8+n:])
		b = b[8+n+8:]
		if first < low&^(seqsPerPage-1) || len(b) < 4*bits.OnesCount64(mask) {
			return b, errDedupCorrupt
		}
		for ; mask != 0; mask &= mask - 1 {
			seq := first + uint64(bits.TrailingZeros64(mask))
			s.add(&ID{Gen: gen, Seq: seq, Path: path, Sum: uint64(binary.BigEndian.Uint32(b))})
			b = b[4:]
		}
	}
	return b, nil
}
