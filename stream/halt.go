package stream

import (
	"context"
	"errors"
	"time"

	"weir/internal/base/wait"
)

// How a slow role halts: it begins no call, and finishes those under way. The records that it has not begun are never acked, so they
// go to another node, or the next run reads them again.

// Halt is what a slow role does with the records that it has not begun.
type Halt int

const (
	// HaltNone handles them.
	HaltNone Halt = iota
	// HaltReturning gives them back to their senders, for other nodes. It holds them if they are keyed or gathered.
	HaltReturning
	// HaltHolding leaves them in the queue.
	HaltHolding
)

// errHalted is the reason of a record whose work the halt has prevented or cut short.
var errHalted = Retry(0, haltError{})

// haltError is a cancellation, so nobody logs it.
type haltError struct{}

func (haltError) Error() string     { return "the role has halted" }
func (haltError) Is(err error) bool { return err == context.Canceled }

// halt is the state of an inlet's halt. The inlet's mu guards it.
type halt struct {
	asked   Halt
	stopped context.Context // It is done while the role begins no call.
	stop    context.CancelFunc
	highest map[genID]uint64 // A sink has got no root above this one.
}

// stops reports whether the role begins no call.
func (h *halt) stops() bool { return h.asked != HaltNone && h.stopped.Err() != nil }

// Halt halts the role if it is slow, or ends that. A role that merges stops the clock of its timeout in any case.
func (in *Inlet) Halt(how Halt) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.halt.asked == how {
		return
	}
	in.halt.asked = how
	in.renewHalt()
	in.more.Signal()
}

// reviewHalt follows a new measure: a role that was not measured may have proved cheap. The caller has mu.
func (in *Inlet) reviewHalt() {
	if in.halt.asked != HaltNone {
		in.renewHalt()
		in.more.Signal()
	}
}

func (in *Inlet) renewHalt() {
	h := &in.halt
	stops := h.asked != HaltNone && in.slow()
	if h.stopped == nil || !stops && h.stopped.Err() != nil {
		h.stopped, h.stop = context.WithCancel(context.Background())
	}
	if stops && h.stopped.Err() == nil {
		h.stop()
		for _, t := range in.share.tasks {
			wait.Notify(t.changed)
		}
	}
}

// holds reports whether the halt leaves records in the queue. The caller has mu.
func (in *Inlet) holds() bool {
	return in.halt.stops() && (in.halt.asked == HaltHolding || in.intake != plainIntake{})
}

// stopped returns a context that is done while the role begins no call.
func (in *Inlet) stopped() context.Context {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.renewHalt()
	return in.halt.stopped
}

// Sleep is for a handler that waits before a further call. ctx is the handler's. After an error the handler must begin no call, and
// return that error, as from Pace.
func Sleep(ctx context.Context, d time.Duration) error {
	in, ok := ctx.Value(paceKey{}).(*Inlet)
	if !ok {
		_ = wait.Sleep(ctx, d)
		return context.Cause(ctx)
	}
	stopped := in.stopped()
	if d > 0 {
		timer := time.NewTimer(d)
		defer timer.Stop()
		select {
		case <-timer.C:
		case <-stopped.Done():
		case <-ctx.Done():
		}
	}
	if ctx.Err() == nil && stopped.Err() != nil {
		return errHalted
	}
	return context.Cause(ctx)
}

// halted reports whether the halt has kept the handler from a record of the batch.
func (b *Batch) halted() bool {
	for _, e := range b.emitters[:b.Len()] {
		if e.nack != nil && errors.Is(e.nack, errHalted) {
			return true
		}
	}
	return false
}

// HaltStatus says how far an inlet is with its halt.
type HaltStatus struct {
	// Halt is how the role has halted. It is HaltNone if the role is cheap, or has never had a record.
	Halt Halt
	// Works says that a handler has records, and does not only wait for credit. So it does while outputs are on their way to the journal.
	Works bool
}

// HaltStatus returns the status. Once no handler works, it waits until the journal has their outputs, or ctx is done.
func (in *Inlet) HaltStatus(ctx context.Context) HaltStatus {
	in.mu.Lock()
	m := in.pool.meter
	m.mu.Lock()
	st := HaltStatus{Works: in.cost.journalled+in.share.errands > 0 || in.pool.loops-in.pool.idle > m.waiting}
	m.mu.Unlock()
	if _, some := in.waiting(); in.halt.stops() && (some || in.pool.bytes > 0) {
		st.Halt = HaltReturning
		if in.holds() {
			st.Halt = HaltHolding
		}
	}
	store := in.cost.store
	in.mu.Unlock()
	if store != nil && st.Halt != HaltNone && !st.Works {
		st.Works = store.Flush(ctx) != nil
	}
	return st
}

// FlushBuffer asks a sink that buffers to store what it has.
func (in *Inlet) FlushBuffer() {
	if in.cfg.OnFlush != nil {
		in.cfg.OnFlush()
	}
}

// noteRoots notes the newest roots of a batch that a sink gets. The caller has mu.
func (in *Inlet) noteRoots(b *Batch) {
	h := &in.halt
	if h.highest == nil || len(h.highest) >= sourcesMax {
		h.highest = make(map[genID]uint64)
	}
	for i := 0; i < b.Len(); {
		first := &b.Records[i].ID
		gen := genID{first.Source, first.Gen}
		seq := h.highest[gen]
		for ; i < b.Len() && b.Records[i].ID.Gen == first.Gen; i++ {
			seq = max(seq, b.Records[i].ID.Seq)
		}
		h.highest[gen] = seq
	}
}

// Ahead reports whether a sink may have stored a result of a record that its tap would read again after a restart.
func (in *Inlet) Ahead() bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	marks := in.lowWaters
	if in.gather != nil {
		marks = in.gather.marks
	}
	for gen, seq := range in.halt.highest {
		if seq >= marks.next(gen) {
			return true
		}
	}
	return false
}

// Halted reports whether the role begins no call.
func (in *Inlet) Halted() bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.halt.stops()
}
