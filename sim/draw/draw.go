// Package draw, which programs that use weir do not need, makes the random numbers of the simulator. They follow from a seed and from
// names, not from the order of calls, so that two runs of a seed draw the same. It is pure.
package draw

import "hash/fnv"

// Mix makes one number of two. Each bit of the result depends on all bits of both (the finalizer of
// SplitMix64; Steele, Lea, Flood: Fast Splittable Pseudorandom Number Generators, 2014).
func Mix(a, b uint64) uint64 {
	x := a + 0x9e3779b97f4a7c15*(b+1)
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

// Hash returns the number of a name.
func Hash(name string) uint64 {
	h := fnv.New64a()
	_, _ = h.Write([]byte(name)) // never fails (hash.Hash)
	return h.Sum64()
}

// Unit maps a hash to [0, 1). It uses the 53 highest bits, which is all that a float64 holds.
func Unit(x uint64) float64 { return float64(x>>11) / (1 << 53) }
