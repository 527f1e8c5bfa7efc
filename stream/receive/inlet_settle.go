package receive

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	"weir/internal/failure/breaker"
	"weir/internal/record/takeover"
	"weir/stream"
	"weir/stream/internal/acktrack"
	"weir/stream/internal/errclass"
	"weir/stream/internal/handlercall"
	"weir/stream/internal/recordconv"
	"weir/stream/internal/retry"
	"weir/stream/wire"
)

// This file settles the records of a batch after the handler has returned. Each record is acked, is retried, becomes a
// dead letter, or stops the run.
//
// Each record of a batch has an emitter, which holds the handler's result for it, and a tracker. The tracker is a
// reference count with one reference for the handler and one for each unacked output. At zero, the record is acked.

// repeatedLogInterval is the minimum time between two log messages about the same ongoing problem.
const repeatedLogInterval = time.Minute

// errPoisonRecord is the dead letter reason for a record that crashes each node that handles it.
var errPoisonRecord = errors.New("every node that worked on it alone died")

// rejectionReason returns an error if the batch's only record must become a dead letter without going to the handler.
// Otherwise it returns nil.
func (b *handlerBatch) rejectionReason() error {
	switch {
	case b.Records[0].Attempt > b.inlet.cfg.Attempts: // a known dead letter, or a record that crashes nodes
		return cmp.Or(b.inlet.deadLetterReason(b.Records[0].ID), errPoisonRecord)
	case b.Emitter(0).Group != nil: // a merged record, which the merge may have rejected
		return b.Emitter(0).Group.RejectErr()
	case b.Records[0].Attempt > 1:
		return b.inlet.deadLetterReason(b.Records[0].ID)
	}
	return nil
}

// forbidRepeatedCalls keeps the promise of `idempotent: false`: once a record's call has been carried out, any failure
// makes it a dead letter. The new error drops the old one's class, so that neither the breaker nor node health retries it.
// A ConfigError still stops the run, and the next run finds the dead letter in the journal.
func (b *handlerBatch) forbidRepeatedCalls() {
	for i := range b.Records {
		if err := b.Err(i); err != nil && b.Records[i].Calls.IsUnrepeatable() {
			failure := stream.Poison(fmt.Errorf("%v (the call was made, and a replay would repeat it)", err))
			b.journaled.AddFailure(i, failure)
			if _, stopsRun := errors.AsType[*stream.ConfigError](err); !stopsRun {
				b.SetErr(i, failure)
			}
		} else if errors.Is(err, breaker.ErrUncertain) && b.Records[i].Attempt >= b.inlet.cfg.Attempts {
			b.journaled.AddFailure(i, err) // A resumed run must not give the record further attempts.
		}
	}
}

// settleBatch releases the records that were handled, each of which is acked once its outputs are. It passes the others
// to handleFailedRecord. It returns the number of handled records, and the last Retry error, if any.
func (in *Inlet) settleBatch(ctx context.Context, b *handlerBatch) (handled int, retryErr error) {
	if ctx.Err() == nil {
		b.forbidRepeatedCalls()
	}
	// Count the call in this node's health stats. That was already done if the failure of a record's last attempt was held
	// back, to see whether this node is at fault.
	if ctx.Err() == nil && !b.heldFinalFailure {
		in.health.recordCall(b)
	}
	in.breaker.ReportHandled(b.Records, b.Err, b.journaled.Replayed == b.Len())
	acks := acktrack.Releaser{Slabs: &in.cfg.Budget.Slabs}
	var awaitingAcks handledRange
	for i, t := range b.Trackers {
		if b.Emitter(i).IsFinished() {
			handled++
			continue
		}
		reason := b.Err(i)
		r, seq := inboundLink(t)
		if reason != nil || b.Emitter(i).HasUnrouted() { // Writing a dead letter may block.
			awaitingAcks.report()
		}
		if reason == nil {
			handled++
			in.role.DeadLetters.WriteUnrouted(ctx, &b.Batch, i) // Outputs for ports without an edge become dead letters.
		}
		nacked := reason == handlercall.ErrReturned || reason != nil && !in.handleFailedRecord(ctx, b, i, reason)
		if nacked {
			if _, retry := stream.RetryAfter(reason); retry && !b.call.IsSkipped && !errors.Is(reason, takeover.ErrLoading) {
				retryErr = reason
			}
		}
		if n := len(b.retries); n > 0 && b.retries[n-1].tracker == t { // the record is retried on this node, and keeps its tracker
			continue
		}
		t.Nacked = nacked
		// If the record still waits for the acks of its outputs, tell the sender that it was handled. t may be reused after
		// release, so its receiver r and its number seq were read earlier.
		if !acks.Release(t) && !nacked {
			awaitingAcks.add(r, seq)
		}
	}
	awaitingAcks.report()
	acks.Flush()
	return handled, retryErr
}

