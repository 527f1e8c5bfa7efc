package check

import "sort"

// seenPage is how many records a sink forgets at once (stream/seen.go).
const seenPage = 64

// seenRules checks that a sink remembers no more roots than were not acked when the tap read the newest of them.
// Every link carries a mark before the records that were read after it, so this is true during faults too.
// Only the newest generation of a source is checked, because the marks of older ones are not sent on.
type seenRules struct {
	c        *check
	reading  map[opener]*reading // the last
	readings map[numbering][]*reading
	newest   map[uint64]uint64 // generation, by source
}

// numbering is a generation of a source.
type numbering struct{ source, gen uint64 }

// reading is one run of a source. Several runs may share a numbering, and read the same root.
type reading struct {
	partition string
	next      uint64 // the root that is read next
	marks     []markSent
}

// markSent is a low-water mark, and the root to be read next when it was sent.
type markSent struct{ next, low uint64 }

func newSeenRules(c *check) *seenRules {
	return &seenRules{
		c: c, reading: make(map[opener]*reading), readings: make(map[numbering][]*reading), newest: make(map[uint64]uint64),
	}
}

func (r *seenRules) see(e *Event) {
	of, from := numbering{e.Record, e.N}, opener{e.Node, e.Text}
	switch e.Kind {
	case EventSource:
		rd := &reading{partition: e.Text, next: e.M, marks: []markSent{{e.M, 0}}} // no mark was sent yet
		r.reading[from] = rd
		r.readings[of] = append(r.readings[of], rd)
		r.newest[e.Record] = e.N
	case EventRead:
		if rd := r.reading[from]; rd != nil {
			rd.next++
		}
	case EventLowWater:
		if rd := r.reading[from]; rd != nil {
			rd.marks = append(rd.marks, markSent{rd.next, e.M})
		}
	case EventSeen:
		if r.newest[e.Record] == e.N && !r.c.x.late(e.Node) {
			r.seen(e, r.readings[of])
		}
	}
}

// seen uses the reading with the lowest mark, because the sink may have the newest root of any.
func (r *seenRules) seen(e *Event, of []*reading) {
	r.c.checks["I15"]++
	low, partition := e.M, ""
	for _, rd := range of {
		if e.M > rd.next || e.M <= rd.marks[0].next {
			continue // it did not read that root
		}
		if l := rd.low(e.M - 1); l < low {
			low, partition = l, rd.partition
		}
	}
	if most := e.M - low + seenPage - 1; partition != "" && uint64(e.Roots) > most {
		r.c.violated("I15", e.At, aboutNode(e), "%s remembers %d roots of %s: %d were not acked when it read the newest of them",
			e.Node, e.Roots, partition, e.M-low)
	}
}

// low returns the mark that all nodes had got when the root was read. The last one may not have been sent yet.
func (rd *reading) low(root uint64) uint64 {
	n := sort.Search(len(rd.marks), func(i int) bool { return rd.marks[i].next > root })
	return rd.marks[max(n-2, 0)].low
}
