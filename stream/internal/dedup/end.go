package dedup

import "math/bits"

// End returns the sequence number after the highest one that counts as written in a generation, or 0.
func (s *Set) End(gen uint64) (end uint64) {
	for _, g := range s.generations {
		if g.gen != gen {
			continue
		}
		end = g.lowWater
		for _, set := range g.byPath {
			for _, p := range set.pages {
				if p.committed != 0 {
					end = max(end, p.firstSeq+uint64(bits.Len64(p.committed)))
				}
			}
		}
	}
	return end
}
