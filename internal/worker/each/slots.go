package each

// This file chooses WEIR_SLOT for processes that are not in a pool, such as those of mode each. A slot may stand for a
// GPU, so one can be broken while the others work. Its processes then fail quickly, so it is usually the free one, and
// would use up the attempts of most records.

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"weir/internal/base/wait"
	"weir/internal/worker/blame"
	"weir/internal/worker/calls"
	"weir/internal/worker/proc"
	"weir/stream"
)

// slotNumbers gives each live process of a role a number that no other has. The numbers stay below procs, because a new
// one is used only if all others are taken. The zero value is ready to use, and safe for concurrent use.
type slotNumbers struct {
	mu    sync.Mutex
	slots []slotState
	// released is closed at the next release. It is nil unless a goroutine is waiting for that.
	released chan struct{}
}

type slotState struct {
	blame.Slot
	inUse bool
}

func (s slotState) isFreeAndWorking() bool { return !s.inUse && s.IsWorking }

// acquire returns the lowest free number, preferring one that works.
func (s *slotNumbers) acquire() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	number := slices.IndexFunc(s.slots, slotState.isFreeAndWorking)
	if number < 0 {
		number = slices.IndexFunc(s.slots, func(slot slotState) bool { return !slot.inUse })
	}
	if number < 0 {
		number, s.slots = len(s.slots), append(s.slots, slotState{})
	}
	s.slots[number].inUse = true
	return number
}

// acquireWorking waits for a number that works. It returns false if there is none, or when ctx is done.
func (s *slotNumbers) acquireWorking(ctx context.Context) (number int, ok bool) {
	for {
		s.mu.Lock()
		if number = slices.IndexFunc(s.slots, slotState.isFreeAndWorking); number >= 0 {
			s.slots[number].inUse = true
		} else if s.released == nil {
			s.released = make(chan struct{})
		}
		released, anyWorks := s.released, slices.ContainsFunc(s.slots, func(slot slotState) bool { return slot.IsWorking })
		s.mu.Unlock()
		if number >= 0 || !anyWorks || wait.For(ctx, released) != nil {
			return number, number >= 0
		}
	}
}

func (s *slotNumbers) release(number int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.slots[number].inUse = false
	if s.released != nil {
		close(s.released)
		s.released = nil
	}
}

// recordOutcome records how a process has ended a record. A failure that the program has classified says nothing about
// the slot.
func (s *slotNumbers) recordOutcome(number int, id stream.ID, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch slot := &s.slots[number]; {
	case err == nil:
		slot.Observe(blame.Succeeded, 0)
	case stream.ExitCode(err) == 0:
		slot.Observe(blame.Failed, blame.HashOf(id, nil))
	}
}

func (s *slotNumbers) isBroken(number int) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.slots[number].Streak >= blame.BrokenStreak
}

// runProcess is runInSlot for any free slot. If that slot seems broken and another works, a failure does not count, and
// the process is run again there.
func (p *Runner) runProcess(ctx context.Context, r *stream.Record, body []byte, deadline time.Duration, out *stdoutBuffer, stderr *proc.StderrLines) error {
	runAndRelease := func(slot int) error {
		defer p.slotNumbers.release(slot)
		err := p.runInSlot(ctx, slot, r, body, deadline, out, stderr)
		if ctx.Err() == nil {
			p.slotNumbers.recordOutcome(slot, r.ID, err)
		}
		if _, stopsRun := errors.AsType[*stream.ConfigError](err); err != nil && !stopsRun && calls.Needed(r, body) > 1 {
			p.Tracker.WarnOfRerun(ctx)
		}
		return err
	}
	slot, earlierStderr := p.slotNumbers.acquire(), *stderr
	err := runAndRelease(slot)
	mayRerun := stream.ExitCode(err) == 0 && p.Attempts > 1 && !r.Calls.IsUnrepeatable()
	if err == nil || !mayRerun || !p.slotNumbers.isBroken(slot) {
		return err
	}
	if stream.Pace(ctx, int(calls.Needed(r, body))) != nil { // wait for the role's rate limit; fails if the role has halted
		return err
	}
	slot, ok := p.slotNumbers.acquireWorking(ctx)
	if !ok {
		return err
	}
	r.Calls.Discard() // count the failed calls as repeated
	*stderr = earlierStderr
	return runAndRelease(slot)
}
