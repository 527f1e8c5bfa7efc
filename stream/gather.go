package stream

import (
	"time"

	"weir/stream/wire"
)

// Gather has an inlet wait for records that belong together.
type Gather struct {
	// Order gives the handler the records in the order in which their tap read them. Without it, the handler gets the parts of a fork
	// together, as Record.Parts.
	Order bool
	// Any gives the handler also the parts of a fork of which some branch gave nothing. Without it, such a fork is a dead letter.
	Any bool
	// Timeout is how long the parts of a fork wait for the others; 0: for ever. Then those that are missing count as nothing.
	// Time does not count in which records wait for the role, since the missing parts may be among them.
	Timeout time.Duration
}

const (
	// gatherShare is which part of a node's memory the records may have that came of one root or fork: a fourth.
	gatherShare = 4
	// groupsMin is the least number of groups at which a new group makes the gatherer forget the acked ones.
	groupsMin = 1024
	// mergedMax is how many groups a merge with a Timeout has at most before it forgets acked ones above the low-water mark: some 12 MiB.
	mergedMax = 1 << 15
	// cleanEvery is how often the acked ones are forgotten where there are fewer. They may keep the buffers of records that came twice.
	cleanEvery = time.Second
)

// gatherer has the records of an inlet that wait for others. They hold no credit, and no room in the windows of their senders, since what
// they wait for may have to come by the same link. The inlet's mu guards it.
type gatherer struct {
	Gather
	in      *Inlet
	groups  map[groupID]*group
	looked  int // how many groups there were when the acked ones were last forgotten
	spare   []*group
	cleaned time.Time          // when the acked ones were last forgotten, though there are few
	sources map[genID]*readOut // with Order
	last    *readOut           // that of the last record
	ring    *readOut           // the last one that got a ring
	places  int                // of all rings
	ready   int                // bytes of records that wait for a handler only
	timed   bool               // a timer for Timeout runs

	batch          *Batch // is being filled with at most so many records and bytes; nil: none is
	records, bytes int
	part           part // the record that take is working on
}

type groupID struct {
	genID
	seq, fork uint64
}

func newGatherer(in *Inlet) *gatherer {
	return &gatherer{Gather: *in.cfg.Gather, in: in, groups: make(map[groupID]*group), sources: make(map[genID]*readOut)}
}

// full reports whether so much waits for a handler that links are read no further. What waits for other records does not count.
func (g *gatherer) full() bool { return g != nil && g.ready >= sinkBytesMax }

// take takes the peeked record of a block. It goes to a handler when the records are there for which it has to wait.
func (g *gatherer) take(bl *block) {
	bl.rec.Suspect, bl.rec.Lane = false, 0 // such a role has no quarantine and no lanes, whatever a peer says
	if g.Order {
		bl.rec.Keyed, bl.rec.Slot = true, 0 // the records of one slot are handled one at a time
		if g.direct(bl) {
			return
		}
	}
	g.part = part{rec: bl.rec, t: bl.take(), bl: bl}
	p := &g.part
	if bl.r.orphan(p.t.seq) { // its sender has given it to another node meanwhile
		return
	}
	bl.refs.Add(1)
	if g.Order {
		p.steps = trail(p.rec.Trail).steps()
		g.queue(p)
		return
	}
	g.merge(p)
}

// group returns the group of this ID.
func (g *gatherer) group(id groupID) *group {
	if len(g.groups) >= max(groupsMin, 2*g.looked) {
		g.forget()
	}
	x := g.groups[id]
	switch n := len(g.spare); {
	case x != nil:
	case n > 0:
		x, g.spare = g.spare[n-1], g.spare[:n-1]
		g.groups[id] = x
	default:
		x = &group{slabs: &g.in.cfg.Budget.slabs}
		g.groups[id] = x
	}
	return x
}

