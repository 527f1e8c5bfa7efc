package dedupe

import (
	"math/rand/v2"
	"slices"

	"github.com/zeebo/xxh3"
)

// minSlots is the size of a new table.
const minSlots = 1 << 10

// keyHash is the hash of a key by which the dedupe step recognizes duplicate lines. The step's in-memory cache holds these
// hashes instead of the keys. A hash has 127 bits, with a random seed so that input cannot be crafted to collide. The
// lowest bit of lo is always set, so zero marks an empty slot.
type keyHash struct{ hi, lo uint64 }

var hashSeed = rand.Uint64()

func hashKey(key []byte) keyHash {
	h := xxh3.Hash128Seed(key, hashSeed)
	return keyHash{h.Hi, h.Lo | 1}
}

// inBucket returns a hash for the pair of h and a time bucket. If duplicates count only within a time limit, the step
// divides event time into numbered intervals, the buckets, and keeps a separate entry for a key in each of them.
func (h keyHash) inBucket(bucket int64) keyHash {
	const golden = 0x9e3779b97f4a7c15 // 2^64 divided by the golden ratio, whose multiples are evenly spread
	return keyHash{h.hi + uint64(bucket)*golden, h.lo}
}

// hashTable is the dedupe step's in-memory cache of the keys that it has seen. It uses linear probing, so a lookup costs
// one CPU cache miss where a Go map costs three. The zero value is an empty table.
type hashTable[V any] struct {
	slots []hashSlot[V] // the length is a power of two
	used  int
}

type hashSlot[V any] struct {
	value V // first, because a zero-sized last field would be padded
	hash  keyHash
}

// findSlot returns the slot that holds h, or else the empty slot where h would be inserted.
func (t *hashTable[V]) findSlot(h keyHash) *hashSlot[V] {
	mask := uint64(len(t.slots) - 1)
	for i := h.hi & mask; ; i = (i + 1) & mask {
		if slot := &t.slots[i]; slot.hash == h || slot.hash.lo == 0 {
			return slot
		}
	}
}

func (t *hashTable[V]) get(h keyHash) (value V, found bool) {
	if t.used == 0 {
		return value, false
	}
	slot := t.findSlot(h)
	return slot.value, slot.hash == h
}

func (t *hashTable[V]) put(h keyHash, value V) {
	if t.used >= len(t.slots)/8*7 {
		old := t.slots
		t.slots = make([]hashSlot[V], max(2*len(old), minSlots))
		for _, slot := range old {
			if slot.hash.lo != 0 {
				*t.findSlot(slot.hash) = slot
			}
		}
	}
	slot := t.findSlot(h)
	if slot.hash != h {
		t.used++
	}
	*slot = hashSlot[V]{value, h}
}

// clearIfLargerThan empties the table if it has more than limit entries, and returns the removed entries.
func (t *hashTable[V]) clearIfLargerThan(limit int) []hashSlot[V] {
	if t.used <= limit {
		return nil
	}
	entries := slices.DeleteFunc(t.slots, func(slot hashSlot[V]) bool { return slot.hash.lo == 0 })
	*t = hashTable[V]{}
	return entries
}
