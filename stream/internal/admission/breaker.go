package admission

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"weir/internal/base/jsonl"
	"weir/internal/base/plainlog"
	"weir/internal/failure/breaker"
	"weir/stream"
	"weir/stream/internal/errclass"
	"weir/stream/internal/recordconv"
)

// A role that calls a program or an endpoint has a circuit breaker, so that an outage does not turn its records into dead
// letters. Package breaker makes the decisions, and the rule in this file applies them:
//
//  1. The inlet reports each success and failure. The breaker may retry a failed record without using an attempt.
//  2. While the breaker is open, the inlet takes one record at a time, whenever a probe is due. The other records stay in
//     its queue and with their senders, as if the handlers were busy.
//  3. Records that a probe skips go back to their sender. That frees the credit for later records, and lets other nodes
//     take these.
//
// Node health sees each failure as the handler has reported it, so a node that fails while its peers succeed is still ejected.

// outageLogInterval is the minimum time between two log messages about the same outage.
const outageLogInterval = time.Minute

// ErrSkipped is the nack reason for a record that an open breaker has skipped.
var ErrSkipped = decidedError(errors.New("the role's calls are failing"), breaker.Decision{Action: breaker.Hold, Delay: breaker.WaitDelay})

// decidedError returns the error that carries a decision to Hold or Stop through a handler, which takes it for a Retry.
func decidedError(cause error, d breaker.Decision) error {
	return breaker.MarkDecided(stream.Retry(d.Delay, errors.New(cause.Error())), d)
}

// BreakerConfig configures a Breaker. Its functions run with Inlet.mu held, except IsUnhealthy, which must need no lock.
type BreakerConfig struct {
	Breaker     *breaker.Config // nil if the role has no breaker; the rule then allows everything
	Role        string
	Attempts    int
	IsSink      bool
	Log         *slog.Logger
	State       func() State
	IsAllTried  func() bool // the role has no untried record, and will get none
	IsUnhealthy func() bool // the senders find this node suspect, or have ejected it
}

// Breaker is the Rule that applies a role's breaker. Protected by Inlet.mu.
type Breaker struct {
	cfg     BreakerConfig
	mu      *Mutex
	circuit *breaker.Breaker // nil if the role has no breaker; the pointer is constant

	lastErr   error     // of the latest failure
	loggedAt  time.Time // when the log last said that the role waits
	awaitsLog bool      // the log has yet to say that the role continues
	timer     wakeTimer // fires when a probe is due or a pause ends
	isPolling bool      // pollInputEnd is scheduled
	isStopped bool      // the role has stopped, so polling ends
}

// NewBreaker returns a rule whose breaker is closed.
func NewBreaker(mu *Mutex, cfg BreakerConfig) *Breaker {
	br := &Breaker{cfg: cfg, mu: mu}
	if cfg.Breaker != nil {
		br.circuit = breaker.New(*cfg.Breaker, cfg.Attempts)
	}
	return br
}

// Stop ends the polling when the role has stopped.
func (br *Breaker) Stop() { br.isStopped = true }

func breakerID(id stream.ID) breaker.ID {
	return breaker.ID{Source: id.Source, Gen: id.Gen, Seq: id.Seq, Path: id.Path}
}

// isBypassed reports whether records must leave the queue regardless of the breaker, because other nodes should get
// them. The senders of an unhealthy node space out its probes themselves.
func (br *Breaker) isBypassed(s State) bool {
	return s.IsHalted || br.cfg.IsUnhealthy() && s.CanReturn
}

// takesOnlyProbes reports whether records are waiting for an open breaker.
func (br *Breaker) takesOnlyProbes(s State) bool {
	return br.circuit != nil && br.circuit.IsOpen() && !br.isBypassed(s)
}

// Allowance is 0 until a probe is due or a pause has ended, and then 1 for a probe.
func (br *Breaker) Allowance(s State) int {
	isInactive := br.circuit == nil || !br.circuit.IsOpen() && br.circuit.PausedUntil().IsZero()
	if isInactive || br.isBypassed(s) {
		return Unlimited
	}
	switch at, ok := br.nextCallTime(); {
	case !ok || time.Now().Before(at):
		return 0
	case br.circuit.IsOpen():
		return 1
	}
	return Unlimited
}

