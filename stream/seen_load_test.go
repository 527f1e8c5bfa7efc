package stream

import "testing"

// A sink starts again within and after each generation, as under a schedule, and gets a low-water mark before its first record.
func TestRestartsKeepTheNewestGenerations(t *testing.T) {
	var kept []byte
	for gen := range uint64(3 * generationsMax) {
		for seq := range uint64(2) {
			s := new(seen)
			s.forgetBelow(gen, 0)
			if err := s.load(kept); err != nil {
				t.Fatal(err)
			}
			for old := gen - min(gen, generationsMax-1); old < gen; old++ {
				if s.add(&ID{Gen: old}) != had {
					t.Fatalf("in generation %d, a late record of generation %d is written again", gen, old)
				}
			}
			s.add(&ID{Gen: gen, Seq: seq})
			s.since = 1 // The next part is a whole one.
			kept, _ = s.append(nil)
		}
	}
}
