package stream

import (
	"context"
	"errors"
	"fmt"
	"time"

	"weir/internal/base/jsonl"
	"weir/internal/base/plainlog"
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
// the record is left to try.
const (
	exitHeld      = exitcode.Unreachable
	exitHeldTried = exitHeld + 1
	// exitLoading marks a record that a handler has returned with takeover.ErrLoading.
	exitLoading = exitHeld + 2
)

// errSkipped is the nack reason for a record that an open breaker has skipped.
var errSkipped = decidedError(errors.New("the role's calls are failing"), breaker.Decision{Action: breaker.Hold, Delay: breaker.WaitDelay})

// decidedError returns the error that carries a decision to Hold or Stop through a handler, which takes it for a Retry.
func decidedError(cause error, d breaker.Decision) error {
	return breaker.MarkDecided(Retry(d.Delay, errors.New(cause.Error())), d)
}

// breakerRule is the admissionRule that applies a role's breaker. Protected by Inlet.mu.
type breakerRule struct {
	cfg     *InletConfig
	lock    *dispatchLock
	health  *healthTracker
	input   breakerInput
	circuit *breaker.Breaker // nil if the role has no breaker; the pointer is constant

	lastErr   error     // of the latest failure
	loggedAt  time.Time // when the log last said that the role waits
	awaitsLog bool      // the log has yet to say that the role continues
	timer     wakeTimer // fires when a probe is due or a pause ends
	isPolling bool      // pollInputEnd is scheduled
	isStopped bool      // the role has stopped, so polling ends
}

// breakerInput has the two questions that a breakerRule asks about the role's input, with Inlet.mu held.
type breakerInput struct {
	state      func() intakeState
	isAllTried func() bool // the role has no untried record, and will get none
}

func breakerID(id ID) breaker.ID {
	return breaker.ID{Source: id.Source, Gen: id.Gen, Seq: id.Seq, Path: id.Path}
}

// isBypassed reports whether records must leave the queue regardless of the breaker, because other nodes should get
// them. The senders of an unhealthy node space out its probes themselves.
func (br *breakerRule) isBypassed(s intakeState) bool {
	return s.isHalted || br.health.status() >= health.Suspect && s.canReturn
}

// takesOnlyProbes reports whether records are waiting for an open breaker.
func (br *breakerRule) takesOnlyProbes(s intakeState) bool {
	return br.circuit != nil && br.circuit.IsOpen() && !br.isBypassed(s)
}

// allowance is 0 until a probe is due or a pause has ended, and then 1 for a probe.
func (br *breakerRule) allowance(s intakeState) int {
	isInactive := br.circuit == nil || !br.circuit.IsOpen() && br.circuit.PausedUntil().IsZero()
	if isInactive || br.isBypassed(s) {
		return unlimitedRecords
	}
	switch at, ok := br.nextCallTime(); {
	case !ok || time.Now().Before(at):
		return 0
	case br.circuit.IsOpen():
		return 1
	}
	return unlimitedRecords
}

// nextCallTime returns the earliest time at which the breaker allows a call. ok is false if a probe must finish first.
func (br *breakerRule) nextCallTime() (at time.Time, ok bool) {
	pausedUntil := br.circuit.PausedUntil()
	if !br.circuit.IsOpen() {
		return pausedUntil, true
	}
	if at, ok = br.circuit.NextProbe(); at.Before(pausedUntil) {
		at = pausedUntil
	}
	return at, ok
}

// wakeForNextCall makes the dispatcher look at the queue as soon as the breaker allows a call.
func (br *breakerRule) wakeForNextCall() {
	if at, _ := br.nextCallTime(); time.Until(at) > 0 {
		br.timer.wakeAt(br.lock, at)
	} else {
		br.lock.wake()
	}
}

// onCallStart lets an open breaker mark a batch of one record as the probe, or as skipped.
func (br *breakerRule) onCallStart(b *Batch, s intakeState, now time.Time) {
	if !br.takesOnlyProbes(s) {
		return
	}
	r := &b.Records[0]
	choice := br.circuit.Offer(breaker.Candidate{
		ID: breakerID(r.ID), Lines: int(r.lineCount()), IsRetry: r.Attempt > 1, IsKeyed: r.KeySlot != 0,
	}, now)
	b.call.skipped, b.call.probe, b.call.probesLine = choice == breaker.Skip, choice != breaker.Skip, choice == breaker.ProbeLine
}

// endProbe allows the next probe, if b was one.
func (br *breakerRule) endProbe(b *Batch) {
	if b.call.probe {
		br.circuit.EndProbe(time.Now())
		br.wakeForNextCall()
	}
}

// reportHandled tells the breaker which records of a batch were handled. It acquires Inlet.mu.
func (br *breakerRule) reportHandled(b *Batch) {
	if br.circuit == nil {
		return
	}
	var called *Record
	br.lock.mu.Lock()
	for i := range b.Records {
		// A blank line may need no call, and a block with dead letters has reported its own successes.
		r := &b.Records[i]
		if b.emitters[i].nackErr == nil && br.circuit.Finish(breakerID(r.ID)) && (r.Parts != nil || !jsonl.IsBlank(r.Body)) {
			called = r
		}
	}
	if called == nil || br.cfg.Breaker.Caches || b.call.replayed == b.Len() { // Outputs from a cache or the journal had no call.
		br.lock.mu.Unlock()
		return
	}
	br.reportSuccessAndUnlock(called)
}

// reportSuccessAndUnlock tells the breaker of a successful call for r, and releases Inlet.mu.
func (br *breakerRule) reportSuccessAndUnlock(r *Record) {
	wasOpen, shouldLog := br.circuit.IsOpen(), br.awaitsLog
	br.awaitsLog = false
	if br.circuit.Succeed(breakerID(r.ID)); wasOpen {
		br.wakeForNextCall()
	}
	br.lock.mu.Unlock()
	if shouldLog {
		br.cfg.Log.Info("role continues", "role", br.cfg.Role)
	}
}

// reportDeadLetter tells the breaker that a record is finished. It acquires Inlet.mu.
func (br *breakerRule) reportDeadLetter(r *Record) {
	if br.circuit != nil {
		br.lock.mu.Lock()
		defer br.lock.mu.Unlock()
		br.circuit.Drop(breakerID(r.ID))
	}
}

// reportFailedRecord reports that record i of b has failed with err, and returns the breaker's decision. It acquires
// Inlet.mu.
func (br *breakerRule) reportFailedRecord(ctx context.Context, b *Batch, i int, err error) breaker.Decision {
	if b.call.skipped {
		if reason := br.pendingStop(); reason != nil {
			return breaker.Decision{Action: breaker.Stop, Reason: reason}
		}
	}
	if d, isDecided := breaker.DecisionOf(err); isDecided || br.circuit == nil || ctx.Err() != nil || isUnstarted(err) {
		return d
	}
	r := &b.Records[i]
	// The response was unusable, but the program's state already includes the record, so a retry would count it twice.
	if br.cfg.Breaker.KeepsState && r.KeySlot != 0 && IsPoison(err) {
		return breaker.Decision{}
	}
	f := br.newFailure(r, err)
	f.CanSplit, f.StartedAt = f.CanSplit || b.Len() > 1, b.startedAt
	return br.reportFailure(f, b.Len())
}

// pendingStop returns why the run must stop at a skipped record, or nil. It acquires Inlet.mu.
func (br *breakerRule) pendingStop() error {
	br.lock.mu.Lock()
	defer br.lock.mu.Unlock()
	if br.health.status() >= health.Suspect { // Other nodes are making progress.
		br.circuit.CancelStop()
	}
	return br.circuit.PendingStop()
}

// newFailure describes a failed call for r. A handler that can split a block has done so by the end of the last attempt.
func (br *breakerRule) newFailure(r *Record, err error) breaker.Failure {
	class, _ := breaker.Classify(err)
	isBlock, isLast := r.lineCount() > 1, r.Attempt >= br.cfg.Attempts
	return breaker.Failure{
		ID: breakerID(r.ID), Err: err, StartedAt: time.Now(), IsLastAttempt: isLast, IsReplay: r.From == "",
		CanSplit: isBlock && !br.isSinkProgram() && (!isLast || class == breaker.Unavailable),
		Describe: func() string { return describeRecord(r) },
	}
}

// isSinkProgram reports whether a role with a breaker is a sink that runs a program. That makes one call at a time, and
// splits no block.
func (br *breakerRule) isSinkProgram() bool { return br.cfg.Serial && !br.cfg.Breaker.IsEndpoint }

// reportFailure passes the failure of a call with that many records to the breaker, and returns its decision. It acquires
// Inlet.mu.
func (br *breakerRule) reportFailure(f breaker.Failure, records int) breaker.Decision {
	now := time.Now()
	br.lock.mu.Lock()
	if !br.isSinkProgram() {
		f.InFlight = br.input.state().busyRecords - records
	}
	d := br.circuit.Fail(f, now)
	isWaiting := d.Action == breaker.Hold || br.circuit.IsOpen() && errors.Is(f.Err, breaker.ErrUncertain)
	if isWaiting || br.circuit.PausedUntil().After(now) {
		br.lastErr = f.Err
	}
	isFirstOutage := isWaiting && br.loggedAt.IsZero()
	shouldLog := isFirstOutage || isWaiting && br.circuit.IsProbe(f.ID) && now.Sub(br.loggedAt) >= repeatedLogInterval
	if shouldLog {
		br.loggedAt, br.awaitsLog = now, true
	}
	timeout := br.circuit.Timeout()
	if !br.isPolling {
		br.pollInputEnd()
	}
	br.wakeForNextCall()
	br.lock.mu.Unlock()
	const message = "role is waiting, because all its calls are failing"
	if isFirstOutage {
		br.cfg.Log.Warn(message, "role", br.cfg.Role, "err", f.Err, plainlog.Key, fmt.Sprintf("%v\n%s", f.Err, describeWait(timeout)))
	} else if shouldLog {
		br.cfg.Log.Warn(message, "role", br.cfg.Role, "err", f.Err)
	}
	if d.Action == breaker.Stop && br.health.status() >= health.Suspect { // Other nodes are making progress.
		d = breaker.Decision{Action: breaker.Hold, Delay: breaker.WaitDelay}
	}
	retryAfter, _ := RetryAfter(f.Err)
	d.Delay = max(d.Delay, retryAfter)
	return d
}

// describeWait tells the user what follows an outage that stops the run after timeout, or never if that is 0.
func describeWait(timeout time.Duration) string {
	if timeout == 0 {
		return "weir keeps trying until a call succeeds. Ctrl-C loses nothing."
	}
	return fmt.Sprintf("weir keeps trying for up to %v, and then exits 75. Ctrl-C loses nothing.", timeout)
}

// isTried reports whether nothing of a record is left to try. It acquires Inlet.mu.
func (br *breakerRule) isTried(r *Record) bool {
	br.lock.mu.Lock()
	defer br.lock.mu.Unlock()
	return br.circuit != nil && br.circuit.IsTried(breakerID(r.ID), int(r.lineCount()))
}

// outageReason returns why the breaker keeps records waiting, or "".
func (br *breakerRule) outageReason() string {
	switch err := br.lastErr; {
	case err == nil:
	case time.Now().Before(br.circuit.PausedUntil()):
		return fmt.Sprintf("the endpoint has requested a pause, which ends in %v: %v", time.Until(br.circuit.PausedUntil()).Round(time.Second), err)
	case br.takesOnlyProbes(br.input.state()):
		reason := fmt.Sprintf("records are waiting, because all calls are failing: %v", err)
		if class, _ := breaker.Classify(err); class == breaker.Failed {
			reason += "; " + br.cfg.Breaker.Advice(class)
		}
		return reason
	}
	return ""
}
