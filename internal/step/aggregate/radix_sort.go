package aggregate

import (
	"encoding/binary"
	"math/bits"
	"slices"
)

const (
	wordBytes = 8
	// maxInsertionSortLen is the largest number of entries for which insertion sort beats a pass over 256 buckets.
	maxInsertionSortLen = 20
)

// sortEntry stands for one key during the sort. It has the key's index, and a copy of eight bytes of the key, so that
// most of the sort does not have to access the keys themselves.
type sortEntry struct {
	word  uint64 // the eight bytes of the key that are currently being compared, as a big-endian number
	index int
}

// radixSorter sorts byte strings with a most-significant-digit radix sort. An aggregate uses it to sort its groups by
// key before it spills them to disk. It holds reusable buffers.
//
// With slices.SortFunc instead, a run that counts a million distinct keys takes 1.4 times as long.
type radixSorter struct{ entries, scratch []sortEntry }

// sort sorts n keys, which the function key returns by index. The result has one entry for each key, in sorted order, and
// is valid until the next call.
//
// Keys are compared as if padded with zero bytes. Two keys that differ only in trailing zeros would count as equal, so
// the caller must not pass such keys. The slice that key returns needs to stay valid only until key is called again.
func (s *radixSorter) sort(n int, key func(index int) []byte) []sortEntry {
	s.entries = slices.Grow(s.entries[:0], n)[:n]
	s.scratch = slices.Grow(s.scratch[:0], n)[:n]
	for i := range s.entries {
		s.entries[i].index = i
	}
	s.sortFrom(s.entries, 0, key)
	return s.entries
}

// sortFrom sorts entries whose keys are equal in their first depth bytes.
func (s *radixSorter) sortFrom(entries []sortEntry, depth int, key func(int) []byte) {
	longest := 0
	for i := range entries {
		k := key(entries[i].index)
		longest = max(longest, len(k))
		entries[i].word = firstWord(k[min(depth, len(k)):])
	}
	s.sortWords(entries)
	// If any key has more bytes, sort each run of entries with equal words by the next eight bytes.
	for longest > depth+wordBytes && len(entries) > 1 {
		n := 1
		for n < len(entries) && entries[n].word == entries[0].word {
			n++
		}
		if n > 1 {
			s.sortFrom(entries[:n], depth+wordBytes, key)
		}
		entries = entries[n:]
	}
}

// sortWords distributes the entries into buckets by the first byte in which their words differ, and then sorts each
// bucket recursively.
func (s *radixSorter) sortWords(entries []sortEntry) {
	if len(entries) <= maxInsertionSortLen {
		for i, e := range entries {
			for ; i > 0 && entries[i-1].word > e.word; i-- {
				entries[i] = entries[i-1]
			}
			entries[i] = e
		}
		return
	}
	// The OR and the AND of all words differ in exactly those bits in which some words differ.
	orBits, andBits := uint64(0), ^uint64(0)
	for _, e := range entries {
		orBits |= e.word
		andBits &= e.word
	}
	if orBits == andBits {
		return
	}
	shift := (bits.Len64(orBits^andBits) - 1) & 56 // the bit offset of the most significant byte in which the words differ
	// This is a counting sort. Each element of bucketOffsets first holds the size of its bucket, then the offset at which the
	// bucket starts, and finally the offset at which it ends.
	var bucketOffsets [256]int32
	for _, e := range entries {
		bucketOffsets[byte(e.word>>shift)]++
	}
	// No byte is less than the AND of all bytes, or greater than their OR, so the buckets outside that range are empty.
	usedBuckets := bucketOffsets[byte(andBits>>shift) : int(byte(orBits>>shift))+1]
	start := int32(0)
	for i, size := range usedBuckets {
		usedBuckets[i] = start
		start += size
	}
	scratch := s.scratch[:copy(s.scratch, entries)]
	for _, e := range scratch {
		pos := &bucketOffsets[byte(e.word>>shift)]
		entries[*pos] = e
		*pos++
	}
	start = 0
	for _, end := range usedBuckets {
		if end-start > 1 {
			s.sortWords(entries[start:end])
		}
		start = end
	}
}

// firstWord returns the first eight bytes of text, padded with zeros, as a big-endian number. The numbers compare as
// the bytes do.
func firstWord(text []byte) (word uint64) {
	switch n := uint(len(text)); {
	case n >= wordBytes:
		return binary.BigEndian.Uint64(text)
	case n >= 4: // two 4-byte loads, which overlap
		return uint64(binary.BigEndian.Uint32(text))<<32 | uint64(binary.BigEndian.Uint32(text[n-4:]))<<(64-8*n)
	}
	for i, c := range text {
		word |= uint64(c) << (56 - 8*i)
	}
	return word
}
