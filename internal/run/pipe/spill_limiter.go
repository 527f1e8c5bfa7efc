package pipe

import (
	"context"
	"sync"
)

// spillHardLimitFactor is the multiple of spillLimiter.limit at which the run fails. The limit can be exceeded where
// blocks cannot be paused: on other nodes, and while the block whose output is due next is waiting to be retried.
const spillHardLimitFactor = 16

// spillLimiter bounds the disk space that `weir pipe` uses for out-of-order output. `weir pipe` runs its commands on
// several blocks of the input in parallel, but writes their output in input order. Only the output of the head block,
// which is next in that order, can be written immediately. The output of later blocks is buffered, and spills to
// temporary files. Once those files reach the limit, the limiter pauses the blocks that would add to them.
type spillLimiter struct {
	limit int64 // in bytes

	// mu protects the fields below.
	mu           sync.Mutex
	changed      *sync.Cond
	spilledBytes int64
	headSeq      uint64          // sequence number of the head block
	running      map[uint64]bool // the blocks whose commands are running on this machine
}

func newSpillLimiter(limit int64) *spillLimiter {
	s := &spillLimiter{limit: limit, running: make(map[uint64]bool)}
	s.changed = sync.NewCond(&s.mu)
	return s
}

// update calls change with mu held, and wakes the waiting blocks.
func (s *spillLimiter) update(change func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change()
	s.changed.Broadcast()
}

func (s *spillLimiter) currentBytes() int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.spilledBytes
}

// markRunning records that a block's commands are running on this machine, until unmark is called.
func (s *spillLimiter) markRunning(block uint64) (unmark func()) {
	s.update(func() { s.running[block] = true })
	return func() { s.update(func() { delete(s.running, block) }) }
}

// waitToEmit blocks until the given block may emit more output. It never waits unless the head block is running. The
// reason is that a fixed number of blocks run at a time, so paused blocks could keep the head block from ever starting.
func (s *spillLimiter) waitToEmit(ctx context.Context, block uint64) {
	defer context.AfterFunc(ctx, func() { s.update(func() {}) })()
	s.mu.Lock()
	defer s.mu.Unlock()
	for s.spilledBytes >= s.limit && block != s.headSeq && s.running[s.headSeq] && ctx.Err() == nil {
		s.changed.Wait()
	}
}
