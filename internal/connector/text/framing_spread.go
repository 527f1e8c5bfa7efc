package text

import (
	"bytes"
	"sync"
)

// In this file, a worker is any one of the processes, on any node, that handle a tap's blocks.
const (
	// fullBlocksPerWorker determines the size of a full block, which is the size used for most of the input. The input has
	// enough bytes for this many full blocks for each worker.
	fullBlocksPerWorker = 10
	// endShrinkFactor is how many times smaller the last blocks are than full ones. A node holds up to three blocks for each
	// of its workers, so the last three could still be queued at a slow worker while others are idle. Blocks therefore start
	// to shrink when three full blocks per worker remain.
	endShrinkFactor = 3
)

// A BlockSizeLimiter limits the size of a tap's blocks so that all workers of a cluster stay busy from the start of an
// input to its end, however long each line takes. The first blocks have a single line, so that every worker soon has one.
// The last blocks are small too, so that the workers finish at about the same time.
//
// The number of workers may change during a run. A BlockSizeLimiter remembers which number applied at each offset, so
// input that is read again is split into the same blocks. That history exists only in memory, so a BlockSizeLimiter
// suits only a run that no other process resumes.
//
// Its methods are safe for concurrent use.
type BlockSizeLimiter struct {
	inputBytes int64 // 0 if unknown

	mu                 sync.Mutex
	workerCounts       []workerCountChange // sorted by startOffset; protected by mu
	firstUnsizedOffset int64               // No block at or after this offset has been sized yet. Protected by mu.
}

// A workerCountChange records how many workers there were when the input from startOffset on was first split.
type workerCountChange struct {
	startOffset int64
	workers     int
}

// NewBlockSizeLimiter returns a BlockSizeLimiter for an input of size bytes, or of unknown size if that is 0. It starts
// with one worker.
func NewBlockSizeLimiter(size int64) *BlockSizeLimiter {
	return &BlockSizeLimiter{inputBytes: size, workerCounts: []workerCountChange{{0, 1}}}
}

// SetWorkers sets how many processes work on the blocks. It affects only input that has not been split yet.
func (s *BlockSizeLimiter) SetWorkers(n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch last := &s.workerCounts[len(s.workerCounts)-1]; {
	case n < 1 || n == last.workers:
	case last.startOffset == s.firstUnsizedOffset:
		last.workers = n
	default:
		s.workerCounts = append(s.workerCounts, workerCountChange{s.firstUnsizedOffset, n})
	}
}

// targetBytes returns the size after which the block at offset bytesBefore ends at the next newline. At least
// bytesAhead more bytes of input are known to exist.
func (s *BlockSizeLimiter) targetBytes(bytesBefore, bytesAhead int64) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.firstUnsizedOffset = max(s.firstUnsizedOffset, bytesBefore+1)
	i := len(s.workerCounts) - 1
	for s.workerCounts[i].startOffset > bytesBefore {
		i--
	}
	workers, size := int64(s.workerCounts[i].workers), max(s.inputBytes, bytesBefore+bytesAhead)
	// A round is one block for each worker. Compute its size for full-size blocks, and for the shrinking blocks near the
	// end. Taking the minimum with bytesBefore makes the first blocks small.
	fullRoundBytes := size / fullBlocksPerWorker
	shrunkRoundBytes := max((size-bytesBefore)/endShrinkFactor, fullRoundBytes/endShrinkFactor)
	return int(max(1, min(min(bytesBefore, fullRoundBytes, shrunkRoundBytes)/workers, DefaultMaxBlockBytes)))
}

// nextRecordLen returns the length of the next record in pending. It applies the reader's framing rule, but ends a
// block earlier if blockLimiter, the reader's BlockSizeLimiter, requires it.
func (r *Reader) nextRecordLen(pending []byte, atEOF bool) (n int, ok bool) {
	if r.blockLimiter != nil {
		bytesAhead := 0
		// r.rule.Cut is the framing mode. Only FrameAvailableLines ends a block with whatever input has arrived. In the other
		// modes, block boundaries must not depend on the size of reads, so the amount of pending input must not affect the target.
		if r.rule.Cut == FrameAvailableLines {
			bytesAhead = len(pending)
		}
		if target := r.blockLimiter.targetBytes(r.bytesBefore, int64(bytesAhead)); target <= len(pending) {
			if i := bytes.IndexByte(pending[target-1:], '\n'); i >= 0 {
				pending, atEOF = pending[:target+i], true
			}
		}
	}
	return r.rule.nextRecordLen(pending, r.bytesBefore, atEOF)
}
