package worker

// This file tracks which processes of a pool work. One of them may be broken while the others are not, for example
// because its GPU is. pool_failover.go uses that knowledge to spare the records.

import (
	"errors"
	"hash/crc32"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"weir/stream"
)

const (
	// suspectStreak is how many different records must fail in a row before a slot that has worked is suspect. One bad
	// record fails repeatedly, and two may well be adjacent.
	suspectStreak = 3
	// minFailingTime is how long a live process must have failed every record before it is replaced. The time is at least
	// as long as the process took to start, so restarts in a stretch of bad records at most double its duration.
	minFailingTime = time.Second
	// maxFailedStarts is how many processes in succession may exit without reading before a role that has never responded
	// is stopped. It matches the number of starts that one slot makes until its backoff exceeds firstResponseTimeout.
	maxFailedStarts = 6
)

// errFailsEverything is the exit reason of a process that was replaced although it was still running.
var errFailsEverything = errors.New("failed every recent record, and is replaced")

// poolSlot is the position of one process in a pool. A replacement process inherits the slot, and with it the value of
// WEIR_SLOT, the keys, and the record of failures.
type poolSlot struct {
	index int       // the value of WEIR_SLOT
	tasks chan task // unbuffered; tasks for this slot only, such as those with the keys that it owns
	load  slotLoad

	// isWorking is set if the slot's last record succeeded. It is written under mu, and lets a success skip the lock.
	isWorking atomic.Bool
	// keyFailures counts the processes in a row that were blamed for the failure of a keyed record.
	keyFailures atomic.Int32

	mu           sync.Mutex
	startedAt    time.Time // of the live process; zero if there is none
	hasOutcome   bool      // a record has ended in the slot, or a process has exited
	hasSucceeded bool
	streak       int            // failures since the last success, without immediate repetitions of a record
	lastFailed   recordIdentity // the record of the last failure
}

// recordIdentity distinguishes records, including the lines of one block.
type recordIdentity struct {
	id       stream.ID
	bodyHash uint32
}

func (s *poolSlot) reset() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.isWorking.Store(false)
	s.keyFailures.Store(0)
	s.hasOutcome, s.hasSucceeded, s.streak = false, false, 0
}

func (s *poolSlot) recordStart(now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.startedAt = now
}

func (s *poolSlot) recordExit() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.startedAt, s.hasOutcome = time.Time{}, true
}

func (s *poolSlot) recordSuccess() {
	if s.isWorking.Load() {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.isWorking.Store(true)
	s.keyFailures.Store(0)
	s.hasOutcome, s.hasSucceeded, s.streak = true, true, 0
}

func (s *poolSlot) recordFailure(r *stream.Record) {
	identity := recordIdentity{r.ID, crc32.ChecksumIEEE(r.Body)}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.streak == 0 || identity != s.lastFailed {
		s.streak++
	}
	s.isWorking.Store(false)
	s.hasOutcome, s.lastFailed = true, identity
}

// recordUnavailable records a failure that says nothing about any record, such as a failed start.
func (s *poolSlot) recordUnavailable() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.isWorking.Store(false)
	s.hasOutcome = true
}

// recordInconclusive records that a task has ended without showing whether the slot works. Failed records must not wait
// for the slot's outcome after that, because it may get no other task.
func (s *poolSlot) recordInconclusive() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.hasOutcome = true
}

// history reports whether the slot has ever succeeded, and whether it has failed suspectStreak records since.
func (s *poolSlot) history() (hasSucceeded, hasStreak bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.hasSucceeded, s.streak >= suspectStreak
}

// isUndecided reports whether the slot's live process may yet turn out to work: it is the slot's first and has no
// outcome so far, or it has been running since before the given time.
func (s *poolSlot) isUndecided(before time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return !s.startedAt.IsZero() && (!s.hasOutcome || s.startedAt.Before(before))
}

// workingSibling returns a random other slot whose last record succeeded, or nil if there is none.
func (pool *processPool) workingSibling(slot *poolSlot) *poolSlot {
	first := rand.N(len(pool.slots))
	for i := range pool.slots {
		if other := pool.slots[(first+i)%len(pool.slots)]; other != slot && other.isWorking.Load() {
			return other
		}
	}
	return nil
}

// hasUndecidedSibling reports whether isUndecided is true of any other slot.
func (pool *processPool) hasUndecidedSibling(slot *poolSlot, before time.Time) bool {
	for _, other := range pool.slots {
		if other != slot && other.isUndecided(before) {
			return true
		}
	}
	return false
}