// nextCallTime returns the earliest time at which the breaker allows a call. ok is false if a probe must finish first.
func (br *Breaker) nextCallTime() (at time.Time, ok bool) {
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
func (br *Breaker) wakeForNextCall() {
	if at, _ := br.nextCallTime(); time.Until(at) > 0 {
		br.timer.wakeAt(br.mu, at)
	} else {
		br.mu.WakeDispatcher()
	}
}

// OnCallStart lets an open breaker mark a batch of one record as the probe, or as skipped.
func (br *Breaker) OnCallStart(c *Call, s State, now time.Time) {
	if !br.takesOnlyProbes(s) {
		return
	}
	r := &c.Records[0]
	choice := br.circuit.Offer(breaker.Candidate{
		ID: breakerID(r.ID), Lines: int(r.LineCount()), IsRetry: r.Attempt > 1, IsKeyed: r.KeySlot != 0,
	}, now)
	c.IsSkipped, c.IsProbe, c.ProbesLine = choice == breaker.Skip, choice != breaker.Skip, choice == breaker.ProbeLine
}

// EndProbe allows the next probe, if c was one.
func (br *Breaker) EndProbe(c *Call) {
	if c.IsProbe {
		br.circuit.EndProbe(time.Now())
		br.wakeForNextCall()
	}
}

// ReportHandled tells the breaker which records of a call were handled: those for whose index errOf returns nil. isReplayed
// means that all outputs came from the output journal. ReportHandled acquires Inlet.mu.
func (br *Breaker) ReportHandled(records []stream.Record, errOf func(i int) error, isReplayed bool) {
	if br.circuit == nil {
		return
	}
	var called *stream.Record
	br.mu.Lock()
	for i := range records {
		// A blank line may need no call, and a block with dead letters has reported its own successes.
		r := &records[i]
		if errOf(i) == nil && br.circuit.Finish(breakerID(r.ID)) && (r.Parts != nil || !jsonl.IsBlank(r.Body)) {
			called = r
		}
	}
	if called == nil || br.cfg.Breaker.Caches || isReplayed { // Outputs from a cache or the journal had no call.
		br.mu.Unlock()
		return
	}
	br.reportSuccessAndUnlock(called)
}

// reportSuccessAndUnlock tells the breaker of a successful call for r, and releases Inlet.mu.
func (br *Breaker) reportSuccessAndUnlock(r *stream.Record) {
	wasOpen, shouldLog := br.circuit.IsOpen(), br.awaitsLog
	br.awaitsLog = false
	if br.circuit.Succeed(breakerID(r.ID)); wasOpen {
		br.wakeForNextCall()
	}
	br.mu.Unlock()
	if shouldLog {
		br.cfg.Log.Info("role continues", "role", br.cfg.Role)
	}
}

// ReportDeadLetter tells the breaker that a record is finished. It acquires Inlet.mu.
func (br *Breaker) ReportDeadLetter(r *stream.Record) {
	if br.circuit != nil {
		br.mu.Lock()
		defer br.mu.Unlock()
		br.circuit.Drop(breakerID(r.ID))
	}
}

// ReportFailedRecord reports that record i of c has failed with err, and returns the breaker's decision. It acquires
// Inlet.mu.
func (br *Breaker) ReportFailedRecord(ctx context.Context, c *Call, startedAt time.Time, i int, err error) breaker.Decision {
	if c.IsSkipped {
		if reason := br.pendingStop(); reason != nil {
			return breaker.Decision{Action: breaker.Stop, Reason: reason}
		}
	}
	if d, isDecided := breaker.DecisionOf(err); isDecided || br.circuit == nil || ctx.Err() != nil || errclass.IsUnstarted(err) {
		return d
	}
	r := &c.Records[i]
	// The response was unusable, but the program's state already includes the record, so a retry would count it twice.
	if br.cfg.Breaker.KeepsState && r.KeySlot != 0 && stream.IsPoison(err) {
		return breaker.Decision{}
	}
	f := br.newFailure(r, err)
	f.CanSplit, f.StartedAt = f.CanSplit || len(c.Records) > 1, startedAt
	return br.reportFailure(f, len(c.Records))
}

// pendingStop returns why the run must stop at a skipped record, or nil. It acquires Inlet.mu.
func (br *Breaker) pendingStop() error {
	br.mu.Lock()
	defer br.mu.Unlock()
	if br.cfg.IsUnhealthy() { // Other nodes are making progress.
		br.circuit.CancelStop()
	}
	return br.circuit.PendingStop()
}

// newFailure describes a failed call for r. A handler that can split a block has done so by the end of the last attempt.
func (br *Breaker) newFailure(r *stream.Record, err error) breaker.Failure {
	class, _ := breaker.Classify(err)
	isBlock, isLast := r.LineCount() > 1, r.Attempt >= br.cfg.Attempts
	return breaker.Failure{
		ID: breakerID(r.ID), Err: err, StartedAt: time.Now(), IsLastAttempt: isLast, IsReplay: r.From == "",
		CanSplit: isBlock && !br.isSinkProgram() && (!isLast || class == breaker.Unavailable),
		Describe: func() string { return recordconv.Describe(r) },
	}
}

// isSinkProgram reports whether a role with a breaker is a sink that runs a program. That makes one call at a time, and
// splits no block.
func (br *Breaker) isSinkProgram() bool { return br.cfg.IsSink && !br.cfg.Breaker.IsEndpoint }

// reportFailure passes the failure of a call with that many records to the breaker, and returns its decision. It acquires
// Inlet.mu.
func (br *Breaker) reportFailure(f breaker.Failure, records int) breaker.Decision {
	now := time.Now()
	br.mu.Lock()
	if !br.isSinkProgram() {
		f.InFlight = br.cfg.State().BusyRecords - records
	}
	d := br.circuit.Fail(f, now)
	isWaiting := d.Action == breaker.Hold || br.circuit.IsOpen() && errors.Is(f.Err, breaker.ErrUncertain)
	if isWaiting || br.circuit.PausedUntil().After(now) {
		br.lastErr = f.Err
	}
	isFirstOutage := isWaiting && br.loggedAt.IsZero()
	shouldLog := isFirstOutage || isWaiting && br.circuit.IsProbe(f.ID) && now.Sub(br.loggedAt) >= outageLogInterval
	if shouldLog {
		br.loggedAt, br.awaitsLog = now, true
	}
	timeout := br.circuit.Timeout()
	if !br.isPolling {
		br.pollInputEnd()
	}
	br.wakeForNextCall()
	br.mu.Unlock()
	const message = "role is waiting, because all its calls are failing"
	if isFirstOutage {
		br.cfg.Log.Warn(message, "role", br.cfg.Role, "err", f.Err, plainlog.Key, fmt.Sprintf("%v\n%s", f.Err, describeWait(timeout)))
	} else if shouldLog {
		br.cfg.Log.Warn(message, "role", br.cfg.Role, "err", f.Err)
	}
	if d.Action == breaker.Stop && br.cfg.IsUnhealthy() { // Other nodes are making progress.
		d = breaker.Decision{Action: breaker.Hold, Delay: breaker.WaitDelay}
	}
	retryAfter, _ := stream.RetryAfter(f.Err)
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

// IsTried reports whether nothing of a record is left to try.
func (br *Breaker) IsTried(r *stream.Record) bool {
	return br.circuit != nil && br.circuit.IsTried(breakerID(r.ID), int(r.LineCount()))
}

// OutageReason returns why the breaker keeps records waiting, or "".
func (br *Breaker) OutageReason() string {
	switch err := br.lastErr; {
	case err == nil:
	case time.Now().Before(br.circuit.PausedUntil()):
		return fmt.Sprintf("the endpoint has requested a pause, which ends in %v: %v", time.Until(br.circuit.PausedUntil()).Round(time.Second), err)
	case br.takesOnlyProbes(br.cfg.State()):
		reason := fmt.Sprintf("records are waiting, because all calls are failing: %v", err)
		if class, _ := breaker.Classify(err); class == breaker.Failed {
			reason += "; " + br.cfg.Breaker.Advice(class)
		}
		return reason
	}
	return ""
}

// inputEndPollInterval is how often an open breaker asks whether the input has ended. The response takes one interval
// for each upstream role.
const inputEndPollInterval = 100 * time.Millisecond

// pollInputEnd updates the breaker, and repeats itself for as long as the breaker needs that.
func (br *Breaker) pollInputEnd() {
	br.isPolling = br.circuit.WatchesInput() && !br.isStopped
	if br.isPolling {
		br.circuit.SetAllTried(br.cfg.IsAllTried())
		br.wakeForNextCall()
		br.mu.AfterFuncLocked(inputEndPollInterval, br.pollInputEnd)
	}
}
