package stream

import (
	"context"
	"errors"
	"fmt"
	"time"

	"weir/internal/base/jsonl"
	"weir/internal/breaker"
	"weir/internal/exitcode"
	"weir/internal/health"
)

// A role that calls a program or an endpoint has a circuit breaker, so that an outage does not turn its records into dead
// letters. Package breaker makes the decisions, and this file applies them:
//
//  1. settleBatch reports each success and failure. The breaker may retry a failed record without using an attempt.
//  2. While the breaker is open, the inlet takes one record at a time, whenever a probe is due. The other records stay in
//     its queue and with their senders, as if the handlers were busy.
//  3. Records that a probe skips go back to their sender. That frees the credit for later records, and lets other nodes
//     take these.
//
// Node health sees each failure as the handler has reported it, so a node that fails while its peers succeed is still ejected.

// exitHeld, as the exit code of a nack with CodeRetry, says that a breaker has chosen the delay. The shared backoff does
// not apply then: it would keep the records away long after the outage. Older senders ignore the code.
const exitHeld = exitcode.Unreachable

// errSkipped is the nack reason for a record that an open breaker has skipped.
var errSkipped = breaker.Mark(Retry(breaker.SkipDelay, errors.New("the role's calls are failing")), breaker.Held)

// inletBreaker connects a breaker to its inlet. Protected by Inlet.mu.
type inletBreaker struct {
	*breaker.Breaker
	inlet     *Inlet
	cfg       breaker.Config
	stateFile *breaker.StateFile

	lastErr   error                        // of the latest failure
	loggedAt  time.Time                    // when the log last said that the role waits
	awaitsLog bool                         // the log has yet to say that the role continues
	timer     *time.Timer                  // wakes the dispatcher when a probe is due or a pause ends
	checking  bool                         // a check is in flight
	lastGood  Record                       // the latest call that succeeded, which a check repeats; empty if there is none
	awaiting  int                          // how many records wait for evidence, and are thus busy without a call
	blocks    map[breaker.ID]blockFailures // for the unfinished blocks that have been split
	// exitedKeySlot is the key slot of the latest failure, if that has ended a process which kept state. It is 0 otherwise.
	exitedKeySlot int
}

// newInletBreaker returns nil if the role has no breaker.
func newInletBreaker(in *Inlet) *inletBreaker {
	if in.cfg.Breaker == nil {
		return nil
	}
	cfg := *in.cfg.Breaker
	// A job that has finished must not run again, and a sink (Serial) must not store a record twice.
	cfg.NoChecks = cfg.NoChecks || cfg.ServesJobs || in.cfg.Serial || in.cfg.Attempts == 1
	ib := &inletBreaker{Breaker: breaker.New(cfg), inlet: in, cfg: cfg}
	ib.stateFile = breaker.OpenStateFile(ib.Breaker, &in.mu, in.cfg.Log)
	return ib
}

// recordBlame reports whether a blamed record has become a dead letter, or is left for the next run. It acquires Inlet.mu.
// ib may be nil.
func (ib *inletBreaker) recordBlame(r *Record, err error, isDeadLetter bool) {
	if ib == nil {
		return
	}
	class, _ := breaker.Classify(err)
	ib.inlet.mu.Lock()
	defer ib.inlet.mu.Unlock()
	if isDeadLetter {
		ib.DropSuspect(breakerID(r.ID))
	} else {
		ib.CarrySuspect(breaker.Suspect{ID: breakerID(r.ID), Class: class})
	}
}

func breakerID(id ID) breaker.ID {
	return breaker.ID{Source: id.Source, Gen: id.Gen, Seq: id.Seq, Path: id.Path}
}

// isBypassed reports whether records must leave the queue regardless of the breaker, because other nodes should get them.
// The senders of an unhealthy node space out its probes themselves.
func (ib *inletBreaker) isBypassed() bool {
	in := ib.inlet
	return in.halt.isActive() || in.healthStatus() >= health.Suspect && in.intake == plainIntake{}
}

// screensRecords reports whether the next record must be offered to the breaker. ib may be nil.
func (ib *inletBreaker) screensRecords(now time.Time) bool {
	return ib != nil && (ib.IsOpen() || ib.NeedsWitness(now)) && !ib.isBypassed()
}

// takesOnlyProbes reports whether records are waiting for an open breaker.
func (ib *inletBreaker) takesOnlyProbes() bool { return ib.IsOpen() && !ib.isBypassed() }

