package stream

import (
	"context"
	"fmt"
	"runtime/debug"
	"slices"
	"time"

	"weir/internal/responsecache"
)

// A callFunc produces the outputs for one batch. The innermost one is the role's Handler. Each feature that acts before
// or after a call is a wrapper, which takes a callFunc and returns one.
type callFunc func(context.Context, *Batch) error

// composeCalls wraps the role's handler. A batch passes the wrappers in this order:
//
//  1. The output journal replays the records that it has. If that covers all, the handler is not called.
//  2. A batch with references to files is watched while they are fetched. It skips the next step.
//  3. A watchdog enforces the role's deadline. Without a deadline, work stealing may give some of the work away.
//  4. A panic becomes an error.
//  5. The output journal stores the handler's outputs.
func (in *Inlet) composeCalls() {
	cfg := &in.cfg
	handle := func(ctx context.Context, b *Batch) error { return cfg.Handler.Handle(ctx, b) }
	in.directCall = withPanicRecovery(cfg, in.journal.withStorage(handle))
	supervised := in.stealer.runStealable
	if cfg.Deadline > 0 {
		supervised = withDeadline(cfg.Deadline, in.abandonCall, in.directCall)
	}
	files := fileRefCalls{cfg: cfg, prefetch: in.prefetchNextFile, call: in.directCall}
	in.fullCall = in.journal.withReplay(files.divertFrom(supervised))
}

// callHandler calls the role's handler with only the last two wrappers of composeCalls.
func (b *Batch) callHandler(ctx context.Context) error { return b.inlet.directCall(ctx, b) }

func withPanicRecovery(cfg *InletConfig, next callFunc) callFunc {
	return func(ctx context.Context, b *Batch) (err error) {
		defer func() {
			if p := recover(); p != nil {
				cfg.Log.Error("handler panicked", "role", cfg.Role, "panic", p, "stack", string(debug.Stack()))
				err = fmt.Errorf("the handler panicked: %v", p)
			}
		}()
		return next(ctx, b)
	}
}

// callState is what the admission rules and the output journal have recorded about one call.
type callState struct {
	halted          bool                  // the role has halted, so the records go back to their senders
	probe           bool                  // the call tests whether an open breaker can close
	probesLine      bool                  // the probe is a single line of the record
	skipped         bool                  // an open breaker has passed over the record, which goes back to its sender
	journal         responsecache.Journal // nil if the batch does not use the journal
	entries         []journalEntry        // one for each record, if journal is set
	earlyLookups    []*earlyLookup        // those of the frames in which the records arrived
	busyAtStart     int                   // records in handlers when the call started, including its own
	finishedRecords int32                 // what the call has added to workStealer.finishedRecords
	replayed        int                   // records that need no call
	replayedLines   int
	// lookupTime is the time spent on the journal. It is not counted as a cost of the role, because a slow journal
	// would otherwise keep a cheap role classified as slow.
	lookupTime time.Duration
}

// linesSentToHandler returns how many lines of the batch went to the handler, as opposed to being replayed from the
// journal. If the call was fast, it saves the effort of counting lines, and counts records instead.
func (b *Batch) linesSentToHandler(took time.Duration) (lines int) {
	if !b.inlet.callCost.Enabled || took < responsecache.SlowLineThreshold {
		return b.Len() - b.call.replayed
	}
	for i := range b.Records {
		lines += int(b.Records[i].lineCount())
	}
	return lines - b.call.replayedLines
}

// recordCallCost records that the handler processed that many lines of b in the given time. The caller must hold in.mu.
func (in *Inlet) recordCallCost(b *Batch, lines int, took time.Duration) {
	c := &in.callCost
	if !c.Enabled || lines == 0 {
		return
	}
	// Ignore a long call if it may have waited for downstream credit, which says nothing about the handler's own cost.
	if took >= responsecache.SlowLineThreshold && b.sentDuringCall() && c.MayHaveBlockedSince(b.startedAt) {
		return
	}
	if b.call.journal != nil {
		c.RecordLookup(lines, b.call.lookupTime)
	}
	c.RecordCall(b.Len(), lines, took, in.pool.BusyRecords)
}

// sentDuringCall reports whether outputs were sent before the handler returned. A record's last output never is, and
// upstream of a merge or an ordered role none is (b.defersOutputs).
func (b *Batch) sentDuringCall() bool {
	// ordinal is the index of a record's latest regular output, from 0, and stderrCount is the number of its stderr lines.
	return !b.defersOutputs && slices.ContainsFunc(b.emitters[:b.Len()], func(e *recordEmitter) bool { return e.ordinal+e.stderrCount > 0 })
}
