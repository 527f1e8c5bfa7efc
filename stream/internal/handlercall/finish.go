package handlercall

import (
	"context"

	"weir/stream/internal/acktrack"
)

// RecordReleaser is how an inlet releases single records of a batch whose handler is still running.
type RecordReleaser interface {
	// ReleaseFinished releases a record whose outputs have all been sent. Its tracker may be reused afterward.
	ReleaseFinished(*acktrack.Tracker)
	// FreeCapacity accounts for a record that has gone back to its sender.
	FreeCapacity()
}

// Finish implements stream.Batch.Finish. An error has nacked the record. A record with a dead letter is left to the end of its
// batch, which stores those.
func (e *Emitter) Finish(ctx context.Context) error {
	b := e.batch
	b.mu.Lock()
	hasFailure := e.nackErr != nil || e.unrouted != nil || e.failedLines > 0
	if !b.MayFinishEarly || e.closed || hasFailure {
		b.mu.Unlock()
		return nil
	}
	items := e.appendFinalItems(nil)
	e.closed = true
	b.mu.Unlock()

	err := b.outlet.Emit(ctx, items)
	b.mu.Lock()
	e.isFinished, e.nackErr = err == nil, err
	b.mu.Unlock()
	if err == nil {
		b.Releaser.ReleaseFinished(b.Trackers[e.index])
	}
	return err
}

// IsFinished reports whether Finish has released the record. The handler must have returned.
func (e *Emitter) IsFinished() bool { return e.isFinished }
