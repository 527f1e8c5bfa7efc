package logstore

import (
	"sync"
	"time"
)

// measurementLifetime is how long the duration of a write counts. In an idle cluster, no later write corrects it.
const measurementLifetime = time.Minute

// writeTimer times a store's transactions, which run one at a time. It is safe for concurrent use.
type writeTimer struct {
	mu         sync.Mutex
	startedAt  time.Time // zero unless a transaction is in progress
	last       time.Duration
	finishedAt time.Time
}

// start records the start of a transaction, and returns the function that records its end.
func (t *writeTimer) start() (finish func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.startedAt = time.Now()
	return func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.last, t.finishedAt = t.elapsedLocked(), time.Now()
		t.startedAt = time.Time{}
	}
}

// elapsedLocked returns the age of the transaction in progress, or 0. One that is older than storeWriteTimeout does not
// count: either the store has failed, or the process was suspended.
func (t *writeTimer) elapsedLocked() time.Duration {
	if elapsed := time.Since(t.startedAt); elapsed <= storeWriteTimeout {
		return elapsed
	}
	return 0
}

// WriteLatency returns how long the last transaction took, or the current one if that is longer. It is 0 for a nil store,
// and for one that has not written recently.
func (s *Store) WriteLatency() time.Duration {
	if s == nil {
		return 0
	}
	t := &s.timer
	t.mu.Lock()
	defer t.mu.Unlock()
	if time.Since(t.finishedAt) > measurementLifetime {
		return t.elapsedLocked()
	}
	return max(t.last, t.elapsedLocked())
}
