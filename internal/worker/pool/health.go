package pool

// This file connects a process to package blame. It records how the process's calls end, collects the facts when one has
// failed, and carries out the decision.

import (
	"bytes"
	"context"
	"errors"
	"sync/atomic"
	"time"

	"weir/internal/failure/breaker"
	"weir/internal/worker/blame"
	"weir/internal/worker/proc"
	"weir/stream"
)

// Health is what one process has shown about itself. It is safe for concurrent use.
type Health struct {
	pool *Pool
	slot *slot
	conn *proc.Conn

	hasSucceeded     atomic.Bool
	hasCompletedTask atomic.Bool
	madeProgress     atomic.Bool
	holdsKeyState    atomic.Bool               // a keyed record has succeeded, so a replacement would lose state
	isFailing        atomic.Bool               // a call has failed since the last success
	failingSince     atomic.Pointer[time.Time] // the first of those failures that counts against the process, or nil
	missedDeadlineAt atomic.Pointer[time.Time] // the first of those failures that was a missed deadline, or nil
	wasBlamed        atomic.Bool               // a failure was attributed to the process instead of its record
	wasBlamedForKey  atomic.Bool               // the process is counted in blame.Slot.KeyFailures
	mustBeReplaced   atomic.Bool
	memory           processMemory
}

// RecordResult records how the process has ended r. err is nil, or has the class that the program has chosen.
func (h *Health) RecordResult(r *stream.Record, err error) {
	if err == nil {
		h.observe(blame.Succeeded, r)
	} else {
		h.recordError(r, causeOf(err))
	}
}

// RecordUnusable records that weir cannot use the response to r.
func (h *Health) RecordUnusable(r *stream.Record) { h.recordError(r, blame.Unclassified) }

// RecordOverdue records that the only record of t has missed its deadline, and that the process keeps running. Calls that
// hang side by side may all be bad. A call therefore counts against the process only if it was submitted after another had
// missed its deadline, with no success since, as when that one has left a lock held.
func (h *Health) RecordOverdue(t *Task) {
	h.missedDeadlineAt.CompareAndSwap(nil, new(time.Now()))
	if first := h.missedDeadlineAt.Load(); first != nil && t.submittedAt.After(*first) {
		h.recordError(&t.Records[0], blame.Unclassified)
	} else {
		h.RecordInconclusive()
	}
}

func (h *Health) recordError(r *stream.Record, cause blame.Cause) {
	outcome := blame.OfError(cause, r.Attempt)
	if cause == blame.Unclassified {
		h.isFailing.Store(true)
	}
	if outcome == blame.Failed {
		h.failingSince.CompareAndSwap(nil, new(time.Now()))
	}
	h.observe(outcome, r)
}

// RecordInconclusive records that a task has ended without showing whether the process works. Failed records must not wait
// for the slot's outcome after that, because it may get no other task.
func (h *Health) RecordInconclusive() { h.slot.observe(blame.Inconclusive, 0) }

// RecordSlotWorks records a success that completes no record, so that the failures before it are no longer held against the
// slot.
func (h *Health) RecordSlotWorks() { h.slot.observe(blame.Succeeded, 0) }

// RecordProgress records that the process has responded, or was crashed by its records, so that its restart needs no backoff.
func (h *Health) RecordProgress() { setOnce(&h.madeProgress) }

// CompleteTask ends a task to which the process has responded.
func (h *Health) CompleteTask(t *Task) {
	if !h.hasCompletedTask.Load() && !h.hasCompletedTask.Swap(true) {
		h.pool.RespondedProcesses.Add(1)
		h.measureFirstTask(t)
	}
	h.conn.Stderr.RenewLimit()
	t.Done()
}

// HasCompletedTask reports whether CompleteTask was called.
func (h *Health) HasCompletedTask() bool { return h.hasCompletedTask.Load() }

func (h *Health) observe(outcome blame.Outcome, r *stream.Record) {
	if outcome != blame.Succeeded {
		h.slot.observe(outcome, blame.HashOf(r.ID, r.Body))
		return
	}
	setOnce(&h.hasSucceeded)
	setOnce(&h.pool.hasSucceeded)
	if h.missedDeadlineAt.Load() != nil {
		h.missedDeadlineAt.Store(nil)
	}
	if h.isFailing.Load() && h.isFailing.Swap(false) { // The process has recovered by itself.
		h.failingSince.Store(nil)
		h.pool.mayStayBroken.Store(false)
	}
	if r.KeySlot != 0 {
		setOnce(&h.holdsKeyState)
	}
	if !h.slot.isWorking.Load() {
		h.slot.observe(outcome, 0)
	}
}

// setOnce sets a flag that many responses set, without writing to shared memory each time.
func setOnce(flag *atomic.Bool) {
	if !flag.Load() {
		flag.Store(true)
	}
}

func causeOf(err error) blame.Cause {
	exit, isExit := errors.AsType[*proc.ExitError](err)
	switch {
	case stream.IsPoison(err), isExit && exit.Code == proc.ExitDataErr:
		return blame.BadData
	case stream.ExitCode(err) != 0:
		return blame.Transient
	}
	return blame.Unclassified
}