// handledRange coalesces the reports for consecutive records of one link whose handler has returned.
type handledRange struct {
	receiver *Receiver
	lo, hi   uint64 // not reported yet
}

func (h *handledRange) add(r *Receiver, seq uint64) {
	if r != h.receiver || seq != h.hi {
		h.report()
		h.receiver, h.lo = r, seq
	}
	h.hi = seq + 1
}

func (h *handledRange) report() {
	if h.lo < h.hi {
		h.receiver.reportHandled(h.lo, h.hi)
		h.lo = h.hi
	}
}

// retryStatus remembers why records are waiting for a retry, for Inlet.Stats and the log.
type retryStatus struct {
	reason    error     // the Retry error of the last batch, or nil
	expiresAt time.Time // by then the records have been retried, here or elsewhere
	loggedAt  time.Time
}

// record stores the last Retry error of a batch, which may be nil. It reports whether to log the error: the first time,
// and then once per repeatedLogInterval.
func (s *retryStatus) record(retryErr error) (shouldLog bool) {
	s.reason = retryErr
	if retryErr == nil {
		return false
	}
	after, _ := stream.RetryAfter(retryErr)
	now := time.Now()
	s.expiresAt = now.Add(max(after, retry.MaxEdgeBackoff) + time.Second)
	shouldLog = now.Sub(s.loggedAt) >= repeatedLogInterval
	if shouldLog {
		s.loggedAt = now
	}
	return shouldLog
}

// currentReason returns why records are waiting for a retry, or "" if none is.
func (s *retryStatus) currentReason() string {
	if s.reason == nil || time.Now().After(s.expiresAt) {
		return ""
	}
	return s.reason.Error()
}

// handleFailedRecord carries out what retry.Decide decides for record i. It reports true for a dead letter. In that
// case the record is acked once the dead letter is stored and all its outputs are acked.
func (in *Inlet) handleFailedRecord(ctx context.Context, b *handlerBatch, i int, err error) (deadLettered bool) {
	rec, t := &b.Records[i], b.Trackers[i]
	decision := in.breaker.ReportFailedRecord(ctx, &b.call, b.StartedAt, i, err)
	if ctx.Err() != nil { // the record is redelivered when its link closes
		return false
	}
	receiver, seq := inboundLink(t)
	step := retry.Decide(retry.Facts{
		Err: err, Class: retry.ClassOf(err), Attempt: rec.Attempt, MaxAttempts: in.cfg.Attempts, SharedCall: b.Len() > 1,
		KeepsOrder: b.Emitter(i).IsKeyed || in.assembly != nil, HasDeadLetters: in.role.DeadLetters.HasDestination(),
		Node: in.statusOfDelivery(receiver), Breaker: decision,
	})
	// CodeRetry uses no attempt, which is right for retry.ActionWait.
	n := wire.Nack{Seq: seq, Code: wire.CodeRetry, Exit: uint64(stream.ExitCode(err)), Reason: err.Error(), After: uint64(step.Delay.Milliseconds())}
	if errors.Is(err, takeover.ErrLoading) {
		n.Exit = retry.ExitLoading
	}
	switch step.Action {
	case retry.ActionRetry, retry.ActionSplit:
		n.Code, n.After = wire.CodeAttempt, uint64(in.cfg.Backoff.Pause(rec.Attempt).Milliseconds())
		in.mu.Lock()
		in.failedAttempts.Add(retry.IDOf(rec.ID), rec.Attempt)
		in.mu.Unlock()
	case retry.ActionHold:
		n.Exit = retry.ExitHeld
		in.mu.Lock()
		if in.breaker.IsTried(rec) {
			n.Exit = retry.ExitHeldTried
		}
		in.mu.Unlock()
	case retry.ActionDeadLetter:
		if in.writeDeadLetter(ctx, b, i, err) {
			return true
		}
	case retry.ActionTryOtherNodes: // With After set, the sender tries other nodes before it stops the run.
		n.Code, n.Reason = wire.CodeStop, fmt.Sprintf("role %s: %v", in.cfg.Role, err)
	case retry.ActionStop:
		stopRun(t, wire.Nack{Exit: uint64(stream.ExitCode(step.StopErr)), Reason: fmt.Sprintf("role %s: %v", in.cfg.Role, step.StopErr)})
		return false
	case retry.ActionStopAtRecord:
		stopRun(t, wire.Nack{Exit: n.Exit, Reason: describeFinalFailure(&in.cfg, rec, err)})
		return false
	}
	rec.Calls.Discard() // The next attempt repeats the calls of this one, so report them as wasted.
	if n.Code == wire.CodeStop {
		stopRun(t, n)
	} else {
		n.OutputsSent = b.SentOutputs(i)
	}
	if step.StaysHere {
		b.retries = append(b.retries, in.keyed.prepareRetry(b, i, n))
	} else if n.Code != wire.CodeStop {
		receiver.nack(n)
	}
	return false
}

