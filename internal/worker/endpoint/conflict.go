package endpoint

import (
	"sync"
	"time"

	"weir/stream"
)

const (
	// conflictRetryDelay is the shortest delay before a request is sent again after a 409 that its own retry has caused.
	conflictRetryDelay = time.Second
	// An earlier try of a request may keep its idempotency key busy for conflictWaitTimeouts times the timeout, but for at
	// least minConflictWait and at most maxConflictWait. A 409 that lasts longer is a real conflict.
	conflictWaitTimeouts = 10
	minConflictWait      = 30 * time.Second
	maxConflictWait      = time.Hour
	// maxUnsettledRequests limits each map of a conflictTracker, which is cleared when it is full. The limit equals the
	// number of unacked records that the senders of four nodes can hold.
	maxUnsettledRequests = 1 << 14
)

// A conflictTracker recognizes a 409 that weir's own retry has caused.
//
// A retry has the idempotency key of the first try, which the endpoint may still be working on. Many APIs then respond
// with 409, and expect another retry with the same key. A dead letter would be wrong: the first try takes effect, and
// a replay, which has a new key, would repeat that effect.
//
// The tracker remembers the unsettled requests: those that the endpoint may have received, but whose outcome is unknown.
// The zero value is ready to use, and safe for concurrent use.
type conflictTracker struct {
	mu sync.Mutex
	// firstConflicts has the unsettled requests, each with the time of its first 409, or the zero time. Protected by mu.
	firstConflicts map[idempotencyKey]time.Time
	// realConflicts has the requests that got a 409 while no earlier try could have caused it. Protected by mu.
	realConflicts map[idempotencyKey]bool
}

// An idempotencyKey identifies a request across its retries.
type idempotencyKey struct {
	id   stream.ID
	part string // Request.Part: the range of lines within a block; "" for the whole record
}

func (q *Request) idempotencyKey() idempotencyKey { return idempotencyKey{q.Record.ID, q.Part} }

// markUnsettled records that the endpoint may still be working on a request.
func (t *conflictTracker) markUnsettled(key idempotencyKey) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if _, known := t.firstConflicts[key]; known {
		return
	}
	if t.firstConflicts == nil || len(t.firstConflicts) == maxUnsettledRequests {
		t.firstConflicts = make(map[idempotencyKey]time.Time)
	}
	t.firstConflicts[key] = time.Time{}
}

// hadRealConflict reports whether a request has had a 409 that no earlier try could have caused.
func (t *conflictTracker) hadRealConflict(key idempotencyKey) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.realConflicts[key]
}

// markSettled forgets a request that has succeeded.
func (t *conflictTracker) markSettled(key idempotencyKey) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.firstConflicts, key)
}

// isOwnConflict records a 409, and reports whether an earlier try of the request may have caused it. timeout is that of
// one request.
func (t *conflictTracker) isOwnConflict(key idempotencyKey, timeout time.Duration) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	first, unsettled := t.firstConflicts[key]
	if !unsettled {
		if t.realConflicts == nil || len(t.realConflicts) == maxUnsettledRequests {
			t.realConflicts = make(map[idempotencyKey]bool)
		}
		t.realConflicts[key] = true
		return false
	}
	if first.IsZero() {
		first = time.Now()
		t.firstConflicts[key] = first
	}
	return time.Since(first) < min(max(conflictWaitTimeouts*timeout, minConflictWait), maxConflictWait)
}
