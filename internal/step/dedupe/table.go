package dedupe

import (
	"math/rand/v2"
	"slices"

	"github.com/zeebo/xxh3"
)

// slotsMin is the size of a new table.
const slotsMin = 1 << 10

// sum stands for a Key in memory. It has 127 bits, by a seed that no input can know, and is never zero.
type sum struct{ hi, lo uint64 }

var sumSeed = rand.Uint64()

func sumOf(key []byte) sum {
	h := xxh3.Hash128Seed(key, sumSeed)
	return sum{h.Hi, h.Lo | 1}
}

// in returns the sum of the key's place in a bucket.
func (s sum) in(bucket int64) sum {
	const golden = 0x9e3779b97f4a7c15 // Its multiples are spread evenly.
	return sum{s.hi + uint64(bucket)*golden, s.lo}
}

// table is a hash table with linear probing. A lookup costs one cache miss, where a map costs three. Its zero value is empty.
type table[V any] struct {
	slots []slot[V] // Their number is a power of two.
	used  int
}

type slot[V any] struct {
	value V // An empty last field would be padded.
	sum   sum
}

// locate returns the slot that has a sum, or would get it.
func (t *table[V]) locate(s sum) *slot[V] {
	mask := uint64(len(t.slots) - 1)
	for i := s.hi & mask; ; i = (i + 1) & mask {
		if at := &t.slots[i]; at.sum == s || at.sum.lo == 0 {
			return at
		}
	}
}

func (t *table[V]) get(s sum) (value V, found bool) {
	if t.used == 0 {
		return value, false
	}
	at := t.locate(s)
	return at.value, at.sum == s
}

func (t *table[V]) put(s sum, value V) {
	if t.used >= len(t.slots)/8*7 {
		old := t.slots
		t.slots = make([]slot[V], max(2*len(old), slotsMin))
		for _, at := range old {
			if at.sum.lo != 0 {
				*t.locate(at.sum) = at
			}
		}
	}
	at := t.locate(s)
	if at.sum != s {
		t.used++
	}
	*at = slot[V]{value, s}
}

// trim empties the table if it has more than so many entries, and returns these.
func (t *table[V]) trim(most int) []slot[V] {
	if t.used <= most {
		return nil
	}
	entries := slices.DeleteFunc(t.slots, func(at slot[V]) bool { return at.sum.lo == 0 })
	*t = table[V]{}
	return entries
}
