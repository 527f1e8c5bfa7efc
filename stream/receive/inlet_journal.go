package receive

import (
	"time"

	"weir/internal/responsecache"
	"weir/stream/internal/journal"
)

// WatchCalls declares that the handler's calls may be expensive, and makes the inlet measure them. While they are slow,
// the inlet obeys Halt, and stores their outputs in the output journal j, unless j is nil. If always is set, the calls
// count as slow regardless of their duration. Call WatchCalls before Run, and again whenever the handler is replaced.
func (in *Inlet) WatchCalls(j responsecache.Journal, always bool) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if !in.callCost.Enabled { // write it only once, because it is read without the lock
		in.callCost.Enabled = true
	}
	in.journal.Store = j
	in.callCost.AlwaysSlow = always
}

// AllowRepeatedCalls says whether the output journal may leave out a result whose buffers take as long to store as to compute.
func (in *Inlet) AllowRepeatedCalls(isAllowed bool) {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.journal.MaySkipBuffers = isAllowed
}

// Recalled returns the number of journal hits, which are calls that the output journal has saved. It is unrelated to
// the recall of records in work stealing. It counts lines if the role's rate limit does, and records otherwise.
func (in *Inlet) Recalled() uint64 {
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.journal.SavedCalls
}

// looksUpEarly reports whether queued records are looked up in the output journal. The caller must hold in.mu.
func (in *Inlet) looksUpEarly() bool {
	isRunning := in.stealer.ctx != nil && !in.closed
	return in.journal.IsInUse() && in.stealer.enabled && isRunning
}

// prepareLookup returns the lookup for a frame that is not queued yet, or nil if it gets none. It acquires in.mu.
func (in *Inlet) prepareLookup(rb *receivedBatch) *journal.Lookup {
	in.mu.Lock()
	store, isWanted, mayHaveSideEffects := in.journal.Store, in.looksUpEarly(), in.callCost.AlwaysSlow
	in.mu.Unlock()
	if !isWanted {
		return nil
	}
	return journal.NewLookup(store, rb.decoder, mayHaveSideEffects)
}

// startLookup runs a lookup in the background, unless the inlet has closed. The caller must hold in.mu.
func (in *Inlet) startLookup(l *journal.Lookup) {
	if !in.closed {
		l.Start(in.stealer.ctx, &in.wg)
	}
}

// attachJournal decides whether a batch uses the output journal, and gives it the lookups of its frames. The caller must hold
// in.mu.
func (in *Inlet) attachJournal(b *handlerBatch, now time.Time) {
	b.journaled, b.hasSkippedJournal = journal.Call{}, in.journal.Store != nil && !in.journal.IsInUse()
	if !b.call.IsHalted {
		in.journal.Attach(&b.journaled, &b.Batch)
	}
	for _, rb := range b.received {
		if rb.lookup == nil || !b.journaled.UsesJournal() {
			continue
		}
		if renewed := b.journaled.Renew(rb.lookup, rb.remaining+b.Len(), now); renewed != nil { // Earlier batches have the rest.
			rb.lookup = renewed
			in.startLookup(renewed)
		}
		b.journaled.AddLookup(rb.lookup)
	}
}
