package pipe

import (
	"testing"
	"testing/synctest"
)

// A later block is paused at the spill limit, but only while the head block, which is next in order, is running.
func TestSpillAppliesBackpressure(t *testing.T) {
	for name, release := range map[string]func(*spillLimiter){
		"the spill has room":        func(s *spillLimiter) { s.spilledBytes = 9 },
		"its turn has come":         func(s *spillLimiter) { s.headSeq = 1 },
		"the slow block is retried": func(s *spillLimiter) { delete(s.running, 0) },
	} {
		synctest.Test(t, func(t *testing.T) {
			s := newSpillLimiter(10)
			s.spilledBytes = 10
			s.running = map[uint64]bool{0: true, 1: true}
			s.waitToEmit(t.Context(), 0)
			unblocked := false
			go func() { s.waitToEmit(t.Context(), 1); unblocked = true }()
			if synctest.Wait(); unblocked {
				t.Fatal("a later block adds to a full spill")
			}
			s.update(func() { release(s) })
			if synctest.Wait(); !unblocked {
				t.Errorf("the block waits although %s", name)
			}
		})
	}
}

func TestSpillFailsAtHardLimit(t *testing.T) {
	w, o := &orderedWriter{parallelRun: &parallelRun{spill: newSpillLimiter(10)}}, new(bufferedOutput)
	defer o.spillFile.Reset()
	if err := w.bufferChunk(o, make([]byte, 10*spillHardLimitFactor)); err != nil {
		t.Fatal(err)
	}
	if err := w.bufferChunk(o, []byte("x")); err == nil || o.spillFile.Size() != 10*spillHardLimitFactor {
		t.Errorf("the spill has %d bytes: %v", o.spillFile.Size(), err)
	}
}
