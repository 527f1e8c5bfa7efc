package receive

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"time"

	"weir/internal/responsecache"
)

// A callFunc produces the outputs for one batch. The innermost one is the role's Handler. Each feature that acts before
// or after a call is a wrapper, which takes a callFunc and returns one.
type callFunc func(context.Context, *handlerBatch) error

// composeCalls wraps the role's handler. A batch passes the wrappers in this order:
//
//  1. The output journal replays the records that it has. If that covers all, the handler is not called.
//  2. A batch with references to files is watched while they are fetched. It skips the next step.
//  3. A watchdog enforces the role's deadline. Without a deadline, work stealing may give some of the work away.
//  4. A panic becomes an error.
//  5. The output journal stores the handler's outputs.
func (in *Inlet) composeCalls() {
	cfg := &in.cfg
	in.directCall = withPanicRecovery(cfg, func(ctx context.Context, b *handlerBatch) error {
		return b.journaled.CallAndStore(ctx, &b.Batch, in.withSmallFiles())
	})
	supervised := in.stealer.runStealable
	if cfg.Deadline > 0 {
		supervised = withDeadline(cfg.Deadline, in.abandonCall, in.directCall)
	}
	files := fileRefCalls{cfg: cfg, prefetch: in.prefetchNextFile, call: in.directCall}
	in.fullCall = withReplay(files.divertFrom(supervised))
}

// callHandler calls the role's handler with only the last two wrappers of composeCalls.
func (b *handlerBatch) callHandler(ctx context.Context) error { return b.inlet.directCall(ctx, b) }

// withReplay wraps next, which is called only if the output journal lacks some of a batch's records.
func withReplay(next callFunc) callFunc {
	return func(ctx context.Context, b *handlerBatch) error {
		if b.journaled.Replay(ctx) {
			return nil
		}
		return next(ctx, b)
	}
}

func withPanicRecovery(cfg *InletConfig, next callFunc) callFunc {
	return func(ctx context.Context, b *handlerBatch) (err error) {
		defer func() {
			if p := recover(); p != nil {
				cfg.Log.Error("handler panicked", "role", cfg.Role, "panic", p, "stack", string(debug.Stack()))
				err = fmt.Errorf("the handler panicked: %v", p)
			}
		}()
		return next(ctx, b)
	}
}

// errCallAbandoned is the result of a call that has missed its deadline, and whose records have therefore been settled.
var errCallAbandoned = errors.New("the call was abandoned")

// withDeadline wraps next in a watchdog. If a call misses the deadline, abandon runs in another goroutine, and must fail
// its records.
func withDeadline(deadline time.Duration, abandon func(context.Context, *handlerBatch, error), next callFunc) callFunc {
	return func(ctx context.Context, b *handlerBatch) error {
		callCtx, cancel := context.WithCancelCause(ctx)
		defer cancel(nil)
		abandoned := make(chan struct{})
		watchdog := b.StartWatchdog(deadline, func() {
			reason := fmt.Errorf("no progress for %v", deadline)
			cancel(reason)
			abandon(ctx, b, reason)
			close(abandoned)
		})
		err := next(callCtx, b)
		if watchdog.Stop() {
			<-abandoned
			return errCallAbandoned
		}
		return err
	}
}

// linesSentToHandler returns how many lines of the batch went to the handler, as opposed to being replayed from the
// journal. If the call was fast, it saves the effort of counting lines, and counts records instead.
func (b *handlerBatch) linesSentToHandler(took time.Duration) (lines int) {
	if !b.inlet.callCost.Enabled || took < responsecache.SlowLineThreshold {
		return b.Len() - b.journaled.Replayed
	}
	for i := range b.Records {
		lines += int(b.Records[i].LineCount())
	}
	return lines - b.journaled.ReplayedLines
}

// recordCallCost records that the handler processed that many lines of b in the given time. The caller must hold in.mu.
func (in *Inlet) recordCallCost(b *handlerBatch, lines int, took time.Duration) {
	c := &in.callCost
	if !c.Enabled || lines == 0 {
		return
	}
	// Ignore a long call if it may have waited for downstream credit, which says nothing about the handler's own cost.
	if took >= responsecache.SlowLineThreshold && b.SentDuringCall() && c.MayHaveBlockedSince(b.StartedAt) {
		return
	}
	if b.journaled.UsesJournal() {
		c.RecordLookup(lines, b.journaled.LookupTime)
	}
	c.RecordCall(b.Len(), lines, took, in.pool.BusyRecords)
}