// mayHaveWorkingSibling reports whether another slot works, or is still starting its first process.
func (pool *processPool) mayHaveWorkingSibling(slot *poolSlot) bool {
	// In this order, a slot that succeeds between the two checks is seen by one of them.
	return pool.hasUndecidedSibling(slot, time.Time{}) || pool.workingSibling(slot) != nil
}

// processHealth is what one process has shown about itself.
type processHealth struct {
	hasSucceeded  atomic.Bool
	holdsKeyState atomic.Bool // a keyed record has succeeded, so a replacement would lose state
	// failingSince is the time of the first failure since the last success, or nil.
	failingSince atomic.Pointer[time.Time]
	// wasBlamed is set if a failure was attributed to the process instead of its record.
	wasBlamed atomic.Bool
	// failsEverything is set once the process is to be replaced.
	failsEverything atomic.Bool
	// wasBlamedForKey is set if the process has been counted in poolSlot.keyFailures.
	wasBlamedForKey atomic.Bool
}

// recordOutcome records how a program in mode frame has ended r. A program that rejects a record as bad works, and one
// that asks for a retry blames neither itself nor the record.
func (p *pooledProcess) recordOutcome(r *stream.Record, err error) {
	if err == nil || stream.IsPoison(err) {
		p.recordResponse(r, nil)
	} else if _, isRetry := stream.RetryAfter(err); isRetry {
		p.slot.recordUnavailable()
	} else {
		p.recordResponse(r, err)
	}
}

// recordResponse records that the process has responded to r. err is not nil if the response was a failure.
func (p *pooledProcess) recordResponse(r *stream.Record, err error) {
	if err != nil {
		p.failingSince.CompareAndSwap(nil, new(time.Now()))
		p.slot.recordFailure(r)
		return
	}
	if !p.hasSucceeded.Load() || p.failingSince.Load() != nil {
		p.hasSucceeded.Store(true)
		if p.failingSince.Swap(nil) != nil {
			p.pool.mayStayBroken.Store(false)
		}
	}
	if r.KeySlot != 0 {
		p.holdsKeyState.Store(true)
	}
	p.slot.recordSuccess()
}

// checkFailsEverything reports whether the process must be replaced, although it keeps responding.
func (p *pooledProcess) checkFailsEverything() bool {
	if since := p.failingSince.Load(); since != nil && !p.holdsKeyState.Load() {
		_, hasStreak := p.slot.history()
		if hasStreak && time.Since(*since) >= max(minFailingTime, time.Duration(p.greeting.durationNanos.Load())) {
			p.failsEverything.Store(true)
			p.pool.mayStayBroken.Store(true)
		}
	}
	return p.failsEverything.Load()
}

// mayFailUnfairly reports whether t needs a new process, because a failure would make a dead letter or keep the breaker open,
// and the previous record may have broken this one.
func (p *pooledProcess) mayFailUnfairly(t *task) bool {
	if !p.pool.mayStayBroken.Load() || p.failingSince.Load() == nil || p.holdsKeyState.Load() {
		return false
	}
	return t.record().Attempt >= max(p.pool.attempts, 2) || p.pool.beingProbed.Load()
}

// failedStarts counts the processes of a pool that exited without reading. Those that ran concurrently count as one.
// The count is needed because few records, spread over many slots, would take long to exhaust any one slot's backoff.
type failedStarts struct {
	mu              sync.Mutex
	count           int
	firstAt, lastAt time.Time // when the first and the last counted process exited
}

func (f *failedStarts) reset() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.count = 0
}

// add counts a process, and reports whether the program has had enough chances to start.
func (f *failedStarts) add(startedAt, now time.Time) (isExhausted bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.count == 0 {
		f.firstAt = now
	}
	if f.count == 0 || startedAt.After(f.lastAt) {
		f.count, f.lastAt = f.count+1, now
	}
	return f.count >= maxFailedStarts && now.Sub(f.firstAt) >= firstResponseTimeout
}

// provesProgramBroken is called once, when the process has exited. It reports whether the role must stop because its
// program has never responded. The role continues while another process may still be loading.
func (p *pooledProcess) provesProgramBroken() bool {
	if p.pool.hasResponded.Load() {
		return false
	}
	isExhausted := p.cmd.stdinBytesRead == 0 && p.pool.failedStarts.add(p.startedAt, time.Now())
	return (isExhausted || p.isLastTry) && !p.pool.hasUndecidedSibling(p.slot, p.startedAt)
}