// forget drops the groups that are acked, and those of roots that are. A group that was handed on early stays as long as its root, since
// the missing parts may still come. With a Timeout the others stay too: a part that comes again alone must not time out.
func (g *gatherer) forget() {
	for id, x := range g.groups {
		over := id.seq < g.in.lowWaters.next(id.genID)
		if over && !x.given {
			x.close()
		}
		switch {
		case !x.free.Load():
		case !over && (x.early || g.Timeout > 0 && len(g.groups) <= mergedMax):
			x.parts, x.real = nil, nil // they pin no buffers
		default:
			delete(g.groups, id)
			if len(g.spare) < groupsMin {
				x.reset()
				g.spare = append(g.spare, x)
			}
		}
	}
	g.looked = len(g.groups)
}

// pushedOut reports whether other generations of a source have all places for marks. Each put is a generation. This one may be a new one.
func (g *gatherer) pushedOut(id genID) bool {
	return g.in.lowWaters.find(id) == nil && len(g.in.lowWaters[id.source]) == marksMax
}

// handIfWhole hands on a group that has all its parts. In an order, the group also waits for the roots before it.
func (g *gatherer) handIfWhole(id groupID, x *group) {
	switch {
	case !x.whole():
	case !g.Order:
		g.complete(x, nil)
	case id.seq < g.sources[id.genID].next: // it comes again
		g.giveRoot(id, x)
	default:
		g.advance(g.sources[id.genID])
	}
}

// hand puts a record into the line for a handler.
func (g *gatherer) hand(w waiting) {
	g.in.slots.all[w.rec.Slot].join(w)
	g.in.countLine(&w, 1)
	g.in.turn(w.rec.Slot)
}

// takes reports whether a record may go right into the batch that is being filled, since no other waits before it.
func (g *gatherer) takes(r *wire.Record) bool {
	b, sl := g.batch, &g.in.slots.all[r.Slot]
	return b != nil && !b.lone && len(sl.line) == 0 && sl.busy == 0 && r.Attempt == 1 && !g.in.once() && trail(r.Trail).void() == 0 &&
		len(b.Records) < g.records && b.bytes < g.bytes &&
		(len(b.Records) == 0 || !g.in.cfg.Serial || r.Source == b.Records[0].ID.Source)
}

// give hands on a record with its own ack.
func (g *gatherer) give(p *part) {
	if g.takes(&p.rec) {
		g.in.begin(&p.rec, g.batch)
		g.batch.add(&p.rec, p.t)
		g.batch.blocks = append(g.batch.blocks, p.bl)
		return
	}
	g.hand(waiting{rec: p.rec, t: p.t, bl: p.bl})
}

// lowWater forgets what waits of roots that are acked.
func (g *gatherer) lowWater(m wire.LowWater) {
	if g.Order {
		g.skip(m)
	}
	if now := time.Now(); now.Sub(g.cleaned) >= cleanEvery {
		g.cleaned = now
		g.forget()
		g.forgetReadOuts()
	}
}

// addWaiting takes a record out of the line. No handler gets a void.
func (b *Batch) addWaiting(w *waiting) {
	if w.bl != nil {
		b.blocks = append(b.blocks, w.bl)
	}
	if trail(w.rec.Trail).void() != 0 {
		b.voids = append(b.voids, void{w.rec, w.t})
		return
	}
	b.add(&w.rec, w.t)
	if w.g != nil {
		b.addParts(w.g)
	}
}

// addParts gives the last record the parts of a fork.
func (b *Batch) addParts(x *group) {
	i := len(b.Records) - 1
	b.emitters[i].group = x
	from := len(b.parts)
	for k := range x.real {
		p := &x.real[k]
		b.parts = appendRecord(b.parts, &p.rec, p.t)
		b.bytes += len(p.rec.Body)
		if p.bl != nil {
			b.blocks = append(b.blocks, p.bl)
		}
	}
	b.Records[i].Parts = b.parts[from:len(b.parts):len(b.parts)]
}
