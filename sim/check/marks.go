package check

import (
	"math/big"
	"time"

	"weir/topology"
)

// markRules checks, for each generation of a source, that its low-water mark never falls and never passes an un-acked record.
type markRules struct {
	c       *check
	openers map[opener]*openingSeen
	sources map[sourceKey]*sourceSeen
	pending []markSeen // an ack of the same time may come after the mark in the history
}

// markSeen is a mark with the source that set it. A tap can start the same generation again at the same time.
type markSeen struct {
	Event
	source *sourceSeen
}

type opener struct {
	node      topology.NodeID
	partition string
}

// openingSeen is one opening of a partition: its records from the first on.
type openingSeen struct {
	first uint64
	acked big.Int // a bit for each record
	low   uint64  // all below are acked
}

// sourceKey is a source on one node. Two nodes may read a shared partition for a short time.
type sourceKey struct {
	node        topology.NodeID
	source, gen uint64
}

type sourceSeen struct {
	partition string
	opening   *openingSeen
	next      uint64 // the source's number of the opening's first record
	mark      uint64
}

func newMarkRules(c *check) *markRules {
	return &markRules{c: c, openers: make(map[opener]*openingSeen), sources: make(map[sourceKey]*sourceSeen)}
}

func (r *markRules) see(e *Event) {
	if len(r.pending) > 0 && r.pending[0].At < e.At {
		r.judge()
	}
	switch e.Kind {
	case EventOpened:
		r.openers[opener{e.Node, e.Text}] = &openingSeen{first: e.Record}
	case EventAcked:
		if o := r.openers[opener{e.Node, e.Text}]; o != nil && e.Record >= o.first { // an older opening may still get acks
			o.acked.SetBit(&o.acked, int(e.Record-o.first), 1)
			for o.acked.Bit(int(o.low)) == 1 {
				o.low++
			}
		}
	case EventSource:
		r.sources[sourceKey{e.Node, e.Record, e.N}] = &sourceSeen{partition: e.Text, opening: r.openers[opener{e.Node, e.Text}], next: e.M}
	case EventLowWater:
		r.pending = append(r.pending, markSeen{*e, r.sources[sourceKey{e.Node, e.Record, e.N}]})
	}
}

func (r *markRules) judge() {
	for i := range r.pending {
		e := &r.pending[i]
		s := e.source
		if s == nil || s.opening == nil {
			continue
		}
		r.c.checks["I3"]++
		number := s.opening.first + s.opening.low
		switch {
		case e.M < s.mark:
			r.c.violated("I3", e.At, subject{}, "the mark of %s fell from %d to %d", s.partition, s.mark, e.M)
		case e.M > s.next+s.opening.low:
			r.c.violated("I3", e.At, aboutRecord(number), "the mark of %s is %d, and record %s is not acked", s.partition, e.M, recordName(number))
		}
		s.mark = e.M
	}
	r.pending = r.pending[:0]
}

func (r *markRules) end(time.Duration) { r.judge() }
