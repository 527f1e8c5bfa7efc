package aggregate

import (
	"encoding/binary"
	"math/bits"
	"slices"
)

const (
	wordBytes = 8
	// insertionMax is the most entries that insertion sorts faster than a pass over 256 buckets does.
	insertionMax = 20
)

// sortEntry is the index of a key with eight of its bytes, so that most of a sort stays within the entries.
type sortEntry struct {
	word  uint64
	index int
}

// sorter has the memory of a radix sort that begins with the first byte.
type sorter struct{ entries, spare []sortEntry }

// sort returns the indexes below n in the order of their keys, valid until the next call. It takes a key to be followed by zeros, so
// no key may be another with zeros appended. The result of key need only last until its next call.
func (s *sorter) sort(n int, key func(index int) []byte) []sortEntry {
	s.entries = slices.Grow(s.entries[:0], n)[:n]
	s.spare = slices.Grow(s.spare[:0], n)[:n]
	for i := range s.entries {
		s.entries[i].index = i
	}
	s.sortFrom(s.entries, 0, key)
	return s.entries
}

// sortFrom sorts entries whose keys agree in their first depth bytes.
func (s *sorter) sortFrom(entries []sortEntry, depth int, key func(int) []byte) {
	longest := 0
	for i := range entries {
		k := key(entries[i].index)
		longest = max(longest, len(k))
		entries[i].word = firstWord(k[min(depth, len(k)):])
	}
	s.sortWords(entries)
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

// sortWords distributes the entries by the first byte in which their words differ, and then sorts each bucket.
func (s *sorter) sortWords(entries []sortEntry) {
	if len(entries) <= insertionMax {
		for i, e := range entries {
			for ; i > 0 && entries[i-1].word > e.word; i-- {
				entries[i] = entries[i-1]
			}
			entries[i] = e
		}
		return
	}
	inAny, inAll := uint64(0), ^uint64(0)
	for _, e := range entries {
		inAny |= e.word
		inAll &= e.word
	}
	if inAny == inAll {
		return
	}
	shift := (bits.Len64(inAny^inAll) - 1) & 56
	var next [256]int32
	for _, e := range entries {
		next[byte(e.word>>shift)]++
	}
	used := next[byte(inAll>>shift) : int(byte(inAny>>shift))+1]
	start := int32(0)
	for i, size := range used {
		used[i] = start
		start += size
	}
	spare := s.spare[:copy(s.spare, entries)]
	for _, e := range spare {
		at := &next[byte(e.word>>shift)]
		entries[*at] = e
		*at++
	}
	start = 0
	for _, end := range used {
		if end-start > 1 {
			s.sortWords(entries[start:end])
		}
		start = end
	}
}

// firstWord returns the first eight bytes of text, padded with zeros, as a number that compares as they do.
func firstWord(text []byte) (word uint64) {
	switch n := uint(len(text)); {
	case n >= wordBytes:
		return binary.BigEndian.Uint64(text)
	case n >= 4: // The two halves overlap.
		return uint64(binary.BigEndian.Uint32(text))<<32 | uint64(binary.BigEndian.Uint32(text[n-4:]))<<(64-8*n)
	}
	for i, c := range text {
		word |= uint64(c) << (56 - 8*i)
	}
	return word
}
