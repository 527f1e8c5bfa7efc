package handlercall

import (
	"cmp"
	"errors"
	"slices"
	"strconv"

	"weir/internal/responsecache"
	"weir/stream"
	"weir/stream/internal/errclass"
)

// This file has what an inlet asks about the result of a call.

// Err returns why record i has failed, or nil. The handler must have returned, or the emitters be closed.
func (b *Batch) Err(i int) error { return b.emitters[i].nackErr }

// IsNacked is like Err(i) != nil, but may be called during the call.
func (b *Batch) IsNacked(i int) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.emitters[i].nackErr != nil
}

// SetErr is like Nack, but also works once the emitters are closed.
func (b *Batch) SetErr(i int, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.emitters[i].nackErr = err
}

// HandledAll reports whether the handler has nacked none of the batch's records.
func (b *Batch) HandledAll() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return !slices.ContainsFunc(b.emitters[:b.Len()], func(e *Emitter) bool { return e.nackErr != nil })
}

// HasUnstarted reports whether errclass.IsUnstarted is true of some record of the batch.
func (b *Batch) HasUnstarted() bool {
	for _, e := range b.emitters[:b.Len()] {
		if e.nackErr != nil && errclass.IsUnstarted(e.nackErr) {
			return true
		}
	}
	return false
}

// HandlerFailure returns the error with which the handler failed on record i. It returns nil if the handler
// succeeded, or declared the record itself to be bad. A block is not nacked on its last attempt: its failed lines become
// dead letters instead. A last attempt that produced only dead letters therefore also counts as a failure.
func (b *Batch) HandlerFailure(i int) error {
	e := b.emitters[i]
	if e.nackErr != nil && !stream.IsPoison(e.nackErr) {
		return e.nackErr
	}
	// Unrouted outputs, whose port has no edge, become dead letters. Their header gives the attempt that produced
	// them.
	if len(e.unrouted) == 0 || e.hasPendingOutput || e.unrouted[0].Header[stream.HeaderAttempts] != strconv.Itoa(b.role.Attempts) {
		return nil
	}
	return errors.New(e.unrouted[0].Header[stream.HeaderReason])
}

// FinalAttemptError returns the error of the batch's only record if that error uses up an attempt, and nil otherwise.
// If it returns an error, it also closes the record's emitter.
func (b *Batch) FinalAttemptError(err error) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	e := b.emitters[0]
	nack := cmp.Or(e.nackErr, err)
	_, isRetry := stream.RetryAfter(nack)
	_, isConfigError := errors.AsType[*stream.ConfigError](nack)
	if isRetry || isConfigError || stream.IsPoison(nack) { // only other errors use up an attempt
		return nil
	}
	e.nackErr = nack
	failure := b.HandlerFailure(0)
	e.closed = failure != nil
	return failure
}

// SentOutputs returns how many outputs of record i were sent downstream before its handler failed. An emitter holds
// back only the newest output, and its ordinal counts the earlier ones. Upstream of a merge or an ordered role
// (b.DefersOutputs), it holds back all outputs.
func (b *Batch) SentOutputs(i int) uint32 {
	if b.DefersOutputs {
		return 0
	}
	return uint32(max(b.emitters[i].ordinal, 0))
}

// SentDuringCall reports whether outputs were sent before the handler returned. A record's last output never is, and
// upstream of a merge or an ordered role none is (b.DefersOutputs).
func (b *Batch) SentDuringCall() bool {
	// ordinal is the index of a record's latest regular output, from 0, and stderrCount is the number of its stderr lines.
	return !b.DefersOutputs && slices.ContainsFunc(b.emitters[:b.Len()], func(e *Emitter) bool { return e.ordinal+e.stderrCount > 0 })
}

// TakePendingCalls removes the pending calls of all records, and returns their number. A call is pending while a retry
// of its record would have to repeat it.
func (b *Batch) TakePendingCalls() (calls uint64) {
	for i := range b.Records {
		calls += b.Records[i].Calls.Take(responsecache.AllCalls)
	}
	return calls
}
