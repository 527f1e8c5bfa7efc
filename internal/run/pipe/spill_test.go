package pipe

import (
	"testing"
	"testing/synctest"
)

// A block waits while the spill is full, but only as long as the block whose turn it is runs.
func TestSpillAppliesBackpressure(t *testing.T) {
	for name, release := range map[string]func(*spill){
		"the spill has room":        func(s *spill) { s.bytes = 9 },
		"its turn has come":         func(s *spill) { s.turn = 1 },
		"the slow block is retried": func(s *spill) { delete(s.running, 0) },
	} {
		synctest.Test(t, func(t *testing.T) {
			s := newSpill(10)
			s.bytes = 10
			s.running = map[uint64]bool{0: true, 1: true}
			s.await(t.Context(), 0)
			passed := false
			go func() { s.await(t.Context(), 1); passed = true }()
			if synctest.Wait(); passed {
				t.Fatal("a later block adds to a full spill")
			}
			s.update(func() { release(s) })
			if synctest.Wait(); !passed {
				t.Errorf("the block waits although %s", name)
			}
		})
	}
}

func TestSpillHasALimit(t *testing.T) {
	w, o := &writer{segment: &segment{spill: newSpill(10)}}, new(output)
	defer o.file.Reset()
	if err := w.keep(o, make([]byte, 10*spillFactor)); err != nil {
		t.Fatal(err)
	}
	if err := w.keep(o, []byte("x")); err == nil || o.file.Size() != 10*spillFactor {
		t.Errorf("the spill has %d bytes: %v", o.file.Size(), err)
	}
}
