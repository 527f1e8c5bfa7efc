package stream

import (
	"context"
	"errors"
	"fmt"
	"time"

	"weir/internal/base/jsonl"
	"weir/internal/failure/breaker"
	"weir/internal/failure/exitcode"
	"weir/internal/failure/health"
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

// As the exit code of a nack with CodeRetry, exitHeld and exitHeldTried say that a breaker has chosen the delay. The shared
// backoff does not apply then: it would keep the records away long after the outage. exitHeldTried adds that nothing of
// the record is left to try. Older senders ignore a code that they do not know.
const (
	exitHeld      = exitcode.Unreachable
	exitHeldTried = exitHeld + 1
)

// errSkipped is the nack reason for a record that an open breaker has skipped.
var errSkipped = decidedError(errors.New("the role's calls are failing"), breaker.Decision{Action: breaker.Hold, Delay: breaker.WaitDelay})

// decidedError returns the error that carries a decision to Hold or Stop through a handler, which takes it for a Retry.
func decidedError(cause error, d breaker.Decision) error {
	return breaker.MarkDecided(Retry(d.Delay, errors.New(cause.Error())), d)
}

// outageState is what an inlet needs besides its breaker, to wait and to say why. Protected by Inlet.mu.
type outageState struct {
	lastErr   error       // of the latest failure
	loggedAt  time.Time   // when the log last said that the role waits
	awaitsLog bool        // the log has yet to say that the role continues
	timer     *time.Timer // wakes the dispatcher when a probe is due or a pause ends
	isPolling bool        // pollInputEnd is scheduled
}

func breakerID(id ID) breaker.ID {
	return breaker.ID{Source: id.Source, Gen: id.Gen, Seq: id.Seq, Path: id.Path}
}

// bypassesBreaker reports whether records must leave the queue regardless of the breaker, because other nodes should get
// them. The senders of an unhealthy node space out its probes themselves. The caller must hold in.mu.
func (in *Inlet) bypassesBreaker() bool {
	return in.halt.isActive() || in.healthStatus() >= health.Suspect && in.intake == plainIntake{}
}

// takesOnlyProbes reports whether records are waiting for an open breaker. The caller must hold in.mu.
func (in *Inlet) takesOnlyProbes() bool {
	return in.breaker != nil && in.breaker.IsOpen() && !in.bypassesBreaker()
}

// awaitsBreaker reports whether the inlet must wait for a probe, or for the end of a pause. The caller must hold in.mu.
func (in *Inlet) awaitsBreaker() bool {
	if in.breaker == nil || !in.breaker.IsOpen() && in.breaker.PausedUntil().IsZero() || in.bypassesBreaker() {
		return false
	}
	at, ok := in.nextCallTime()
	return !ok || time.Now().Before(at)
}

// nextCallTime returns the earliest time at which the breaker allows a call. ok is false if a probe must finish first.
func (in *Inlet) nextCallTime() (at time.Time, ok bool) {
	pausedUntil := in.breaker.PausedUntil()
	if !in.breaker.IsOpen() {
		return pausedUntil, true
	}
	if at, ok = in.breaker.NextProbe(); at.Before(pausedUntil) {
		at = pausedUntil
	}
	return at, ok
}

// wakeForNextCall makes the dispatcher look at the queue as soon as the breaker allows a call. The caller must hold in.mu.
func (in *Inlet) wakeForNextCall() {
	at, _ := in.nextCallTime()
	switch delay := time.Until(at); {
	case delay <= 0:
		in.dispatchCond.Signal()
	case in.outage.timer == nil:
		in.outage.timer = in.afterFuncLocked(delay, in.dispatchCond.Signal)
	default:
		in.outage.timer.Reset(delay)
	}
}

// offerAsProbe lets the breaker mark a batch of one record as the probe, or as skipped. The caller must hold in.mu.
func (in *Inlet) offerAsProbe(b *Batch, now time.Time) {
	r := &b.Records[0]
	choice := in.breaker.Offer(breaker.Candidate{
		ID: breakerID(r.ID), Lines: int(r.lineCount()), IsRetry: r.Attempt > 1, IsKeyed: r.KeySlot != 0,
	}, now)
	b.call.skipped, b.call.probe, b.call.probesLine = choice == breaker.Skip, choice != breaker.Skip, choice == breaker.ProbeLine
}

// endProbe allows the next probe, if b was one. The caller must hold in.mu.
func (in *Inlet) endProbe(b *Batch) {
	if b.call.probe {
		in.breaker.EndProbe(time.Now())
		in.wakeForNextCall()
	}
}

// reportHandled tells the breaker which records of a batch were handled. It acquires in.mu.
func (in *Inlet) reportHandled(b *Batch) {
	if in.breaker == nil {
		return
	}
	var called *Record
	in.mu.Lock()
	for i := range b.Records {
		// A blank line may need no call, and a block with dead letters has reported its own successes.
		r := &b.Records[i]
		if b.emitters[i].nackErr == nil && in.breaker.Finish(breakerID(r.ID)) && (r.Parts != nil || !jsonl.IsBlank(r.Body)) {
			called = r
		}
	}
	if called == nil || in.cfg.Breaker.Caches || b.call.replayed == b.Len() { // Outputs from a cache or the journal had no call.
		in.mu.Unlock()
		return
	}
	in.reportSuccessAndUnlock(called)
}

// reportSuccessAndUnlock tells the breaker of a successful call for r, and releases in.mu.
func (in *Inlet) reportSuccessAndUnlock(r *Record) {
	wasOpen, shouldLog := in.breaker.IsOpen(), in.outage.awaitsLog
	in.outage.awaitsLog = false
	if in.breaker.Succeed(breakerID(r.ID)); wasOpen {
		in.wakeForNextCall()
	}
	in.mu.Unlock()
	if shouldLog {
		in.cfg.Log.Info("role continues", "role", in.cfg.Role)
	}
}

// reportDeadLetter tells the breaker that a record is finished. It acquires in.mu.
func (in *Inlet) reportDeadLetter(r *Record) {
	if in.breaker != nil {
		in.mu.Lock()
		defer in.mu.Unlock()
		in.breaker.Drop(breakerID(r.ID))
	}
}

// decideFailure returns the breaker's decision about record i of b, which has failed with err. It acquires in.mu.
func (in *Inlet) decideFailure(ctx context.Context, b *Batch, i int, err error) breaker.Decision {
	if d, isDecided := breaker.DecisionOf(err); isDecided || in.breaker == nil || ctx.Err() != nil || errors.Is(err, errHalted) {
		return d
	}
	r := &b.Records[i]
	// The response was unusable, but the program's state already includes the record, so a retry would count it twice.
	if in.cfg.Breaker.KeepsState && r.KeySlot != 0 && IsPoison(err) {
		return breaker.Decision{}
	}
	f := in.newFailure(r, err)
	f.CanSplit, f.StartedAt = f.CanSplit || b.Len() > 1, b.startedAt
	return in.reportFailure(f, b.Len())
}

// newFailure describes a failed call for r. A handler that can split a block has done so by the end of the last attempt.
func (in *Inlet) newFailure(r *Record, err error) breaker.Failure {
	class, _ := breaker.Classify(err)
	isBlock, isLast := r.lineCount() > 1, r.Attempt >= in.cfg.Attempts
	return breaker.Failure{
		ID: breakerID(r.ID), Err: err, StartedAt: time.Now(), IsLastAttempt: isLast, IsReplay: r.From == "",
		IsBlock: isBlock, CanSplit: isBlock && !in.isSinkProgram() && (!isLast || class == breaker.Unavailable),
		Describe: func() string { return describeRecord(r) },
	}
}

// isSinkProgram reports whether a role with a breaker is a sink that runs a program. That makes one call at a time, and
// splits no block.
func (in *Inlet) isSinkProgram() bool { return in.cfg.Serial && !in.cfg.Breaker.IsEndpoint }

// reportFailure passes the failure of a call with that many records to the breaker, and returns its decision. It acquires
// in.mu.
func (in *Inlet) reportFailure(f breaker.Failure, records int) breaker.Decision {
	now := time.Now()
	in.mu.Lock()
	if !in.isSinkProgram() {
		f.InFlight = in.pool.busyRecords - records
	}
	d := in.breaker.Fail(f, now)
	if d.Action == breaker.Hold || in.breaker.PausedUntil().After(now) {
		in.outage.lastErr = f.Err
	}
	shouldLog := d.Action == breaker.Hold && in.breaker.IsProbe(f.ID) && now.Sub(in.outage.loggedAt) >= repeatedLogInterval
	if shouldLog {
		in.outage.loggedAt, in.outage.awaitsLog = now, true
	}
	if !in.outage.isPolling {
		in.pollInputEnd()
	}
	in.wakeForNextCall()
	in.mu.Unlock()
	if shouldLog {
		in.cfg.Log.Warn("role is waiting, because all its calls are failing", "role", in.cfg.Role, "err", f.Err)
	}
	if d.Action == breaker.Stop && in.healthStatus() >= health.Suspect { // Other nodes are making progress.
		d = breaker.Decision{Action: breaker.Hold, Delay: breaker.WaitDelay}
	}
	retryAfter, _ := RetryAfter(f.Err)
	d.Delay = max(d.Delay, retryAfter)
	return d
}

// heldExitCode returns the exit code for the nack of a record that waits. It acquires in.mu.
func (in *Inlet) heldExitCode(r *Record) uint64 {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.breaker != nil && in.breaker.IsTried(breakerID(r.ID), int(r.lineCount())) {
		return exitHeldTried
	}
	return exitHeld
}

// outageReason returns why the breaker keeps records waiting, or "". The caller must hold in.mu.
func (in *Inlet) outageReason() string {
	switch err := in.outage.lastErr; {
	case err == nil:
	case time.Now().Before(in.breaker.PausedUntil()):
		return fmt.Sprintf("the endpoint has requested a pause, which ends in %v: %v", time.Until(in.breaker.PausedUntil()).Round(time.Second), err)
	case in.takesOnlyProbes():
		reason := fmt.Sprintf("records are waiting, because all calls are failing: %v", err)
		if class, _ := breaker.Classify(err); class == breaker.Failed {
			reason += "; " + in.cfg.Breaker.Advice(class)
		}
		return reason
	}
	return ""
}
