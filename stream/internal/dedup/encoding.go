package dedup

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math/bits"
	"slices"

	"weir/internal/formatversion"
)

// A sink stores its dedup set as a concatenation of segments, each of which is a snapshot or a delta:
//
//	segment:    version (1 byte), length of the rest (4), then any number of generations
//	generation: generation (8), low-water mark (varint), number of pages (varint), then the pages
//	page:       ID path (8), distance in pages from the low-water mark (varint), bitmap (8),
//	            then a body hash (4) for each bit that is set
//
// Each alternate body is encoded as an additional page. Fixed-width integers are big endian.
const (
	dedupHeaderBytes = 1 + 4
	// maxEncodedPageBytes is the size of a full page without alternate bodies.
	maxEncodedPageBytes = 8 + binary.MaxVarintLen64 + 8 + 4*seqsPerPage
	// minObsoleteBytes is how much of the stored segments must be obsolete for an early snapshot.
	minObsoleteBytes = 1 << 10
)

// Encode appends one segment. Normally that is a delta with the pending IDs. Once the deltas since the last snapshot
// are larger than that snapshot, Encode appends a new snapshot of the entire set.
func (s *Set) Encode(b []byte) (_ []byte, isSnapshot bool) {
	start := len(b)
	b = append(b, formatversion.DedupSet, 0, 0, 0, 0)
	if isSnapshot = s.deltaBytes > s.snapshotBytes || s.isSnapshotDue; isSnapshot {
		b = s.encodeSnapshot(b)
		s.snapshotBytes, s.deltaBytes, s.isSnapshotDue = len(b)-start, 0, false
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

// requestSnapshotIfShrunk makes the next segment a snapshot if that would halve the stored ones. Some sinks rewrite those
// with each write, and a burst of records, or a series of short runs, would leave them large for a long time.
func (s *Set) requestSnapshotIfShrunk(storedBytes int) {
	spareBytes := (storedBytes - minObsoleteBytes) / 2
	for _, g := range s.generations {
		for _, set := range g.byPath {
			if spareBytes -= len(set.pages) * maxEncodedPageBytes; spareBytes <= 0 {
				return
			}
		}
	}
	s.isSnapshotDue = s.isSnapshotDue || spareBytes > 0
}

func (s *Set) encodeSnapshot(b []byte) []byte {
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

// Load adds the stored segments in b to the set. The set may already have generations, because a low-water mark can
// arrive before Load is called. Those are newer than the stored ones, so Load moves them to the end of s.generations,
// where they are evicted last.
func (s *Set) Load(b []byte) error {
	existing, storedBytes := s.generations, len(b)
	s.generations, s.lastGen = nil, nil
	for len(b) > 0 {
		if b[0] != formatversion.DedupSet {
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
			s.Commit()
		}
	}
	for _, g := range existing {
		s.ForgetBelow(g.gen, g.lowWater)
		s.generationFor(g.gen).deferredLowWater = g.deferredLowWater
	}
	s.Loaded = true
	s.requestSnapshotIfShrunk(storedBytes)
	return nil
}

// loadGeneration decodes one generation from the start of b, and returns the remaining bytes.
func (s *Set) loadGeneration(b []byte) ([]byte, error) {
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
	s.ForgetBelow(gen, low)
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
