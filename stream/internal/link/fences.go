package link

import "maps"

// maxFencedLinks limits how many links a receiving role remembers, including closed ones. It equals the maximum number of nodes
// in a cluster.
const maxFencedLinks = 4096

// Fences holds the newest generation that a receiving role has accepted for each link, even after the link has closed. A
// generation works as a fencing token: if the request that opens a link (its HELLO frame) is delayed in the network, it
// cannot reopen or replace a newer link. Key identifies a link across its generations.
type Fences[Key comparable] map[Key]Generation

// Generation orders the successive links that one sender opens: first by the boot number of its node, and
// then by a counter.
type Generation struct{ Boot, Count uint64 }

func (g Generation) isAfter(other Generation) bool {
	return g.Boot > other.Boot || g.Boot == other.Boot && g.Count > other.Count
}

// TryAdvance records g and reports true if g is the newest generation of link k. Otherwise it returns the newest one
// and false. If the map is full, it first evicts the links for which isLive is false.
func (f Fences[Key]) TryAdvance(k Key, g Generation, isLive func(Key) bool) (newest Generation, ok bool) {
	newest, known := f[k]
	if known && !g.isAfter(newest) {
		return newest, false
	}
	if !known && len(f) >= maxFencedLinks {
		maps.DeleteFunc(f, func(k Key, _ Generation) bool { return !isLive(k) })
	}
	f[k] = g
	return g, true
}
