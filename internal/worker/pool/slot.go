package pool

import (
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"weir/internal/worker/blame"
	"weir/internal/worker/proc"
)

// slot is the position of one process in a pool. A replacement process inherits the slot, and with it the value of
// WEIR_SLOT, the keys, and the history of failures.
type slot struct {
	index         int       // the value of WEIR_SLOT
	tasks         chan Task // unbuffered; tasks for this slot only, such as those with the keys that it owns
	live          atomic.Pointer[liveProcess]
	restartReason atomic.Pointer[string] // why the last process exited; nil unless the slot is backing off

	// The other slots read these fields, whose values may be outdated. One that offers a task to this slot therefore checks
	// them again after each pause.
	inFlightRecords atomic.Int32
	wantsTask       atomic.Bool // the slot is waiting for a task, or for space for one
	isFull          atomic.Bool // its process had no space at the last check
	isLoading       atomic.Bool // see Queue.AwaitReady
	isWorking       atomic.Bool // a copy of outcomes.IsWorking, which lets a success skip the lock

	mu       sync.Mutex
	outcomes blame.Slot
}

// liveProcess is the current process of a slot.
type liveProcess struct {
	conn    *proc.Conn
	session Session
}

func (s *slot) reset() { s.update(func(history *blame.Slot) { *history = blame.Slot{} }) }

func (s *slot) observe(outcome blame.Outcome, record blame.RecordHash) {
	s.update(func(history *blame.Slot) { history.Observe(outcome, record) })
}

func (s *slot) update(change func(*blame.Slot)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change(&s.outcomes)
	s.isWorking.Store(s.outcomes.IsWorking)
}

func (s *slot) history() blame.Slot {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.outcomes
}

// isUndecided reports whether the slot's live process may yet turn out to work: it is the slot's first and has no
// outcome so far, or it has been running since before the given time.
func (s *slot) isUndecided(before time.Time) bool {
	live := s.live.Load()
	return live != nil && (!s.history().HasOutcome || live.conn.StartedAt.Before(before))
}

// workingSibling returns a random slot other than s whose last record succeeded, or nil if there is none.
func (p *Pool) workingSibling(s *slot) *slot {
	first := rand.N(len(p.slots))
	for i := range p.slots {
		if other := p.slots[(first+i)%len(p.slots)]; other != s && other.isWorking.Load() {
			return other
		}
	}
	return nil
}

// hasUndecidedSibling reports whether isUndecided is true of any other slot.
func (p *Pool) hasUndecidedSibling(s *slot, before time.Time) bool {
	return slices.ContainsFunc(p.slots, func(other *slot) bool { return other != s && other.isUndecided(before) })
}

// mayHaveWorkingSibling reports whether another slot works, or is still starting its first process.
func (p *Pool) mayHaveWorkingSibling(s *slot) bool {
	// In this order, a slot that succeeds between the two checks is seen by one of them.
	return p.hasUndecidedSibling(s, time.Time{}) || p.workingSibling(s) != nil
}

// SlotsWantingTasks returns how many slots are waiting for a task. Tests wait for that state.
func (p *Pool) SlotsWantingTasks() (count int) {
	for _, s := range p.slots {
		if s.wantsTask.Load() {
			count++
		}
	}
	return count
}

// lessLoadedSibling returns the slot with the fewest records among those that could take a task, or nil if none has
// fewer than s.
func (p *Pool) lessLoadedSibling(s *slot) (best *slot) {
	fewest := s.inFlightRecords.Load()
	for _, other := range p.slots {
		records := other.inFlightRecords.Load()
		canTake := other.wantsTask.Load() && (records == 0 || !other.isFull.Load())
		if other != s && canTake && records < fewest {
			best, fewest = other, records
		}
	}
	return best
}
