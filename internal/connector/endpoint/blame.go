package endpoint

import (
	"errors"
	"slices"
	"sync"
	"time"

	"weir/stream"
)

const (
	// maxIsolatedFailures is how many records may fail in a row before the endpoint is assumed to be failing all
	// records. It is therefore also the maximum number of dead letters that result when an endpoint starts to reject
	// everything.
	maxIsolatedFailures = 8
	// maxTrackedFailures is how many failed requests a BlameTracker remembers. It equals the number of unacked records that
	// the senders of four nodes can hold.
	maxTrackedFailures = 1 << 14
)

// An AmbiguousError is a failure, such as a 404, that could be the fault of either the endpoint or the record. To blame
// the record is to decide that it is at fault, so that it may become a dead letter.
//
// A record is blamed once it has kept failing for a grace period, measured from its first such failure. The fields
// Proven, Alone and Ever are three such periods. Which one applies depends on the evidence that the endpoint works.
type AmbiguousError struct {
	Err error
	// Pause is the delay before the next try, if this failure does not count as an attempt.
	Pause time.Duration
	// Proven is the grace period if the endpoint is proven to work: it has accepted a request that started after the
	// record's first failure.
	Proven time.Duration
	// Alone is the grace period without that proof, if the endpoint has worked before and only a few records are failing.
	// If the endpoint has never accepted a request and only one record has failed, the period is twice as long.
	Alone time.Duration
	// Ever is the longest grace period, after which the record is blamed regardless of any evidence. Zero means no limit.
	Ever time.Duration
	// Stands blocks the sender during an outage. While many records are failing with this error, it retries those and
	// tries no others.
	Stands bool
}

func (e *AmbiguousError) Error() string { return e.Err.Error() }

// ExitCode returns EX_TEMPFAIL, like an error from stream.Retry.
func (e *AmbiguousError) ExitCode() int { return 75 }

// A BlameTracker distinguishes an endpoint that rejects particular records from one that rejects everything. A wrong
// URL must not turn every record into a dead letter, and one bad record must not block a run, yet both can produce the
// same status.
//
// The tracker therefore compares requests. A record is blamed if a request that started after its first failure has
// succeeded, or if it is one of only a few failing records. While many records fail in a row, the endpoint is suspected
// instead, and they are retried without using up attempts.
//
// Requests are ordered by when they started, because a slow success may complete long after the endpoint has broken.
//
// The zero value is ready to use, and safe for concurrent use.
type BlameTracker struct {
	mu            sync.Mutex // protects all fields below
	lastStarted   uint64     // the sequence number of the newest request, counted from 1
	lastSucceeded uint64     // the highest sequence number of a successful request
	// failureStreak holds the sequence numbers above lastSucceeded at which records failed for the first time, in
	// ascending order. Only the highest maxIsolatedFailures+1 are retained.
	failureStreak []uint64
	firstFailures map[requestKey]firstFailure
}

// A requestKey identifies a record, or a part of one, across retries.
type requestKey struct {
	id   stream.ID
	part string // the range of lines within a block; "" for the whole record
}

// A firstFailure records when a request first failed ambiguously.
type firstFailure struct {
	failedAt    time.Time
	lastStarted uint64 // BlameTracker.lastStarted at that time
}

// A TrackedRequest is the handle for a request between Start and Finish.
type TrackedRequest struct {
	requestKey
	seq     uint64
	isRetry bool // The same request has failed before.
}

// Start registers the start of a request for a record, or for the given part of it.
func (b *BlameTracker) Start(id stream.ID, part string) TrackedRequest {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.lastStarted++
	_, isRetry := b.firstFailures[requestKey{id, part}]
	return TrackedRequest{requestKey{id, part}, b.lastStarted, isRetry}
}

// A blamedError is an ambiguous failure that has been blamed on its record.
type blamedError struct {
	error
	conclusive bool // false if the record was blamed only for lack of contrary evidence
}

// Finish records the outcome of a request, and returns the error that the caller should report. Only an *AmbiguousError
// is changed. It becomes one of these:
//
//   - stream.Poison makes the record a dead letter. It is returned if the record is blamed on its last attempt.
//   - stream.Doubt uses up an attempt, but never makes a dead letter. It is returned if the record is blamed before its
//     last attempt, or if it is not blamed yet but the endpoint seems to work.
//   - stream.Retry and stream.Defer use up no attempt, and are returned in all other cases. Retry holds up the other
//     records, and Defer lets them proceed.
func (b *BlameTracker) Finish(t TrackedRequest, isLastAttempt bool, err error) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	ambiguous, isAmbiguous := errors.AsType[*AmbiguousError](err)
	if !isAmbiguous {
		if err == nil {
			b.lastSucceeded = max(b.lastSucceeded, t.seq)
			b.failureStreak = slices.DeleteFunc(b.failureStreak, func(n uint64) bool { return n < b.lastSucceeded })
		}
		if err == nil || stream.IsPoison(err) {
			delete(b.firstFailures, t.requestKey)
		}
		return err
	}
	// cause retains any context that the caller has added to the message, but drops the exit code.
	first, cause := b.recordFailure(t), errors.New(err.Error())
	waited := time.Since(first.failedAt)
	endpointHealthy := b.lastSucceeded > 0 && len(b.failureStreak) <= maxIsolatedFailures
	conclusive := b.lastSucceeded > first.lastStarted && waited >= ambiguous.Proven || ambiguous.Ever > 0 && waited >= ambiguous.Ever
	blamed := conclusive || endpointHealthy && waited >= ambiguous.Alone || len(b.failureStreak) == 1 && waited >= 2*ambiguous.Alone
	switch {
	case blamed && isLastAttempt:
		delete(b.firstFailures, t.requestKey)
		return stream.Poison(&blamedError{cause, conclusive})
	case blamed, endpointHealthy, b.lastSucceeded > first.lastStarted:
		return stream.Doubt(ambiguous.Pause, cause)
	case ambiguous.Stands && len(b.failureStreak) > maxIsolatedFailures:
		return stream.Retry(0, cause)
	}
	return stream.Defer(ambiguous.Pause, cause)
}

// recordFailure returns the first failure of a request, and registers this one if there was none. b.mu must be held.
func (b *BlameTracker) recordFailure(t TrackedRequest) firstFailure {
	first, known := b.firstFailures[t.requestKey]
	if known {
		return first
	}
	if b.firstFailures == nil {
		b.firstFailures = make(map[requestKey]firstFailure)
	}
	if len(b.firstFailures) == maxTrackedFailures {
		for other := range b.firstFailures { // Evict an arbitrary entry. Its delays start over.
			delete(b.firstFailures, other)
			break
		}
	}
	first = firstFailure{time.Now(), b.lastStarted}
	b.firstFailures[t.requestKey] = first
	if t.seq > b.lastSucceeded {
		i, _ := slices.BinarySearch(b.failureStreak, t.seq)
		if b.failureStreak = slices.Insert(b.failureStreak, i, t.seq); len(b.failureStreak) > maxIsolatedFailures+1 {
			b.failureStreak = slices.Delete(b.failureStreak, 0, 1)
		}
	}
	return first
}
