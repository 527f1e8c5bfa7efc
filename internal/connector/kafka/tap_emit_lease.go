package kafka

// A sink syncs to disk once for each sequence of consecutive records from the same partition. Under backpressure,
// partition readers that emit concurrently interleave their records ever more finely, until nearly every record needs
// its own sync. To keep the sequences long, only one reader of a tap emits at a time, under a lease that is limited in
// records and in time.

import (
	"context"
	"sync/atomic"
	"time"
)

const (
	// maxLeaseRecords is how many records a reader may emit under one lease.
	maxLeaseRecords = 4096
	// maxLeaseDuration is when a lease expires, so that a reader that is blocked downstream does not stop the others.
	maxLeaseDuration = 100 * time.Millisecond
)

// emitLease is one reader's temporary hold on the mutex that a tap's readers must have in order to emit. Readers use it
// only if each record is a single message, and not if records are blocks of lines. The zero value is not held.
type emitLease struct {
	remaining   atomic.Int32 // how many more records the lease covers
	expiryTimer *time.Timer  // unlocks the mutex after maxLeaseDuration
}

// acquireForRecord charges one record to the lease. If the lease is used up or has expired, it waits for a new one.
func (l *emitLease) acquireForRecord(ctx context.Context, emitMu contextMutex) error {
	if l.remaining.Add(-1) >= 0 {
		return nil
	}
	l.release(emitMu)
	if err := emitMu.lock(ctx); err != nil {
		return err
	}
	l.remaining.Store(maxLeaseRecords - 1)
	l.expiryTimer = time.AfterFunc(maxLeaseDuration, func() {
		l.remaining.Store(0)
		emitMu.unlock()
	})
	return nil
}

// release ends the lease and unlocks emitMu, if the lease is still held.
func (l *emitLease) release(emitMu contextMutex) {
	l.remaining.Store(0)
	if l.expiryTimer != nil && l.expiryTimer.Stop() { // If Stop fails, the timer or an earlier release has unlocked the mutex.
		emitMu.unlock()
	}
}
