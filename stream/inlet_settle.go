package stream

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"weir/internal/failure/breaker"
	"weir/internal/failure/health"
	"weir/stream/wire"
)

// This file settles the records of a batch after the handler has returned. Each record is acked, is retried, becomes a
// dead letter, or stops the run.
//
// Each record of a batch has an emitter, which holds the handler's result for it, and a tracker. The tracker is a
// reference count with one reference for the handler and one for each unacked output. At zero, the record is acked.

// maxExcerptBytes is how much of a record an error message quotes.
const maxExcerptBytes = 60

// repeatedLogInterval is the minimum time between two log messages about the same ongoing problem.
const repeatedLogInterval = time.Minute

// errPoisonRecord is the dead letter reason for a record that crashes each node that handles it.
var errPoisonRecord = errors.New("every node that worked on it alone died")

// rejectionReason returns an error if the batch's only record must become a dead letter without going to the handler.
// Otherwise it returns nil.
func (b *Batch) rejectionReason() error {
	switch {
	case b.Records[0].Attempt > b.inlet.cfg.Attempts: // a known dead letter, or a record that crashes nodes
		return cmp.Or(b.inlet.priorDeadLetterReason(b.Records[0].ID), errPoisonRecord)
	case b.emitters[0].group != nil: // a merged record, which the merge may have rejected
		return b.emitters[0].group.rejectErr
	case b.Records[0].Attempt > 1:
		return b.inlet.priorDeadLetterReason(b.Records[0].ID)
	}
	return nil
}

