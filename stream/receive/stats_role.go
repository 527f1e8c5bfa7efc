package receive

import (
	"math"
	"time"

	"weir/stream/datapath"
)

// rateLookahead is how far ahead the tokens of a rate limit are counted as free capacity.
const rateLookahead = 50 * time.Millisecond

// Occupancy returns the current load. wantsInput tells it that the role's program has read all the input that it was
// given.
func (in *Inlet) Occupancy(wantsInput bool) datapath.Occupancy {
	in.mu.Lock()
	defer in.mu.Unlock()
	p := &in.pool
	o := datapath.Occupancy{Busy: p.BusyRecords, Handled: p.Handled, Service: p.ServiceTime, Rate: in.rate.PerSecond}
	// p.Meter.Handlers is the number of handlers, such as processes of a program, that work in parallel. Two limits apply
	// to the records that they can have in total: the number of goroutines that may call them (MaxLoops), and the role's
	// configured Capacity.
	o.Free = estimateFreeCapacity(p.BusyRecords, p.Meter.Handlers, min(p.MaxLoops(), in.cfg.Capacity), wantsInput)
	if o.Rate > 0 {
		o.Free = int(min(float64(o.Free), math.Ceil(o.Rate*rateLookahead.Seconds())))
	}
	for i := range in.keyed.slots {
		o.WaitingForOrder += len(in.keyed.slots[i].records)
	}
	return o
}

// estimateFreeCapacity estimates how many more records could start. The handlers, usually processes of a program, have
// busyRecords records between them, and may have up to maxRecords. weir cannot see whether a process works on several
// records concurrently, and assumes so only if it keeps reading more input (wantsInput).
func estimateFreeCapacity(busyRecords, handlers, maxRecords int, wantsInput bool) int {
	if wantsInput && busyRecords >= handlers && handlers < maxRecords {
		// All handlers are busy, yet they read more. Allow at least one more record, and more than that once the
		// handlers have over two records each.
		return min(max(busyRecords-2*handlers, 1), maxRecords-busyRecords)
	}
	// If there are more records than handlers, the excess is either being processed concurrently or still unread. Guess
	// that the unread ones are at most one for each handler, or a quarter of all records if that is more.
	return max(handlers-busyRecords, -max(handlers, busyRecords/4))
}

// LongestCall returns the longest time that the handler has taken for a batch, and whether the role counts as slow.
func (in *Inlet) LongestCall() (took time.Duration, slow bool) {
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.callCost.LongestCall, in.callCost.IsSlow()
}