// needsReplacement reports whether next must go to a new process, although this one keeps responding.
func (h *Health) needsReplacement(next *Task) bool {
	if !h.isFailing.Load() || h.holdsKeyState.Load() || h.mustBeReplaced.Load() {
		return h.mustBeReplaced.Load()
	}
	// A failure of such a task would make a dead letter, or keep the breaker open.
	isDecisive := next.Records[0].Attempt >= max(h.pool.Attempts, 2) || h.pool.beingProbed.Load()
	switch since := h.failingSince.Load(); {
	case since != nil && h.slot.history().NeedsReplacement(time.Since(*since), h.conn.LoadTime()):
		h.slot.update(func(s *blame.Slot) { s.Replacements++ })
		if h.missedDeadlineAt.Load() == nil { // Calls that hang must not be retried one at a time.
			h.pool.mayStayBroken.Store(true)
		}
	case isDecisive && h.pool.recordMayBreakProcess(): // The previous record may have broken this process.
	default:
		return false
	}
	h.mustBeReplaced.Store(true)
	return true
}

// Screen returns the error with which the role will reject response, the output for t.Records[i], or nil. If the process is
// to blame for that, isWithheld is set. The caller must then pass the record to Fail instead of emitting the response.
func (h *Health) Screen(ctx context.Context, t *Task, i int, hasOutput bool, response []byte) (isWithheld bool, rejection error) {
	r := &t.Records[i]
	if h.pool.Screen == nil || bytes.ContainsRune(r.Body, '\n') {
		return false, nil
	}
	if rejection = h.pool.Screen(ctx, r, response); rejection == nil {
		return false, nil
	}
	h.RecordUnusable(r)
	single := Unanswered{Task: *t, ReadRecords: 1, HasOutput: hasOutput}
	single.Records = t.Records[i : i+1]
	return blame.Route(h.context(), single.facts(), penaltyOf(rejection)) != blame.ToSender, rejection
}

// Fail ends a task to which the live process has responded with err, or moves it to another process. It does not block.
func (h *Health) Fail(ctx context.Context, t Task, hasOutput bool, err error) {
	failed := Unanswered{Task: t, ReadRecords: len(t.Records), HasOutput: hasOutput}
	h.settle(ctx, blame.Route(h.context(), failed.facts(), penaltyOf(err)), failedTask{Unanswered: failed, readErr: err})
}

// settleExit ends or moves the tasks of a process that has exited with err.
func (h *Health) settleExit(ctx context.Context, unanswered []Unanswered, err error) {
	if _, stopsRole := errors.AsType[*stream.ConfigError](err); stopsRole || ctx.Err() != nil || len(unanswered) == 0 {
		for _, t := range unanswered {
			t.NackAll(err)
		}
		return
	}
	facts := make([]blame.Task, len(unanswered))
	for i := range unanswered {
		facts[i] = unanswered[i].facts()
	}
	exit := blame.AfterExit(h.context(), causeOf(err), facts)
	h.observe(exit.Outcome, &unanswered[0].Records[0])
	if exit.RecordsAreCause {
		h.RecordProgress()
	}
	for i, d := range exit.Decisions {
		h.pool.isolateRetries(&unanswered[i].Task)
		h.settle(ctx, d.To, failedTask{unanswered[i], withPenalty(err, d.Read), withPenalty(err, d.Unread)})
	}
}

func (h *Health) context() blame.Context {
	return blame.Context{
		Slot: h.slot.history(), ProcessHasSucceeded: h.hasSucceeded.Load(),
		SiblingMayWork: h.pool.mayHaveWorkingSibling(h.slot), Attempts: h.pool.Attempts,
	}
}

func (t *Unanswered) facts() blame.Task {
	first := &t.Records[0]
	return blame.Task{
		ReadRecords: t.ReadRecords, Attempt: first.Attempt, Record: blame.HashOf(first.ID, first.Body),
		IsBlock: bytes.ContainsRune(first.Body, '\n') && !first.IsDocument(),
		IsBatch: t.isBatch(), HasKey: t.hasKey(), WasMoved: t.wasMoved,
		IsUnrepeatable: t.HasOutput || first.Calls.IsUnrepeatable(),
	}
}

// penaltyOf returns the penalty that an error response asks for.
func penaltyOf(err error) blame.Penalty {
	switch causeOf(err) {
	case blame.BadData:
		return blame.DeadLetter
	case blame.Transient:
		return blame.Retry
	}
	return blame.Attempt
}

// withPenalty wraps err in the class by which the inlet applies a penalty. The sender chooses any delay.
func withPenalty(err error, penalty blame.Penalty) error {
	switch penalty {
	case blame.Retry:
		return stream.Retry(0, err)
	case blame.Excuse:
		return breaker.Mark(stream.Retry(0, err), breaker.Neutral)
	case blame.Doubt:
		return breaker.Mark(stream.Doubt(0, err), breaker.Neutral)
	case blame.DeadLetter:
		return stream.Poison(err)
	}
	return err
}

// settle sends a failed task to its destination. It does not block.
func (h *Health) settle(ctx context.Context, to blame.Destination, f failedTask) {
	switch to {
	case blame.ToSender:
		f.nack()
	case blame.ToSibling:
		h.wasBlamed.Store(true)
		h.pool.failOver(ctx, h.slot, f)
	case blame.ToNextProcess:
		h.wasBlamed.Store(true)
		h.mustBeReplaced.Store(true) // The process has no state to lose.
		if !h.wasBlamedForKey.Swap(true) {
			h.slot.update(func(s *blame.Slot) { s.KeyFailures++ })
		}
		if f.ReadRecords > 0 {
			f.unreadErr = stream.Retry(0, f.readErr)
		}
		f.NackAll(f.unreadErr)
	}
}
