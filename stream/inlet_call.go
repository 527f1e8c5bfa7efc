package stream

import (
	"context"
	"fmt"
	"runtime/debug"
	"slices"
	"time"
)

// runCall produces the outputs for one batch. It is called by a handler loop, one of the inlet's goroutines that take
// batches and pass them to the role's handler. beginCall has already decided whether the batch uses the output journal,
// which stores the outputs of slow roles. runCall proceeds in this order:
//
//  1. It replays the records that the journal has. If that covers all records, the handler is not called.
//  2. If the role has no deadline, it calls the handler. If the batch can be stolen, the call goes through the work
//     stealer, so that idle nodes, or idle processes of the role's program, can take over some of the work.
//  3. Otherwise it calls the handler under a watchdog, a timer that fails the batch if it makes no progress for too long.
//
// ok is false if the handler missed its deadline. In that case the watchdog has already failed the batch, and the
// calling goroutine must not take further batches.
func (in *Inlet) runCall(ctx context.Context, b *Batch) (err error, ok bool) {
	if in.replayFromJournal(ctx, b) {
		return nil, true
	}
	if first := firstFileRef(b.Records); first != nil {
		return in.callWithFileRefs(ctx, b, first), true
	}
	// A batch that can be stolen is marked by setting b.receiver to the link on which it arrived.
	if in.cfg.Deadline <= 0 && b.receiver != nil {
		return in.stealer.runStealable(ctx, b), true
	}
	if in.cfg.Deadline <= 0 {
		return b.callHandler(ctx), true
	}
	callCtx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	// Check the progress eight times per deadline. The added nanosecond keeps the interval above 0.
	w := &watchdog{inlet: in, batch: b, cancel: cancel, interval: min(in.cfg.Deadline/8+1, maxDeadlineCheckInterval), recordsFailed: make(chan struct{})}
	w.lastProgress, _ = b.snapshotProgress()
	w.mu.Lock()
	w.timer = time.AfterFunc(w.interval, func() { w.checkProgress(ctx) }) // stopped when the handler returns
	w.mu.Unlock()
	err = b.callHandler(callCtx)
	w.mu.Lock()
	w.returned = true
	w.timer.Stop()
	expired := w.expired
	w.mu.Unlock()
	if expired {
		<-w.recordsFailed // wait until the watchdog has failed the records
	}
	return err, !expired
}

// callHandler calls the role's handler, and converts a panic into an error. If the batch uses the output journal, the
// outputs are also stored there.
func (b *Batch) callHandler(ctx context.Context) (err error) {
	defer func() {
		if p := recover(); p != nil {
			b.inlet.cfg.Log.Error("handler panicked", "role", b.inlet.cfg.Role, "panic", p, "stack", string(debug.Stack()))
			err = fmt.Errorf("the handler panicked: %v", p)
		}
	}()
	if b.call.journal != nil {
		return b.callHandlerJournaled(ctx)
	}
	return b.inlet.cfg.Handler.Handle(ctx, b)
}

// beginCall decides how a batch that a handler loop has just taken will be processed: whether it is returned to its
// sender because the role has halted, and whether it uses the output journal. The caller must hold in.mu.
func (in *Inlet) beginCall(b *Batch) {
	b.call = callState{halted: in.halt.isActive()}
	in.trackCalls(b) // for the role's statistics, which count how many calls were repeated after a redelivery
	// Only a sink is Serial, that is, gets one batch at a time. Record the highest sequence numbers that it is given.
	// After a halt, they show whether it has stored records that the tap would read again.
	if in.cfg.Serial {
		in.trackHighestSeqs(b)
	}
	// Use the output journal, which is kept in in.callCost, if the role is slow and all records come from taps with
	// checkpoints. A journal entry is deleted when the checkpoint passes its record, so that of any other tap would stay
	// forever. b.claims has the number of the claim under which each record was read, and 0 marks such a tap.
	if in.callCost.journal != nil && !b.call.halted && in.isSlow() && !slices.Contains(b.claims, 0) {
		b.call.journal = in.callCost.journal
	}
}
