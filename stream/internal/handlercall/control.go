package handlercall

import (
	"weir/internal/record/takeover"
	"weir/stream"
)

// This file has the methods of stream.BatchControl, except PoisonLine. That interface documents them.

// To implements stream.BatchControl.
func (b *Batch) To(i int) stream.Emitter { return b.emitters[i] }

// Nack implements stream.BatchControl.
func (b *Batch) Nack(i int, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if e := b.emitters[i]; !e.closed && e.nackErr != ErrReturned {
		e.nackErr = err
	}
}

// ErrReturned is the result of a record whose nack ReturnUnstarted has sent.
var ErrReturned = stream.Retry(0, takeover.ErrBusy)

// ReturnUnstarted implements stream.BatchControl.
func (b *Batch) ReturnUnstarted(i int) {
	b.mu.Lock()
	e := b.emitters[i]
	if e.closed || e.nackErr != nil {
		b.mu.Unlock()
		return
	}
	e.nackErr = ErrReturned
	sendNack := b.role.PrepareReturn(b.Trackers[i]) // The tracker may be reused once the lock is released.
	b.mu.Unlock()
	if b.Releaser != nil {
		b.Releaser.FreeCapacity()
	}
	sendNack()
}

// Progress implements stream.BatchControl.
func (b *Batch) Progress() {
	if b.role.HasDeadline {
		b.progressCalls.Add(1)
	}
}

// At implements stream.BatchControl.
func (b *Batch) At(i int) string {
	if e := b.emitters[i]; !e.IsKeyed {
		return e.Location
	}
	return ""
}

// HasEdge implements stream.BatchControl.
func (b *Batch) HasEdge(port string) bool { return b.outlet != nil && b.outlet.HasOpenEdge(port) }

// Probe implements stream.BatchControl.
func (b *Batch) Probe() bool { return b.role.IsUnhealthy() || b.IsProbe }

// Of returns the Batch behind the argument of a Handle call. If no inlet has made b, the result has only its records.
func Of(b *stream.Batch) *Batch {
	if batch, ok := b.BatchControl.(*Batch); ok {
		return batch
	}
	return &Batch{Batch: *b}
}