// settleBatch releases the records that were handled, each of which is acked once its outputs are. It passes the others
// to handleFailedRecord. It returns the number of handled records, and the last Retry error, if any.
func (in *Inlet) settleBatch(ctx context.Context, b *Batch) (handled int, retryErr error) {
	// Count the call in this node's health stats. That was already done if the failure of a record's last attempt was held
	// back, to see whether this node is at fault.
	if ctx.Err() == nil && !b.heldFinalFailure {
		in.health.recordCall(b)
	}
	in.reportHandled(b)
	acks := ackBatch{slabs: &in.cfg.Budget.slabs}
	for i, t := range b.trackers {
		reason := b.emitters[i].nackErr
		r, seq := t.inboundLink()
		if reason == nil {
			handled++
		}
		if reason == nil && b.emitters[i].unrouted != nil { // outputs for ports without an edge become dead letters
			in.deadLetters.writeUnrouted(ctx, b, i)
		}
		nacked := reason != nil && !in.handleFailedRecord(ctx, b, i, reason)
		if nacked {
			if _, retry := RetryAfter(reason); retry && !b.call.skipped {
				retryErr = reason
			}
		}
		if n := len(b.retries); n > 0 && b.retries[n-1].tracker == t { // the record is retried on this node, and keeps its tracker
			continue
		}
		t.nacked = nacked
		// If the record still waits for the acks of its outputs, tell the sender that it was handled. t may be reused after
		// release, so its receiver r and its number seq were read earlier.
		if !acks.release(t) && !nacked {
			r.reportHandled(seq, seq+1)
		}
	}
	acks.flush()
	return handled, retryErr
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
	after, _ := RetryAfter(retryErr)
	now := time.Now()
	s.expiresAt = now.Add(max(after, maxEdgeBackoff) + time.Second)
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

// handleFailedRecord classifies the error of record i, and either retries the record, stops the run, or creates a dead
// letter. It reports true for a dead letter. In that case the record is acked once the dead letter is stored and all
// its outputs are acked.
func (in *Inlet) handleFailedRecord(ctx context.Context, b *Batch, i int, err error) (deadLettered bool) {
	rec, t := &b.Records[i], b.trackers[i]
	_, seq := t.inboundLink()
	// By default, the nack counts as a failed attempt (CodeAttempt). CodeRetry uses no attempt, and CodeStop stops
	// the run. After is the retry delay in milliseconds.
	n := wire.Nack{Seq: seq, Code: wire.CodeAttempt, Exit: uint64(ExitCode(err)), Reason: err.Error()}
	var configErr *ConfigError
	var retry *retryError
	var poison *poisonError // the data is bad, so a retry cannot help
	decision := in.decideFailure(ctx, b, i, err)
	switch {
	case ctx.Err() != nil: // the record is redelivered when its link closes
		return false
	// The configuration error may affect only this node, and the record has not run yet, so another node can try.
	case errors.As(err, &configErr) && health.IsLocal(err) && !health.IsWorkStarted(err):
		in.reportLocalError(b, i, n)
		return false
	case configErr != nil && !(health.IsWorkStarted(err) && in.hasPossiblyHealthyPeer()):
		n.Code, n.Reason = wire.CodeStop, fmt.Sprintf("role %s: %v", in.cfg.Role, err)
	case in.healthStatus() == health.Ejected && in.cfg.Attempts > 1 && !IsPoison(err): // the node is known to be unhealthy, so do not blame the record
		n.Code = wire.CodeRetry
	case decision.Action == breaker.Stop:
		n.Code, n.Exit, n.Reason = wire.CodeStop, uint64(ExitCode(decision.Reason)), fmt.Sprintf("role %s: %v", in.cfg.Role, decision.Reason)
	case decision.Action == breaker.Hold:
		n.Code, n.Exit, n.After = wire.CodeRetry, in.heldExitCode(rec), uint64(decision.Delay/time.Millisecond)
	case decision.Action == breaker.UseAttempt:
		n.After = uint64(in.cfg.Backoff.Pause(rec.Attempt) / time.Millisecond)
	case errors.As(err, &retry) && !(retry.usesAttempt && rec.Attempt < in.cfg.Attempts):
		n.Code, n.After = wire.CodeRetry, uint64(max(retry.after, 0)/time.Millisecond)
	case (retry != nil || !errors.As(err, &poison)) && rec.Attempt < in.cfg.Attempts:
		n.After = uint64(in.cfg.Backoff.Pause(rec.Attempt) / time.Millisecond)
	case in.deadLetters.hasDestination():
		deadRecord := rec.joinParts()
		if poison != nil && poison.lines != nil { // only some lines of the block are bad
			deadRecord = poison.lines.extractFrom(deadRecord)
		}
		if !in.deadLetters.writeAsync(ctx, b, i, deadRecord, err) {
			n.Code = wire.CodeRetry
			break
		}
		in.reportDeadLetter(rec)
		if e := b.emitters[i]; e.keyed && e.group == nil && !isPartialFailure(err) {
			in.addToDeadLetterHistory(rec, err)
		}
		return true
	case poison != nil:
		n.Code, n.Reason = wire.CodeStop, fmt.Sprintf("role %s cannot handle %s: %v", in.cfg.Role, describeRecord(rec), err)
		if poison.lines != nil { // quote the line, because the block's position in the input is unknown
			line, _, _ := bytes.Cut(poison.lines.body, []byte{'\n'})
			n.Reason += fmt.Sprintf(" (the line %s)", quoteExcerpt(line))
		}
	default:
		n.Code, n.Reason = wire.CodeStop, fmt.Sprintf("role %s failed %d times on %s: %v", in.cfg.Role, in.cfg.Attempts, describeRecord(rec), err)
	}
	if n.Code == wire.CodeAttempt {
		in.recordFailure(rec.ID, rec.Attempt)
	}
	if n.Code == wire.CodeStop {
		t.stopRun(n)
	} else {
		rec.Calls.Discard() // Calls counts this attempt's calls to a program or an endpoint. A retry will repeat them, so report them as wasted.
		n.OutputsSent = b.sentOutputs(i)
		b.intake.retryRecord(b, i, n) // The intake, which moves queued records into batches, retries the record here or nacks it.
	}
	return false
}

// hasPossiblyHealthyPeer reports whether the role has other nodes that are not known to fail in the same way. A node's
// health is rated by comparison with its peers, so the status Unrated means that there is no peer to move the work to.
func (in *Inlet) hasPossiblyHealthyPeer() bool {
	s := in.healthStatus()
	return s != health.Unrated && s != health.FailingLikePeers
}

// reportLocalError reports an error that may affect only this node, and lets the sender decide whether the run stops. A
// keyed record keeps its position in the meantime, and is retried here.
func (in *Inlet) reportLocalError(b *Batch, i int, n wire.Nack) {
	n.Reason = fmt.Sprintf("role %s: %s", in.cfg.Role, n.Reason)
	n.After = uint64(localErrorRetryDelay.Milliseconds())
	b.Records[i].Calls.Discard() // report this attempt's calls to a program or an endpoint as wasted
	b.trackers[i].stopRun(n)     // Despite its name, stopRun only asks the sender to stop. With After set, the sender tries other nodes first.
	if b.emitters[i].keyed || in.assembly != nil {
		n.Code = wire.CodeStop
		b.intake.retryRecord(b, i, n)
	}
}

// describeRecord identifies a record in an error message, so that a user can find it.
func describeRecord(rec *Record) string {
	if path := rec.Header["path"]; rec.IsFile() && path != "" {
		return "file " + path
	}
	if len(rec.Parts) > 0 {
		rec = &rec.Parts[0] // a merged record has no body of its own
	}
	return fmt.Sprintf("record %d of its source, %s", rec.ID.Seq, quoteExcerpt(rec.Body))
}

// quoteExcerpt returns the start of the first line of body, in quotes.
func quoteExcerpt(body []byte) string {
	line, _, more := bytes.Cut(body, []byte{'\n'})
	if len(line) > maxExcerptBytes {
		line, more = line[:maxExcerptBytes], true
	}
	if more {
		return fmt.Sprintf("which begins %q", line)
	}
	return fmt.Sprintf("%q", line)
}