// writeDeadLetter starts to write record i as a dead letter. It reports false if the dead letter is not admitted.
func (in *Inlet) writeDeadLetter(ctx context.Context, b *handlerBatch, i int, err error) bool {
	rec := &b.Records[i]
	deadRecord := recordconv.JoinParts(b.Received(i))
	if lines := errclass.BadLines(err); lines != nil {
		deadRecord = recordconv.JoinParts(*rec) // The lines are those that the handler got.
		header := make(map[string]string)
		maps.Copy(header, deadRecord.Header)
		header[stream.HeaderLine] = lines.Numbers
		deadRecord.Body, deadRecord.Header = lines.Body, header
	}
	if !in.role.DeadLetters.WriteAsync(ctx, &b.Batch, i, deadRecord, err) {
		return false
	}
	in.breaker.ReportDeadLetter(rec)
	if e := b.Emitter(i); e.IsKeyed && e.Group == nil && errclass.BadLines(err) == nil {
		in.rememberDeadLetter(rec, err)
	}
	return true
}

// describeFinalFailure returns the message with which a record stops the run.
func describeFinalFailure(cfg *InletConfig, rec *stream.Record, err error) string {
	poison, ok := errors.AsType[*errclass.Poison](err)
	if !ok {
		return fmt.Sprintf("role %s failed %d times on %s: %v", cfg.Role, cfg.Attempts, recordconv.Describe(rec), err)
	}
	message := fmt.Sprintf("role %s cannot handle %s: %v", cfg.Role, recordconv.Describe(rec), err)
	if poison.Lines != nil { // quote the line, because the block's position in the input is unknown
		line, _, _ := bytes.Cut(poison.Lines.Body, []byte{'\n'})
		message += fmt.Sprintf(" (the line %s)", recordconv.QuoteExcerpt(line))
	}
	return message
}

// abandonCall fails the batch of a handler that missed its deadline. An inlet runs a limited number of handler loops,
// which are goroutines that call the handler for one batch after another. The stuck goroutine stops counting as one, so
// that the inlet can start a replacement.
func (in *Inlet) abandonCall(ctx context.Context, b *handlerBatch, reason error) {
	defer in.wg.Done() // on behalf of the stuck goroutine, so that Inlet.Run can return without waiting for it
	// Sometimes reports to the simulator that a rare branch was reached.
	in.cfg.Hooks.Sometimes("a handler misses its deadline")
	b.CloseEmitters(reason)
	in.settleBatch(ctx, b) // nacks the records, or makes them dead letters
	in.mu.Lock()
	in.pool.Loops--
	in.pool.Stuck++
	in.releaseBatch(b)
	stuck := in.pool.Stuck
	in.mu.WakeDispatcher()
	in.mu.Unlock()
	if stuck >= in.pool.MaxLoops() && ctx.Err() == nil {
		in.cfg.Log.Error("all handlers of the role are hung", "role", in.cfg.Role, "handlers", stuck)
	}
}

// finishAbandonedCall releases the resources of an abandoned call whose handler has finally returned. The goroutine
// exits afterward.
func (in *Inlet) finishAbandonedCall(b *handlerBatch) {
	b.ReleaseBuffers()
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.pool.Stuck--; in.pool.Stuck == 0 {
		// Record buffers can be spilled to disk. If the inlet has closed, it has kept that disk space only because a stuck handler
		// might still read from it.
		in.heldBuffers.FreeDisk()
	}
	in.mu.WakeDispatcher()
}

// Remember adds a dead letter that the role produced earlier to the inlet's history of dead letters. Only the record's
// ID, its attempt number and the reason are used. If the record arrives again on a keyed edge, it remains a dead letter
// and no handler receives it. Call Remember with the oldest dead letter first.
func (in *Inlet) Remember(l stream.Letter) {
	in.rememberDeadLetter(&l.Record, errors.New(l.Reason))
}

func (in *Inlet) rememberDeadLetter(rec *stream.Record, reason error) {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.deadHistory.Add(retry.IDOf(rec.ID), rec.Attempt, reason)
}

// deadLetterReason returns the reason why a keyed record became a dead letter at this inlet, or nil if it did not.
func (in *Inlet) deadLetterReason(id stream.ID) error {
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.deadHistory.Reason(retry.IDOf(id))
}
