package text

import (
	"bytes"
	"sync"
)

const (
	// spreadEach is how many blocks of the full size each worker gets of an input.
	spreadEach = 10
	// spreadTaper is how much smaller the last blocks are. A node holds three blocks for each worker, so they shrink that early.
	spreadTaper = 3
)

// Spread keeps blocks so small that all workers of a cluster are busy from the start of an input to its end, however long a line takes.
// The first blocks have one line, and the last ones are small too. The number of workers may change. What was cut is cut in the same way
// when it is read again, but only by this Spread: so it is for a run that no other process resumes. Its methods may be called concurrently.
type Spread struct {
	size int64 // bytes of the input; 0: not known

	mu     sync.Mutex
	phases []phase // by from
	cut    int64   // no block was planned that begins here or later
}

// phase says how many workers there were when the input was first cut from a place on.
type phase struct {
	from    int64
	workers int
}

// NewSpread returns one for an input of so many bytes, or 0 if that is not known. It begins with one worker.
func NewSpread(size int64) *Spread { return &Spread{size: size, phases: []phase{{0, 1}}} }

// SetWorkers says how many processes work on the blocks from now on.
func (s *Spread) SetWorkers(n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch last := &s.phases[len(s.phases)-1]; {
	case n < 1 || n == last.workers:
	case last.from == s.cut:
		last.workers = n
	default:
		s.phases = append(s.phases, phase{s.cut, n})
	}
}

// target is how many bytes a block has before it ends at the next newline. The input has at least so many bytes ahead.
func (s *Spread) target(before, ahead int64) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.cut = max(s.cut, before+1)
	i := len(s.phases) - 1
	for s.phases[i].from > before {
		i--
	}
	workers, size := int64(s.phases[i].workers), max(s.size, before+ahead)
	full := size / spreadEach
	last := max((size-before)/spreadTaper, full/spreadTaper)
	return int(max(1, min(min(before, full, last)/workers, DefaultMaxBlockBytes)))
}

// next is rule.next for the pending bytes of a reader, and ends a block earlier where its Spread says so.
func (r *Reader) next(pending []byte, ended bool) (n int, ok bool) {
	if r.spread != nil {
		ahead := 0
		if r.rule.Cut == FrameAvailableLines { // any other input is cut in the same way, however much of it is read at once
			ahead = len(pending)
		}
		if target := r.spread.target(r.before, int64(ahead)); target <= len(pending) {
			if i := bytes.IndexByte(pending[target-1:], '\n'); i >= 0 {
				pending, ended = pending[:target+i], true
			}
		}
	}
	return r.rule.next(pending, r.before, ended)
}
