package stream

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"weir/internal/base/wait"
	"weir/internal/record/takeover"
)

// Halting stops a slow role without wasting expensive calls, for example when a node leaves or a run is interrupted. A
// halted role starts no new calls, but finishes those in flight. The records that it has not started are never acked,
// so they either go to another node or are read again by the next run. Cheap roles ignore a halt; meter.CallCost
// decides which roles are slow.

// Halt specifies what a slow role does with the records that it has not started.
type Halt int

const (
	// HaltNone handles the records normally.
	HaltNone Halt = iota
	// HaltReturning returns the records to their senders, so that other nodes can take them. If the role has keyed
	// input, is a merge or is ordered, it behaves like HaltHolding.
	HaltReturning
	// HaltHolding leaves the records in the queue.
	HaltHolding
)

// errHalted is the nack reason for a record whose processing a halt has prevented or interrupted.
var errHalted = Retry(0, haltError{})

// haltError matches context.Canceled, so that it is not logged.
type haltError struct{}

func (haltError) Error() string     { return "the role has halted" }
func (haltError) Is(err error) bool { return err == context.Canceled }

// haltRule is the admissionRule that implements a halt. Protected by Inlet.mu.
type haltRule struct {
	lock   *dispatchLock
	isSlow func() bool
	onHalt func() // called when the role stops starting calls

	requested Halt
	ctx       context.Context // done while the role starts no calls
	cancel    context.CancelFunc

	intakeStopped atomic.Bool // StopIntake was called; needs no lock
}

// allowance lets a halted role take records only in order to return them.
func (h *haltRule) allowance(s intakeState) int {
	holdsQueue := s.isHalted && (h.requested == HaltHolding || !s.canReturn)
	if holdsQueue || h.intakeStopped.Load() {
		return 0
	}
	return unlimitedRecords
}

func (*haltRule) onCallStart(b *Batch, s intakeState, _ time.Time) { b.call.halted = s.isHalted }

// isActive reports whether the role has stopped starting calls.
func (h *haltRule) isActive() bool { return h.requested != HaltNone && h.ctx.Err() != nil }

// Halt halts the role if it is slow. HaltNone resumes it. In a merge, any other mode also suspends the timeout for
// missing parts, even if the role is cheap.
func (in *Inlet) Halt(mode Halt) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.halt.requested == mode {
		return
	}
	in.halt.requested = mode
	in.halt.updateContext()
	in.dispatchCond.Signal()
}

// StopIntake permanently stops the role from taking records, even if it is cheap. The role finishes the records that it
// has taken, and then counts as halted with HaltHolding. StopIntake takes no lock, so any callback may call it.
func (in *Inlet) StopIntake() { in.halt.intakeStopped.Store(true) }

// reevaluate updates the halt after the duration of the role's calls has been measured again, because a role that had no
// measurement before may have turned out to be cheap.
func (h *haltRule) reevaluate() {
	if h.requested != HaltNone {
		h.updateContext()
		h.lock.wake()
	}
}

// updateContext cancels or replaces h.ctx, so that it is done exactly while a halt is requested and the role is slow.
func (h *haltRule) updateContext() {
	shouldHalt := h.requested != HaltNone && h.isSlow()
	if h.ctx == nil || !shouldHalt && h.ctx.Err() != nil {
		h.ctx, h.cancel = context.WithCancel(context.Background())
	}
	if shouldHalt && h.ctx.Err() == nil {
		h.cancel()
		h.onHalt()
	}
}

// haltContext returns a context that is done while the role starts no calls. It acquires Inlet.mu.
func (h *haltRule) haltContext() context.Context {
	h.lock.mu.Lock()
	defer h.lock.mu.Unlock()
	h.updateContext()
	return h.ctx
}

// haltContextKey is the context key under which a handler's context carries its haltRule.
type haltContextKey struct{}

// Sleep waits for d on behalf of a handler that is about to make another call. ctx must be the handler's context. Sleep
// returns an error if ctx is done or the role has halted. The handler must then start no further call, and must return
// that error.
func Sleep(ctx context.Context, d time.Duration) error {
	h, ok := ctx.Value(haltContextKey{}).(*haltRule)
	if !ok {
		_ = wait.Sleep(ctx, d)
		return context.Cause(ctx)
	}
	haltCtx := h.haltContext()
	if d > 0 {
		timer := time.NewTimer(d)
		defer timer.Stop()
		select {
		case <-timer.C:
		case <-haltCtx.Done():
		case <-ctx.Done():
		}
	}
	if ctx.Err() == nil && haltCtx.Err() != nil {
		return errHalted
	}
	return context.Cause(ctx)
}

// isUnstarted reports whether a handler has returned a record because the role has halted, or is still loading. That is no
// failure of the record, the node or the role's service.
func isUnstarted(err error) bool {
	return errors.Is(err, errHalted) || errors.Is(err, takeover.ErrLoading)
}

// hasUnstarted reports whether isUnstarted is true of some record of the batch.
func (b *Batch) hasUnstarted() bool {
	for _, e := range b.emitters[:b.Len()] {
		if e.nackErr != nil && isUnstarted(e.nackErr) {
			return true
		}
	}
	return false
}

// HaltStatus reports the progress of an inlet's halt.
type HaltStatus struct {
	// Halt is the mode in which the role has halted. It is HaltNone if the role is cheap and StopIntake was not
	// called, or if the role has never received a record.
	Halt Halt
	// Works is true while the role is still busy: a handler has records and is not merely waiting for credit, or
	// outputs are still being written to the output journal, which stores the results of slow calls for reuse.
	Works bool
}

// HaltStatus returns the progress of the halt. Once no handler is busy, it blocks until the output journal is flushed
// or ctx is done.
func (in *Inlet) HaltStatus(ctx context.Context) HaltStatus {
	if in.cfg.Outlet != nil {
		in.cfg.Outlet.flushMarks() // The sinks need current marks for Inlet.Ahead.
	}
	in.mu.Lock()
	// The role is busy if a handler is working on a batch whose outputs go to the output journal, or on a task stolen from
	// another node. It is also busy if more handler goroutines (loops) are active than are blocked waiting for credit.
	hasUnblockedLoop := in.pool.Loops-in.pool.Idle > in.pool.Meter.BlockedEmitters()
	st := HaltStatus{Works: int(in.journal.activeBatches.Load())+in.stealer.remoteExecutions > 0 || hasUnblockedLoop}
	stopped := in.halt.intakeStopped.Load()
	// A record is acked only when its dead letters are stored. Those for PortDead may be waiting for a halted role instead.
	st.Works = st.Works || stopped && len(in.deadLetters.sem) > 0 && !in.deadLetters.usesPort()
	// Report a halt only if the role has received records: some are queued, or a handler has had some.
	if _, hasQueued := in.queuedSince(); stopped || in.halt.isActive() && (hasQueued || in.pool.Bytes > 0) {
		st.Halt = HaltReturning
		if in.halt.allowance(in.intakeState()) == 0 {
			st.Halt = HaltHolding
		}
	}
	journal := in.journal.store
	in.mu.Unlock()
	if journal != nil && st.Halt != HaltNone && !st.Works {
		st.Works = journal.Flush(ctx) != nil
	}
	return st
}

// Halted reports whether the role has stopped starting calls.
func (in *Inlet) Halted() bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.halt.isActive() || in.halt.intakeStopped.Load()
}