// blocksIntake reports whether the inlet must wait for a probe, or for the end of a pause. ib may be nil.
func (ib *inletBreaker) blocksIntake() bool {
	if ib == nil || !ib.IsOpen() && ib.PausedUntil().IsZero() || ib.isBypassed() {
		return false
	}
	at, ok := ib.nextCall()
	return !ok || time.Now().Before(at)
}

// nextCall returns the earliest time for the next call. ok is false if another call must finish first.
func (ib *inletBreaker) nextCall() (at time.Time, ok bool) {
	if !ib.IsOpen() {
		return ib.PausedUntil(), true
	}
	if at, ok = ib.NextProbe(); at.Before(ib.PausedUntil()) {
		at = ib.PausedUntil()
	}
	return at, ok && !ib.checking
}

// wakeDispatcher makes the dispatcher look at the queue as soon as the breaker allows a call.
func (ib *inletBreaker) wakeDispatcher() {
	in := ib.inlet
	at, _ := ib.nextCall()
	switch delay := time.Until(at); {
	case delay <= 0:
		in.dispatchCond.Signal()
	case ib.timer == nil:
		ib.timer = in.afterFuncLocked(delay, in.dispatchCond.Signal)
	default:
		ib.timer.Reset(delay)
	}
}

// screenRecord lets the breaker mark a batch of one record as the probe, or as skipped.
func (ib *inletBreaker) screenRecord(b *Batch, now time.Time) {
	in, r := ib.inlet, &b.Records[0]
	_, hasMore := in.queuedSince()
	if in.assembly == nil && len(b.received) > 0 {
		hasMore = hasMore || b.received[len(b.received)-1].decoder.Spent // The sender is waiting for credit.
	}
	if !ib.IsOpen() {
		b.call.skipped = ib.Postpones(breakerID(r.ID), hasMore, now)
		return
	}
	b.call.probe = ib.StartProbe(breakerID(r.ID), r.Attempt > 1, hasMore, now)
	b.call.skipped = !b.call.probe
}

// endProbe allows the next probe, if b was one. ib may be nil.
func (ib *inletBreaker) endProbe(b *Batch) {
	if ib != nil && b.call.probe {
		ib.EndProbe(time.Now())
		ib.wakeDispatcher()
	}
}

// recordSuccesses reports the records of a batch that were handled. It acquires Inlet.mu. ib may be nil.
func (ib *inletBreaker) recordSuccesses(b *Batch) {
	if ib == nil {
		return
	}
	ib.inlet.mu.Lock()
	var called *Record
	now := time.Now()
	for i := range b.Records {
		r := &b.Records[i]
		id := breakerID(r.ID)
		block := ib.blocks[id]
		if b.emitters[i].nackErr == nil {
			ib.Forget(id, now)
			delete(ib.blocks, id)
			// A blank line may need no call, and a block with dead letters may have had no success.
			if (r.Parts != nil || !jsonl.IsBlank(r.Body)) && block.lines == 0 {
				called = r
			}
		} else if block.lines > 0 {
			ib.blocks[id] = blockFailures{earlierLines: max(block.lines, block.earlierLines), abandonedAt: now, wasRestarted: block.wasRestarted}
		} else if block.hasPassed {
			block.hasPassed = false
			ib.blocks[id] = block
		}
	}
	if called == nil || ib.cfg.Caches || b.call.replayed > 0 { // Outputs from a cache or the journal show nothing.
		if called != nil && !ib.canCheck() { // A cached line has succeeded before, so a check can repeat it.
			ib.rememberGoodCall(called, called.Body)
		}
		ib.inlet.mu.Unlock()
		return
	}
	ib.succeedAndUnlock(called, called.Body, b.startedAt)
}

// succeedAndUnlock reports a successful call for some lines of r, and releases Inlet.mu.
func (ib *inletBreaker) succeedAndUnlock(r *Record, lines []byte, startedAt time.Time) {
	wasOpen := ib.IsOpen()
	ib.stateFile.SaveLater()
	ib.Succeed(startedAt, time.Now())
	ib.RecordSucceeded(breakerID(r.ID), time.Now())
	ib.rememberGoodCall(r, lines)
	shouldLog := ib.awaitsLog && !ib.IsOpen()
	if wasOpen && !ib.IsOpen() {
		ib.awaitsLog = false
		if !ib.canCheck() && !ib.cfg.ServesJobs {
			ib.ReserveWitness(time.Now())
		}
		ib.wakeDispatcher()
	}
	ib.inlet.mu.Unlock()
	if shouldLog {
		ib.inlet.cfg.Log.Info("role continues", "role", ib.inlet.cfg.Role)
	}
}

