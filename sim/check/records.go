package check

import (
	"slices"
	"time"

	"weir/topology"
)

// recordRules checks what happens to records: none is lost or made up, all are acked in time, no node holds one in the end, and
// only nodes with a role's tag work on them.
type recordRules struct {
	c      *check
	quiet  *quiet
	parts  []*partSeen                // by index
	stores map[topology.NodeID]uint32 // files of sinks, numbered
	gens   map[opener]uint64          // generations of the sources
	left   []*Event                   // of nodes that hold records in the end
	over   *Event
	back   bool // a recovery may have taken the log back
}

// partSeen is one partition of a tap.
type partSeen struct {
	name     string
	opened   *Event // the last opening
	opens    uint64
	readAll  bool // since it was opened last
	outcome  Outcome
	records  []recordSeen
	lastRead time.Duration
}

// recordSeen is one root.
type recordSeen struct {
	leaves  []uint64 // numbers of its outputs that sinks wrote, and of its dead letters, each once
	kept    []kept   // its copies in the files of sinks at the end
	letters []uint64 // its dead letters that nodes keep at the end
	gens    []uint64 // generations of sources that read it, and the IDs with which replays brought it
	readIn  uint64   // the last opening that read it; 0: none
	ackedIn uint64   // the last opening that was told of its ack; 0: none
}

// kept is a record in a file.
type kept struct {
	leaf  uint64
	store uint32
}

func newRecordRules(c *check, q *quiet) *recordRules {
	return &recordRules{c: c, quiet: q, stores: make(map[topology.NodeID]uint32), gens: make(map[opener]uint64)}
}

func (r *recordRules) see(e *Event) {
	switch e.Kind {
	case EventOpened:
		r.opened(e)
	case EventRead:
		r.read(e)
	case EventAppended:
		p, _ := r.find(e)
		p.readAll = false
	case EventRecovered:
		r.back = true
	case EventSource:
		r.gens[opener{e.Node, e.Text}] = e.N
	case EventReadAll:
		p, _ := r.find(e)
		p.readAll = p.readAll || e.N == p.opens
	case EventHandled:
		r.c.countIf("I20", r.c.x.Merges[e.Text])
		r.c.countIf("A25", r.c.x.Tagged[e.Text] > 0)
		if tagged := r.c.x.Tagged[e.Text]; tagged > 0 && r.c.x.number(e.Text, e.Node) > tagged {
			r.c.violated("A25", e.At, aboutRecord(e.Record), "%s works on record %s for %s without the tag",
				e.Node, recordName(e.Record), e.Text)
		}
	case EventSunk, EventSalvaged, EventLetter:
		r.sunk(e)
	case EventAcked:
		r.acked(e)
	case EventStored:
		r.stored(e)
	case EventBroken:
		r.c.violated("I2", e.At, subject{}, "%s", e.Text)
	case EventParts:
		r.c.violated("I20", e.At, aboutRecord(e.Record), "%s was given %s", e.Node, e.Text)
	case EventLeft:
		r.left = append(r.left, e)
	case EventOver:
		r.over = e
	case EventKept:
		if r.over != nil { // A replay may drop the dead letters that earlier scans have found.
			_, rec := r.find(e)
			rec.letters = append(rec.letters, e.Leaf)
		}
	case EventReplayed:
		if _, rec := r.find(e); !slices.Contains(rec.gens, e.M) {
			rec.gens = append(rec.gens, e.M)
		}
	}
}

// read notes the generation of a record. Sinks write it once for each, so no run may read what an earlier one has.
func (r *recordRules) read(e *Event) {
	r.c.countIf("I24", r.c.x.Ledgers && !r.back)
	p, rec := r.find(e)
	rec.readIn, p.lastRead = max(rec.readIn, e.N), e.At
	gen := r.gens[opener{e.Node, e.Text}]
	if slices.Contains(rec.gens, gen) {
		return
	}
	if x := &r.c.x; x.Ledgers && len(rec.gens) > 0 && !r.back && !x.Whole[TapOf(e.Text)] {
		r.c.violated("I24", e.At, aboutRecord(e.Record), "%s reads record %s again, in another generation", e.Node, recordName(e.Record))
	}
	rec.gens = append(rec.gens, gen)
}

func (r *recordRules) opened(e *Event) {
	i := int(e.Record >> RecordBits)
	for len(r.parts) <= i {
		r.parts = append(r.parts, &partSeen{})
	}
	p := r.parts[i]
	for _, before := range r.parts {
		if before != p && before.name == e.Text {
			before.opened = nil // another input has replaced it: its records need no ack any more
		}
	}
	p.name, p.opened = e.Text, e
	p.opens = e.N
	p.readAll = false
	p.outcome = r.c.x.Outcomes[TapOf(e.Text)]
	if r.c.x.Live[TapOf(e.Text)] {
		return
	}
	first := int(e.Record & (1<<RecordBits - 1))
	for n := range min(first, len(p.records)) {
		if p.records[n].ackedIn == 0 {
			number := e.Record - uint64(first-n)
			r.c.violated("I3", e.At, aboutRecord(number), "%s reads %s on behind record %s, which is not acked", e.Node, e.Text, recordName(number))
			break
		}
	}
}

// find returns the record of an event. If its partition was never opened, the result is a record that was never
// read.
func (r *recordRules) find(e *Event) (*partSeen, *recordSeen) {
	i, n := int(e.Record>>RecordBits), int(e.Record&(1<<RecordBits-1))
	if i >= len(r.parts) {
		return &partSeen{}, &recordSeen{}
	}
	p := r.parts[i]
	for len(p.records) <= n {
		p.records = append(p.records, recordSeen{})
	}
	return p, &p.records[n]
}

