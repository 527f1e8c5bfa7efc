package link

import (
	"slices"
	"sort"

	"weir/stream/wire"
)

// RangeSet is a set of sequence numbers, stored as sorted half-open ranges that neither overlap nor touch. ACK and
// CANCEL frames list records in this form. The zero value is the empty set.
type RangeSet []wire.Range

// Add adds the range [lo, hi). Adding at the end, which is the common case, needs no search.
func (rs *RangeSet) Add(lo, hi uint64) {
	s := *rs
	if n := len(s); n == 0 || lo > s[n-1].Hi {
		*rs = append(s, wire.Range{Lo: lo, Hi: hi})
		return
	} else if lo == s[n-1].Hi {
		s[n-1].Hi = hi
		return
	}
	// The ranges s[i:j] touch or overlap [lo, hi).
	i, _ := slices.BinarySearchFunc(s, lo, func(r wire.Range, lo uint64) int {
		if r.Hi < lo {
			return -1
		}
		return 1
	})
	j := i
	merged := wire.Range{Lo: lo, Hi: hi}
	for ; j < len(s) && s[j].Lo <= hi; j++ {
		merged.Lo, merged.Hi = min(merged.Lo, s[j].Lo), max(merged.Hi, s[j].Hi)
	}
	*rs = slices.Replace(s, i, j, merged)
}

// Contains reports whether n is in the set.
func (rs RangeSet) Contains(n uint64) bool {
	i := sort.Search(len(rs), func(i int) bool { return rs[i].Hi > n })
	return i < len(rs) && rs[i].Lo <= n
}
