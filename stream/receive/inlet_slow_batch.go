package receive

// A batch is sized by the speed of earlier calls, so it may have hundreds of records when its own calls turn out to be slow.
// The inlet then lets the batch dissolve:
//
//  1. The handler reports a slow call while it is running. The role counts as slow from then on, and so obeys a halt.
//  2. A record whose call has succeeded is finished by itself: its outputs are stored and sent.
//  3. A record that has had no call goes back to its sender, if another node can take it or its batch has no output journal.
//
// In either case, the record no longer counts against the role's capacity.

import (
	"time"

	"weir/stream/internal/acktrack"
)

// recordSlowCall implements takeover.ReportSlowCall. It acquires in.mu.
func (in *Inlet) recordSlowCall(lines int, took time.Duration) {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.callCost.RecordSlowCall(lines, took)
	in.halt.Reevaluate()
}

// missesJournal reports whether the batch was taken while its role was cheap, and a call has been slow since.
func (b *handlerBatch) missesJournal() bool {
	return b.hasSkippedJournal && b.inlet.callCost.HadSlowCall()
}

// mayFinishEarly reports whether the records of a new batch can be finished one by one. That excludes a batch which a
// watchdog or a helper may settle as a whole.
func (b *handlerBatch) mayFinishEarly() bool {
	cfg := &b.inlet.cfg
	return b.Len() > 1 && !b.hasSuspects && cfg.Outlet != nil && cfg.Deadline == 0 && !cfg.Sharing.Speculate
}

// ReleaseFinished implements handlercall.RecordReleaser.
func (b *handlerBatch) ReleaseFinished(t *acktrack.Tracker) {
	receiver, seq := inboundLink(t)
	acks := acktrack.Releaser{Slabs: &b.inlet.cfg.Budget.Slabs}
	if !acks.Release(t) {
		receiver.reportHandled(seq, seq+1)
	}
	acks.Flush()
	b.FreeCapacity()
}

// FreeCapacity implements handlercall.RecordReleaser. It acquires Inlet.mu.
func (b *handlerBatch) FreeCapacity() {
	in := b.inlet
	in.mu.Lock()
	defer in.mu.Unlock()
	if b.busyRecords > 1 { // The role must look busy until the handler has returned.
		b.busyRecords--
		in.pool.BusyRecords--
		in.mu.WakeDispatcher()
	}
}
