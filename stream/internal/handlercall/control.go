package handlercall

import "weir/stream"

// This file has the methods of stream.BatchControl, except PoisonLine. That interface documents them.

// To implements stream.BatchControl.
func (b *Batch) To(i int) stream.Emitter { return b.emitters[i] }

// Nack implements stream.BatchControl.
func (b *Batch) Nack(i int, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if e := b.emitters[i]; !e.closed {
		e.nackErr = err
	}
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
