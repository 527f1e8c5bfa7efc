// Package draw generates the simulator's pseudo-random numbers, or "draws". A caller computes each number by hashing the
// run's seed with names that identify the choice, such as that of a node or a fault. A number thus does not depend on the
// order of calls, and two runs with the same seed get the same numbers, however their goroutines are scheduled. All
// functions are pure.
//
// Programs that use weir do not need this package.
package draw

import "hash/fnv"

// Mix hashes two numbers into one. Each bit of the result depends on all bits of both. It uses the finalizer of
// SplitMix64 (Steele, Lea, Flood: Fast Splittable Pseudorandom Number Generators, 2014).
func Mix(a, b uint64) uint64 {
	x := a + 0x9e3779b97f4a7c15*(b+1)
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

// Hash returns the 64-bit FNV-1a hash of a name.
func Hash(name string) uint64 {
	h := fnv.New64a()
	_, _ = h.Write([]byte(name)) // a hash.Hash never fails
	return h.Sum64()
}

// Unit maps a hash to the unit interval [0, 1). It uses the 53 highest bits, which is all that a float64 holds.
func Unit(x uint64) float64 { return float64(x>>11) / (1 << 53) }
