package stream

import (
	"maps"
	"time"

	"weir/stream/wire"
)

// gatherIntake is the intake of a role with a merge or an order. It gives each record to the gatherer, and is the gatherer's clock. What
// comes out goes right into the batch that is being filled, or else waits in the line of its slot. The inlet's mu guards it.
type gatherIntake struct {
	*gatherer
	in    *Inlet
	batch *Batch // is being filled; nil: none is
	timed bool   // a timer for Timeout runs
}

func newGatherIntake(in *Inlet) *gatherIntake {
	g := &gatherIntake{in: in}
	g.gatherer = newGatherer(&in.cfg, in.lowWaters, g)
	return g
}

// fill takes the queue first, since its records may go right into the batch.
func (g *gatherIntake) fill(b *Batch, now time.Time) {
	g.batch = b
	g.in.takeQueued(b, now)
	g.batch = nil
	g.in.slots.takeReady(b)
	if b.suspects && b.Len() > 0 && b.Records[0].Attempt <= g.in.cfg.Attempts { // A condemned record gets no further trial.
		g.in.slots.trials.begin(b, now)
	}
}

func (g *gatherIntake) admit(bl *block, _ *Batch) bool {
	g.add(bl)
	return true
}

func (g *gatherIntake) retry(b *Batch, i int, n wire.Nack) {
	w := g.in.slots.nextAttempt(b, i, n)
	w.r = nil // it stays when its link ends, as the records behind it do
	if w.g = b.emitters[i].group; w.g != nil {
		w.g.hold()
	}
	b.again = append(b.again, w)
}

// takes allows a record into the batch that is being filled if no other waits before it.
func (g *gatherIntake) takes(r *wire.Record) bool {
	b, sl := g.batch, &g.in.slots.all[r.Slot]
	return b != nil && !b.lone && len(sl.line) == 0 && sl.busy == 0 && r.Attempt == 1 && !g.in.cfg.once() && trail(r.Trail).tombstone() == 0 &&
		!r.Suspect && b.hasRoom() && !b.otherSource(r)
}

func (g *gatherIntake) handNow(r *wire.Record, t *tree, bl *block, parts *group) {
	g.in.slots.begin(r, g.batch)
	g.batch.add(r, t)
	if bl != nil {
		g.batch.blocks = append(g.batch.blocks, bl)
	}
	if parts != nil {
		g.batch.addParts(parts)
	}
}

func (g *gatherIntake) lineUp(w waiting) { g.in.slots.lineUp(w) }

// wantTick sets the timer, unless it runs. The clock stands while the role has a backlog: the missing parts may be in it, unread.
func (g *gatherIntake) wantTick() {
	if g.timed || g.Timeout == 0 {
		return
	}
	g.timed = true
	in := g.in
	in.after(max(g.Timeout/timeoutTicks, time.Millisecond), func() {
		switch g.timed = false; {
		case in.closed:
		case in.paused || in.halt.asked != HaltNone || in.slots.full() || len(in.queue) > 0 && time.Since(in.queue[0].at) > patience:
			g.wantTick()
		default:
			g.tick(maps.Keys(in.links))
		}
	})
}

// addParts gives the last record the parts of a fork.
func (b *Batch) addParts(x *group) {
	i := len(b.Records) - 1
	b.emitters[i].group = x
	b.shares[i].of = mergedLineage(x.real)
	b.Records[i].KeySlot = 0 // The slot of a fork says nothing about a key.
	from := len(b.parts)
	for k := range x.real {
		p := &x.real[k]
		b.parts = appendRecord(b.parts, &p.rec, p.t)
		b.parts[len(b.parts)-1].restoreFrom()
		b.bytes += len(p.rec.Body)
		if p.bl != nil {
			b.blocks = append(b.blocks, p.bl)
		}
	}
	b.Records[i].Parts = b.parts[from:len(b.parts):len(b.parts)]
}
