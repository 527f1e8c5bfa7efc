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

// The stored segments become small again after a burst, and stay so over runs that each write only once.
func TestStoredSegmentsStaySmall(t *testing.T) {
	var stored []byte
	s, next := new(Set), uint64(0)
	write := func(records int) {
		for range records {
			s.add(&ID{Gen: 1, Seq: next})
			next++
		}
		segment, isSnapshot := s.Encode(nil)
		if s.Commit(); isSnapshot {
			stored = nil
		}
		stored = append(stored, segment...)
	}
	write(5000)
	write(5000)
	for run := range 200 {
		s.ForgetBelow(1, next)
		if write(1); len(stored) > 2*minObsoleteBytes {
			t.Fatalf("run %d: %d bytes are stored for one ID", run, len(stored))
		}
		s = new(Set)
		if err := s.Load(stored); err != nil || !s.IsBelowLowWater(&ID{Gen: 1, Seq: next - 2}) {
			t.Fatalf("run %d: the low-water mark is lost: %v", run, err)
		}
	}
}