func (r *recordRules) sunk(e *Event) {
	p, rec := r.find(e)
	if slices.Contains(rec.leaves, e.Leaf) {
		return // the promise is about the file
	}
	rec.leaves = append(rec.leaves, e.Leaf)
	r.c.checks["I2"]++
	switch {
	case rec.readIn == 0:
		r.c.violated("I2", e.At, aboutRecord(e.Record), "%s has record %s, which no tap has read", e.Node, recordName(e.Record))
	case p.outcome.Find(e.Leaf) == nil:
		r.c.violated("I2", e.At, aboutRecord(e.Record), "%s has record %s by a path that the graph does not have", e.Node, recordName(e.Record))
	}
}

func (r *recordRules) acked(e *Event) {
	r.c.checks["I1"]++
	p, rec := r.find(e)
	rec.ackedIn = max(rec.ackedIn, e.N)
	if rec.readIn == 0 {
		r.c.violated("I1", e.At, aboutRecord(e.Record), "record %s was acked and never read", recordName(e.Record))
		return
	}
	if path := p.outcome.Missing(e.Record, rec.leaves); path != "" {
		r.c.violated("I1", e.At, aboutRecord(e.Record), "record %s was acked to its tap before it was durable as %s", recordName(e.Record), path)
	}
}

// stored checks that a file has a record only once for each generation in which it was read.
func (r *recordRules) stored(e *Event) {
	p, rec := r.find(e)
	if r.stores[e.Node] == 0 {
		r.stores[e.Node] = uint32(len(r.stores) + 1)
	}
	rec.kept = append(rec.kept, kept{e.Leaf, r.stores[e.Node]})
	n := 0
	for _, k := range rec.kept {
		if k == rec.kept[len(rec.kept)-1] {
			n++
		}
	}
	if most := max(len(rec.gens), 1); r.c.x.Once && n > most && !p.outcome.repeats(e.Record, e.Leaf) {
		r.c.violated("I2", e.At, aboutRecord(e.Record), "the file of %s has record %s %d times, and it was read or replayed in %d generations",
			e.Node, recordName(e.Record), n, most)
	}
}

// checkFound checks that every acked record is in the files of its sinks or a dead letter.
func (r *recordRules) checkFound(e *Event) {
	if e == nil || len(r.stores) == 0 {
		return // the files were not looked at
	}
	for i, p := range r.parts {
		for n := range p.records {
			rec := &p.records[n]
			if rec.ackedIn == 0 {
				continue
			}
			got := slices.Clone(rec.letters)
			for _, k := range rec.kept {
				got = append(got, k.leaf)
			}
			for _, leaf := range rec.leaves {
				if o := p.outcome.Find(leaf); e.N == 0 && o != nil && o.Letter == leaf {
					got = append(got, leaf)
				}
			}
			number := uint64(i)<<RecordBits | uint64(n)
			if path := p.outcome.Missing(number, got); path != "" {
				r.c.violated("I1", e.At, aboutRecord(number), "record %s was acked and is in no sink's file as %s", recordName(number), path)
			}
		}
	}
}

// end checks that all records were read and acked some time after the last fault, if the tap lives and every role
// has a node.
func (r *recordRules) end(at time.Duration) {
	r.checkFound(r.over)
	for role := range r.c.x.Capacity {
		if !r.quiet.serves(role, &r.c.x) {
			return
		}
	}
	r.checkLeft(at)
	for _, p := range r.parts {
		first, n := -1, 0
		var read uint64
		for i := range p.records {
			rec := &p.records[i]
			if rec.readIn > 0 {
				read++
			}
			if rec.readIn == p.opens && rec.ackedIn != p.opens {
				if n++; first < 0 {
					first = i
				}
			}
		}
		since := max(p.lastRead, r.quiet.last)
		excused := r.quiet.disturbed() || at-since < r.c.x.Settle || p.opened == nil || r.quiet.down[p.opened.Node]
		settled := p.readAll && n == 0 // Such a run ends before the deadline, and has kept the promise.
		if r.c.x.Settle == 0 || excused && !settled {
			continue
		}
		r.c.checks["I13"] += read
		if !p.readAll {
			r.c.violated("I13", at, aboutNode(p.opened), "%s has not read all of %s and reads nothing, %v after the last fault and read",
				p.opened.Node, p.name, at-since)
		}
		if n > 0 {
			number := p.opened.Record&^(1<<RecordBits-1) | uint64(first)
			r.c.violated("I13", at, aboutRecord(number), "%d records of %s are not acked %v after the last fault and read; the first is %s",
				n, p.name, at-since, recordName(number))
		}
	}
}

// checkLeft checks that no node holds a record long after the last fault and read.
func (r *recordRules) checkLeft(at time.Duration) {
	since := r.quiet.last
	for _, p := range r.parts {
		since = max(since, p.lastRead)
	}
	early := r.quiet.disturbed() || at-since < r.c.x.Settle
	if r.c.x.Settle == 0 || early && len(r.left) > 0 {
		return
	}
	r.c.checks["I22"]++
	for _, e := range r.left {
		r.c.violated("I22", at, aboutNode(e), "%s holds %d bytes of records, %v after the last fault and read", e.Node, e.N, at-since)
	}
}

func aboutRecord(n uint64) subject { return subject{record: &n} }
