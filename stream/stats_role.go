package stream

import (
	"math"
	"time"
)

// Times is the utilization of a role on one node: how long its handlers have been busy, blocked and idle. Here each of
// the role's concurrent workers counts as one handler. While the role has n handlers, the sum of the three times grows
// by n seconds per second. The Times of a role's nodes can be added up.
type Times struct {
	Handlers int           `json:"handlers"` // current number; for a tap, the partitions being read
	Busy     time.Duration `json:"busy"`     // handling records, or reading in a tap
	Blocked  time.Duration `json:"blocked"`  // waiting for credit or memory
	Idle     time.Duration `json:"idle"`     // waiting for input

	// Paced is the time during which the role's rate limit allowed no further record. It is included in the other times.
	Paced time.Duration `json:"paced,omitempty"`
}

// Plus returns the sum of t and other.
func (t Times) Plus(other Times) Times {
	return Times{t.Handlers + other.Handlers, t.Busy + other.Busy, t.Blocked + other.Blocked, t.Idle + other.Idle, t.Paced + other.Paced}
}

// Since returns how much the times have grown since an earlier snapshot.
func (t Times) Since(earlier Times) Times {
	return Times{t.Handlers, t.Busy - earlier.Busy, t.Blocked - earlier.Blocked, t.Idle - earlier.Idle, t.Paced - earlier.Paced}
}

// Times returns how long the sources of a tap have been reading, blocked and idle.
func (o *Outlet) Times() Times { return Times(o.meter.Snapshot()) }

// rateLookahead is how far ahead the tokens of a rate limit are counted as free capacity.
const rateLookahead = 50 * time.Millisecond

// Occupancy describes the current load of an inlet, and how many more records it could start.
type Occupancy struct {
	Busy int // records that are in handlers
	// Free is the number of records that could start now. It is negative if the role is overloaded: -n means that n of the
	// Busy records were passed to a program that has not started on them yet.
	Free int
	// WaitingForOrder is the number of queued records that must wait for earlier ones, because they have the same key or the role
	// is ordered.
	WaitingForOrder int
	Handled         uint64        // records handled so far
	Service         time.Duration // service time: how long a handler has recently needed for each record
	Rate            float64       // rate limit in records per second; 0 if there is none
}

// Occupancy returns the current load. wantsInput tells it that the role's program has read all the input that it was
// given.
func (in *Inlet) Occupancy(wantsInput bool) Occupancy {
	in.mu.Lock()
	defer in.mu.Unlock()
	p := &in.pool
	o := Occupancy{Busy: p.BusyRecords, Handled: p.Handled, Service: p.ServiceTime, Rate: in.rate.PerSecond}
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

// Queued returns, for each downstream role, the number of records that are waiting for a handler. Records that wait for
// a retry are not counted.
func (o *Outlet) Queued() map[string]int {
	o.mu.Lock()
	defer o.mu.Unlock()
	queued := make(map[string]int, len(o.edges))
	for _, e := range o.edges {
		// Count the records that are unsent and not waiting for a retry or in quarantine. The loop then adds those that were
		// sent, but that no handler has taken yet.
		n := e.unackedCount() - e.inflight - len(e.plain.retries) - e.quarantine.queuedCount()
		for _, s := range e.senders {
			n += int(s.link.Untaken())
		}
		queued[e.spec.To] += n
	}
	return queued
}

// LongestCall returns the longest time that the handler has taken for a batch, and whether the role counts as slow.
func (in *Inlet) LongestCall() (took time.Duration, slow bool) {
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.callCost.LongestCall, in.callCost.IsSlow()
}
