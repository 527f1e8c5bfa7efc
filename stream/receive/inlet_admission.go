package receive

import (
	"context"
	"math"

	"weir/stream/datapath"
	"weir/stream/internal/link"
)

// This file has the methods by which a node controls the admission rules of an inlet.

// Pause stops the handler loops from taking records, or lets them resume. Paused loops finish their current batches,
// and the links then fill up until the senders block.
func (in *Inlet) Pause(on bool) {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.pause.IsOn = on
	in.mu.WakeDispatcher() // Run wakes the handler loops
}

// LimitCalls caps the number of calls that the role makes. remaining returns how many more records may get a call, and
// the inlet never lets its handlers have more records than that at a time. remaining is called with the inlet's lock
// held.
func (in *Inlet) LimitCalls(remaining func() int64) {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.quota.Remaining = remaining
}

// SetRate sets the rate limit for the records that are taken from now on.
func (in *Inlet) SetRate(r datapath.Rate) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.rate.Rate == r {
		return
	}
	in.rate.Set(r)
	if r.PerSecond > 0 { // lower the credit, so that few records queue here
		// MinTotal, the least credit that the inlet grants to all senders together, normally follows from Capacity, the number of
		// records that the role handles concurrently. Derive it from the records of one second instead, if those are fewer.
		// link.MaxLANCredit, the largest credit on a local network, caps that number.
		in.credit.MinTotal = link.NewCreditPool(min(in.cfg.Capacity, int(math.Ceil(min(r.PerSecond, link.MaxLANCredit))))).MinTotal
		in.credit.Total = in.credit.MinTotal
	}
}

// Halt halts the role if it is slow. HaltNone resumes it. In a merge, any other mode also suspends the timeout for
// missing parts, even if the role is cheap.
func (in *Inlet) Halt(mode datapath.Halt) {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.halt.Request(mode)
}

// StopIntake permanently stops the role from taking records, even if it is cheap. The role finishes the records that it
// has taken, and then counts as halted with HaltHolding. StopIntake takes no lock, so any callback may call it.
func (in *Inlet) StopIntake() { in.halt.StopIntake() }

// HaltStatus reports the progress of an inlet's halt.
type HaltStatus struct {
	// Halt is the mode in which the role has halted. It is HaltNone if the role is cheap and StopIntake was not
	// called, or if the role has never received a record.
	Halt datapath.Halt
	// Works is true while the role is still busy: a handler has records and is not merely waiting for credit, or
	// outputs are still being written to the output journal, which stores the results of slow calls for reuse.
	Works bool
}

// HaltStatus returns the progress of the halt. Once no handler is busy, it blocks until the output journal is flushed
// or ctx is done.
func (in *Inlet) HaltStatus(ctx context.Context) HaltStatus {
	if in.cfg.Outlet != nil {
		in.cfg.Outlet.FlushMarks() // The sinks need current marks for Inlet.Ahead.
	}
	in.mu.Lock()
	// The role is busy if a handler is working on a batch whose outputs go to the output journal, or on a task stolen from
	// another node. It is also busy if more handler goroutines (loops) are active than are blocked waiting for credit.
	hasUnblockedLoop := in.pool.Loops-in.pool.Idle > in.pool.Meter.BlockedEmitters()
	st := HaltStatus{Works: in.journal.IsBusy() || in.stealer.remoteExecutions > 0 || hasUnblockedLoop}
	stopped := in.halt.IsIntakeStopped()
	// A record is acked only when its dead letters are stored. Those for PortDead may be waiting for a halted role instead.
	st.Works = st.Works || stopped && in.role.DeadLetters.Pending() > 0 && !in.role.DeadLetters.UsesPort()
	// Report a halt only if the role has received records: some are queued, or a handler has had some.
	if _, hasQueued := in.queuedSince(); stopped || in.halt.IsActive() && (hasQueued || in.pool.Bytes > 0) {
		st.Halt = datapath.HaltReturning
		if in.halt.Allowance(in.intakeState()) == 0 {
			st.Halt = datapath.HaltHolding
		}
	}
	store := in.journal.Store
	in.mu.Unlock()
	if store != nil && st.Halt != datapath.HaltNone && !st.Works {
		st.Works = store.Flush(ctx) != nil
	}
	return st
}

// Halted reports whether the role has stopped starting calls.
func (in *Inlet) Halted() bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.halt.IsActive() || in.halt.IsIntakeStopped()
}
