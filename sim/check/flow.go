package check

import "time"

// Flow is a demand on the throughput. Between From and To, the taps must read at least Records records that are acked in time.
// Late acks do not count, so a cluster cannot meet it while a sick node holds on to its share.
type Flow struct {
	From, To time.Duration
	Within   time.Duration // from the first read of a record to its ack
	Records  int
}

// flowRules checks Expect.Flows.
type flowRules struct {
	c     *check
	read  map[uint64]time.Duration // by record: when it was first read
	acked map[uint64]time.Duration // and first acked
}

func newFlowRules(c *check) *flowRules {
	return &flowRules{c: c, read: make(map[uint64]time.Duration), acked: make(map[uint64]time.Duration)}
}

func (r *flowRules) see(e *Event) {
	if len(r.c.x.Flows) == 0 || e.Kind != EventRead && e.Kind != EventAcked || r.c.x.Whole[TapOf(e.Text)] {
		return
	}
	first := r.read
	if e.Kind == EventAcked {
		first = r.acked
	}
	if _, ok := first[e.Record]; !ok {
		first[e.Record] = e.At
	}
}

func (r *flowRules) end(time.Duration) {
	for _, f := range r.c.x.Flows {
		r.c.checks["I25"]++
		n := 0
		for record, acked := range r.acked {
			if read := r.read[record]; f.From <= read && read < f.To && acked-read <= f.Within {
				n++
			}
		}
		if n < f.Records {
			r.c.violated("I25", f.To, subject{from: f.From}, "since %v, %d records were read and acked within %v, and %d are expected",
				f.From, n, f.Within, f.Records)
		}
	}
}
