package text

import (
	"bytes"
	"sync"
)

const (
	// spreadBlocksPerWorker is how many full-size blocks of an input each worker gets.
	spreadBlocksPerWorker = 10
	// spreadTaperFactor is how much smaller the last blocks are than full-size ones. A node holds three blocks per
	// worker, so blocks start to shrink that long before the end.
	spreadTaperFactor = 3
)

// A Spread limits block sizes so that all workers of a cluster stay busy from the start of an input to its end, however
// long each line takes. The first blocks have a single line, and the last blocks are small too.
//
// The number of workers may change during a run. A Spread remembers which number applied at each offset, so input that
// is read again is split into the same blocks. That history exists only in memory, so a Spread suits only a run that no
// other process resumes.
//
// Its methods are safe for concurrent use.
type Spread struct {
	inputBytes int64 // 0 if unknown

	mu         sync.Mutex
	phases     []spreadPhase // sorted by startOffset; protected by mu
	framedUpTo int64         // No block at or after this offset has been sized yet. Protected by mu.
}

// A spreadPhase records how many workers there were when the input from startOffset on was first split.
type spreadPhase struct {
	startOffset int64
	workers     int
}

// NewSpread returns a Spread for an input of size bytes, or of unknown size if that is 0. It starts with one worker.
func NewSpread(size int64) *Spread { return &Spread{inputBytes: size, phases: []spreadPhase{{0, 1}}} }

// SetWorkers sets how many processes work on the blocks. It affects only input that has not been split yet.
func (s *Spread) SetWorkers(n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch last := &s.phases[len(s.phases)-1]; {
	case n < 1 || n == last.workers:
	case last.startOffset == s.framedUpTo:
		last.workers = n
	default:
		s.phases = append(s.phases, spreadPhase{s.framedUpTo, n})
	}
}

// targetBytes returns the size after which the block at offset bytesBefore ends at the next newline. At least
// bytesAhead more bytes of input are known to exist.
func (s *Spread) targetBytes(bytesBefore, bytesAhead int64) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.framedUpTo = max(s.framedUpTo, bytesBefore+1)
	i := len(s.phases) - 1
	for s.phases[i].startOffset > bytesBefore {
		i--
	}
	workers, size := int64(s.phases[i].workers), max(s.inputBytes, bytesBefore+bytesAhead)
	full := size / spreadBlocksPerWorker
	tapered := max((size-bytesBefore)/spreadTaperFactor, full/spreadTaperFactor)
	return int(max(1, min(min(bytesBefore, full, tapered)/workers, DefaultMaxBlockBytes)))
}

// nextRecordLen applies the reader's FramingRule to the pending bytes, but ends a block earlier if the reader's Spread
// requires it.
func (r *Reader) nextRecordLen(pending []byte, atEOF bool) (n int, ok bool) {
	if r.spread != nil {
		bytesAhead := 0
		if r.rule.Cut == FrameAvailableLines { // In other modes, boundaries must not depend on the size of reads.
			bytesAhead = len(pending)
		}
		if target := r.spread.targetBytes(r.bytesBefore, int64(bytesAhead)); target <= len(pending) {
			if i := bytes.IndexByte(pending[target-1:], '\n'); i >= 0 {
				pending, atEOF = pending[:target+i], true
			}
		}
	}
	return r.rule.nextRecordLen(pending, r.bytesBefore, atEOF)
}
