package kafka

// A Kafka tap has one reader for each partition, and they all emit to the same downstream roles. A sink writes the
// records of one partition at a time, and syncs to disk after each write. It therefore syncs whenever the partition
// changes from one record to the next. Under backpressure, concurrent readers take turns at the little credit that is
// free, until nearly every record needs its own sync. To prevent that, only one reader of a tap emits at a time, under a
// lease that is limited in records and in time.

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

// emitLease is one reader's temporary hold on emitMu, the mutex that the readers of a tap share and must hold in order
// to emit. Waiting for that mutex can be canceled through a context. Readers take leases only if each record is a single
// Kafka message, and not if they pack many messages into a block. The zero value is not held.
type emitLease struct {
	remaining   atomic.Int32 // how many more records the lease covers
	expiryTimer *time.Timer  // unlocks the mutex after maxLeaseDuration
}

// acquireForRecord must be called before each record is emitted. It counts the record against the current lease. If
// there is none, or it is used up or has expired, acquireForRecord waits for a new one.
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
