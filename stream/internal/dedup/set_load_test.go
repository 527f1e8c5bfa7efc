package dedup

import "testing"

// A sink restarts during and after each generation, as it does on a schedule, and gets a low-water mark before its
// first record.
func TestRestartsKeepTheNewestGenerations(t *testing.T) {
	var kept []byte
	for gen := range uint64(3 * MaxGenerations) {
		for seq := range uint64(2) {
			s := new(Set)
			s.ForgetBelow(gen, 0)
			if err := s.Load(kept); err != nil {
				t.Fatal(err)
			}
			for old := gen - min(gen, MaxGenerations-1); old < gen; old++ {
				if s.add(&ID{Gen: old}) != Duplicate {
					t.Fatalf("in generation %d, a late record of generation %d is written again", gen, old)
				}
			}
			s.add(&ID{Gen: gen, Seq: seq})
			s.deltaBytes = 1 // makes the next segment a snapshot
			kept, _ = s.Encode(nil)
		}
	}
}
