package pipe

import (
	"context"
	"sync"
)

// spillFactor is how many times its limit a spill may hold where blocks cannot wait: on other nodes, and while the block whose turn it is
// needs a process for its retry.
const spillFactor = 16

// spill counts the output that waits in files, and applies backpressure to the blocks that would add to it.
type spill struct {
	limit int64 // in bytes

	mu      sync.Mutex
	changed *sync.Cond
	bytes   int64
	turn    uint64          // the block whose output passes through
	running map[uint64]bool // the blocks that this process works on
}

func newSpill(limit int64) *spill {
	s := &spill{limit: limit, running: make(map[uint64]bool)}
	s.changed = sync.NewCond(&s.mu)
	return s
}

// update calls change under the lock, and wakes the blocks that wait.
func (s *spill) update(change func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change()
	s.changed.Broadcast()
}

func (s *spill) size() int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.bytes
}

// begin notes that this process works on a block, until end is called.
func (s *spill) begin(block uint64) (end func()) {
	s.update(func() { s.running[block] = true })
	return func() { s.update(func() { delete(s.running, block) }) }
}

// await returns when a block may emit. It waits only for a block that runs, so the processes cannot all be waiting.
func (s *spill) await(ctx context.Context, block uint64) {
	defer context.AfterFunc(ctx, func() { s.update(func() {}) })()
	s.mu.Lock()
	defer s.mu.Unlock()
	for s.bytes >= s.limit && block != s.turn && s.running[s.turn] && ctx.Err() == nil {
		s.changed.Wait()
	}
}