// isExempt reports whether a failure counts against its record without any evidence. That is so if the user allows only one
// attempt, or if the record has been a dead letter before. It is also so if the failure would stop a run in which nothing
// has worked yet: no record is lost then, and the user learns of a mistake sooner.
func (ib *inletBreaker) isExempt(r *Record, class breaker.Class) bool {
	in := ib.inlet
	// An earlier run has found the evidence. That does not tell which lines of a block are bad.
	if ib.IsCarriedSuspect(breaker.Suspect{ID: breakerID(r.ID), Class: class}) && r.lineCount() <= 1 {
		return true
	}
	// A program's response was unusable, but its state already includes the record, so a retry would count that twice.
	if class == breaker.Rejected && ib.keepsStateFor(r) && !ib.cfg.IsEndpoint {
		return true
	}
	isReplayed := r.From == ""
	if class == breaker.Denied {
		return isReplayed
	}
	return (class == breaker.Failed || class == breaker.Rejected) &&
		(in.cfg.Attempts == 1 || isReplayed || !in.deadLetters.hasDestination() && !ib.HasSucceeded())
}

// recordFailure reports that record i of b has failed, and returns the breaker's decision. It acquires Inlet.mu. ib may
// be nil.
func (ib *inletBreaker) recordFailure(ctx context.Context, b *Batch, i int, err error) (d breaker.Decision) {
	class, _ := breaker.Classify(err)
	if class == breaker.Held { // The record was skipped, or a sink has a breaker of its own.
		after, _ := RetryAfter(err)
		return breaker.Decision{Action: breaker.Hold, Delay: after}
	}
	// Any record of a batch may have made the others fail. Each is retried alone, and that result counts.
	if ib == nil || ctx.Err() != nil || errors.Is(err, errHalted) || class == breaker.Failed && b.Len() > 1 {
		return d
	}
	in, r, now := ib.inlet, &b.Records[i], time.Now()
	in.mu.Lock()
	if ib.isExempt(r, class) {
		in.mu.Unlock()
		return d
	}
	ib.observeExit(r, class, err)
	d = ib.Fail(breaker.Failure{
		ID: breakerID(r.ID), Err: err, StartedAt: b.startedAt, Attempt: r.Attempt, Attempts: in.cfg.Attempts,
		IsBlock: r.lineCount() > 1, IsGrouped: b.Len() > 1, IsProbe: b.call.probe, InFlight: in.pool.busyRecords - b.Len(),
		CanCheck: ib.canCheck(), IsManyLines: in.cfg.Serial && r.lineCount() > breaker.MaxIsolatedFailures, // A sink's program is not bisected.
	}, now)
	ib.stateFile.SaveLater()
	if class != breaker.Final {
		ib.lastErr = err
	}
	if b.call.probe && ib.WantsCheck(class, now) {
		ib.startCheck(ctx, r)
	}
	shouldLog := b.call.probe && class != breaker.Final && now.Sub(ib.loggedAt) >= repeatedLogInterval
	if shouldLog {
		ib.loggedAt, ib.awaitsLog = now, true
	}
	ib.wakeDispatcher()
	in.mu.Unlock()
	if shouldLog {
		in.cfg.Log.Warn("role is waiting, because all its calls are failing", "role", in.cfg.Role, "err", err)
	}
	if d.Action == breaker.Stop && in.healthStatus() >= health.Suspect { // Other nodes are making progress.
		return breaker.Decision{Action: breaker.Hold, Delay: breaker.SkipDelay}
	}
	return d
}

// waitReason returns why the breaker keeps records waiting, or "". ib may be nil.
func (ib *inletBreaker) waitReason() string {
	switch {
	case ib == nil || ib.lastErr == nil:
	case time.Now().Before(ib.PausedUntil()):
		return fmt.Sprintf("the endpoint has requested a pause, which ends in %v: %v", time.Until(ib.PausedUntil()).Round(time.Second), ib.lastErr)
	case ib.takesOnlyProbes():
		return fmt.Sprintf("records are waiting, because all calls are failing: %v%s", ib.lastErr, ib.Advice())
	}
	return ""
}
