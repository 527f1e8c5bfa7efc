package pipe

import (
	"context"
	"sync"
)

// spillHardLimitFactor times spillLimiter.softLimit is the size of the temporary files at which the run fails. The files
// can outgrow the soft limit because some blocks cannot be paused: those on other nodes, and all of them while the block
// that is next in input order is waiting to be retried.
const spillHardLimitFactor = 16

// spillLimiter bounds the disk space that `weir pipe` uses for out-of-order output. `weir pipe` runs its commands on
// several blocks of the input in parallel, but writes their output in input order. Only the output of the head block,
// which is next in that order, can be written immediately. The output of later blocks is buffered, and spills to
// temporary files. Once those files reach softLimit, the limiter pauses the blocks that would add to them.
type spillLimiter struct {
	softLimit int64 // in bytes

	// mu protects the fields below.
	mu           sync.Mutex
	changed      *sync.Cond
	spilledBytes int64
	headSeq      uint64          // sequence number of the head block
	running      map[uint64]bool // the blocks whose commands are running on this machine
}

func newSpillLimiter(softLimit int64) *spillLimiter {
	s := &spillLimiter{softLimit: softLimit, running: make(map[uint64]bool)}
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

// waitToEmit waits until the given block may emit more output. It waits only while the head block is running on this
// machine. Only a fixed number of blocks run at a time, so paused blocks could otherwise keep the head block from starting.
func (s *spillLimiter) waitToEmit(ctx context.Context, block uint64) {
	defer context.AfterFunc(ctx, func() { s.update(func() {}) })() // Wake the loop below when ctx is done.
	s.mu.Lock()
	defer s.mu.Unlock()
	for s.spilledBytes >= s.softLimit && block != s.headSeq && s.running[s.headSeq] && ctx.Err() == nil {
		s.changed.Wait()
	}
}
