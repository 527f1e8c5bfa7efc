package memory

import (
	"sync"
	"testing"
)

// Handlers that wait for the lock of a HeldSet must not all claim the same free memory.
func TestFreeMemoryIsClaimedOnce(t *testing.T) {
	const handlers, size = 16, 4 << 10
	s := &HeldSet{Budget: &Budget{Limit: 2 * size}, OnSpill: func() {}, OnHold: func() {}}
	s.Budget.Spill.Dir = t.TempDir()
	var begun, done sync.WaitGroup
	begun.Add(handlers)
	s.mu.Lock()
	for range handlers {
		done.Go(func() {
			buf := make([]byte, size)
			begun.Done()
			s.HoldOrSpill(buf, nil)
		})
	}
	begun.Wait()
	s.mu.Unlock()
	done.Wait()
	if held, spilled := s.Budget.Held(), s.Budget.Spill.Bytes.Load(); held != 2*size || spilled != (handlers-2)*size {
		t.Errorf("%d bytes are in memory and %d on disk", held, spilled)
	}
}
