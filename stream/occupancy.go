package stream

import (
	"math"
	"time"
)

// rateAhead is the time for which the tokens of a rate count as free handlers.
const rateAhead = 50 * time.Millisecond

// Occupancy says how much more an inlet could start.
type Occupancy struct {
	Busy    int           // records that handlers have
	Free    int           // records that would start at once; negative: so many of Busy wait inside a program
	Lined   int           // records that are taken, and wait for their key or their turn
	Handled uint64        // records so far
	Service time.Duration // of a handler for one record, lately
	Rate    float64       // the most records a second; 0 = no limit
}

// Occupancy looks at the handlers. hungry says that their program has read all that it got.
func (in *Inlet) Occupancy(hungry bool) Occupancy {
	in.mu.Lock()
	defer in.mu.Unlock()
	p := &in.pool
	o := Occupancy{Busy: p.busy, Handled: p.handled, Service: p.service, Rate: in.rate.PerSecond}
	o.Free = freeOf(p.busy, p.meter.handlers, min(p.most(), in.cfg.Capacity), hungry)
	if o.Rate > 0 {
		o.Free = int(min(float64(o.Free), math.Ceil(o.Rate*rateAhead.Seconds())))
	}
	for i := range in.slots.all {
		o.Lined += len(in.slots.all[i].line)
	}
	return o
}

// freeOf is how many more records would start, if procs processes may get most records together. Only by reading on does a process
// show that it works on several at once.
func freeOf(busy, procs, most int, hungry bool) int {
	if hungry && busy >= procs && procs < most {
		return min(max(busy-2*procs, 1), most-busy)
	}
	return max(procs-busy, -max(procs, busy/4)) // How many are unread is a guess.
}

// Queued returns how many records wait for a handler of each role after the outlet. Those that wait for a retry do not count.
func (o *Outlet) Queued() map[string]int {
	o.mu.Lock()
	defer o.mu.Unlock()
	queued := make(map[string]int, len(o.edges))
	for _, e := range o.edges {
		n := e.held() - e.inflight - len(e.plain.retries) - e.quarantine.held()
		for _, s := range e.senders {
			n += int(s.untaken())
		}
		queued[e.edge.To] += n
	}
	return queued
}
