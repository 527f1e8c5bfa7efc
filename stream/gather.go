package stream

import (
	"math"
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
	// groupsMin is the least number of groups at which a new group makes the gatherer forget the acked ones.
	groupsMin = 1024
	// mergedMax is how many groups a merge with a Timeout has at most before it forgets acked ones above the low-water mark: some 12 MiB.
	mergedMax = 1 << 15
	// cleanEvery is how often the acked ones are forgotten where there are fewer. They may keep the buffers of records that came twice.
	cleanEvery = time.Second
)

// gatherBytesMax is how much may come of one line: a fourth of the memory, and so little that no sum overflows.
func gatherBytesMax(b *Budget) int { return int(min(b.max/4, math.MaxInt/2)) }

// gatherOutput is where a gatherer puts the records that need wait for no other. gatherIntake is the one of an inlet.
type gatherOutput interface {
	// takes reports whether a record may go to a handler at once.
	takes(r *wire.Record) bool
	// handNow hands on a record that takes has allowed, with the block that has its body or the group that has its parts, if any.
	handNow(r *wire.Record, t *tree, bl *block, parts *group)
	// lineUp has a record wait for a handler.
	lineUp(w waiting)
	// wantTick asks for a call of tick in an eighth of the Timeout.
	wantTick()
}

// gatherer has the records of an inlet that wait for others. They hold no credit, and no room in the windows of their senders, since what
// they wait for may have to come by the same link. A merge completes in merge.go, and an order advances in order.go.
//
// It has no goroutine and no clock. Its inputs are add, noteMark, tick and dropOrphans; its outputs go to out, and its acks to the
// owners of the trees. The scripts in testdata/gather drive it so. In an inlet, the inlet's mu guards it.
type gatherer struct {
	Gather
	out    gatherOutput
	budget *Budget
	hooks  *Hooks
	marks  lowWaters
	keeper *partKeeper // nil: the parts of a fork that is given up are lost

	groups  map[groupID]*group
	looked  int // how many groups there were when the acked ones were last forgotten
	spare   []*group
	cleaned time.Time         // when the acked ones were last forgotten, though there are few
	sources map[genID]*cursor // with Order
	last    *cursor           // that of the last record
	ring    *cursor           // the last one that got a ring
	places  int               // of all rings
	part    part              // the record that add is working on
}

type groupID struct {
	genID
	seq, fork uint64
}

func newGatherer(cfg *InletConfig, marks lowWaters, out gatherOutput) *gatherer {
	return &gatherer{
		Gather: *cfg.Gather, out: out, budget: cfg.Budget, hooks: cfg.Hooks, marks: marks,
		groups: make(map[groupID]*group), sources: make(map[genID]*cursor),
	}
}

// add takes the peeked record of a block. It goes to a handler when the records are there for which it has to wait.
func (g *gatherer) add(bl *block) {
	bl.rec.Lane = 0 // such a role has no lanes, whatever a peer says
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
		x = &group{slabs: &g.budget.slabs}
		g.groups[id] = x
	}
	return x
}

// forget drops the groups that are acked, and those of roots that are. A group that was handed on early stays as long as its root, since
// the missing parts may still come. With a Timeout the others stay too: a part that comes again alone must not time out.
func (g *gatherer) forget() {
	for id, x := range g.groups {
		over := id.seq < g.marks.next(id.genID)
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
	return g.marks.find(id) == nil && len(g.marks[id.source]) == marksMax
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

// give hands on a record with its own ack.
func (g *gatherer) give(p *part) {
	if g.out.takes(&p.rec) {
		g.out.handNow(&p.rec, p.t, p.bl, nil)
		return
	}
	g.out.lineUp(waiting{rec: p.rec, t: p.t, bl: p.bl})
}

// noteMark keeps a low-water mark, and reports whether it is news. It forgets what waits of roots that are acked.
func (g *gatherer) noteMark(m wire.LowWater, now time.Time) bool {
	if g.Timeout > 0 && g.pushedOut(genID{m.Source, m.Gen}) {
		g.forget() // m takes the place of a mark, and only that mark says that the forks of its generation are acked
	}
	if !g.marks.note(m) {
		return false
	}
	if g.Order {
		g.skip(m)
	}
	if now.Sub(g.cleaned) >= cleanEvery {
		g.cleaned = now
		g.forget()
		g.forgetCursors()
	}
	return true
}

// dropAll forgets all records that wait for others, and acks none.
func (g *gatherer) dropAll() {
	clear(g.groups)
	clear(g.sources)
	g.last, g.ring, g.places = nil, nil, 0
}

// dropOrphans forgets the orphans that wait for their turn in an order, and the groups that have only orphans.
func (g *gatherer) dropOrphans() {
	for _, q := range g.sources {
		for i := 0; q.held > 0 && i < len(q.ring); i++ {
			if p := &q.ring[i]; p.t != nil && p.t.orphan() {
				p.release()
				*p = part{}
				q.held--
			}
		}
	}
	for id, x := range g.groups {
		switch {
		case x.onlyOrphans():
			x.abandoned.Store(true)
			delete(g.groups, id) // a part that comes again begins a new group
			if !x.given {
				x.seal()
				x.release()
			}
		case len(x.displaced) > 0:
			x.restore()
			g.handIfWhole(id, x)
		}
	}
}
