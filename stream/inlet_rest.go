package stream

import (
	"cmp"
	"fmt"
	"io"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"weir/stream/wire"
	"weir/topology"
)

// What an inlet tells of itself, and what it is told while it runs.

// Pause stops the handler loops from taking records, or lets them go on. They finish what they have, and the links fill
// until the senders wait.
func (in *Inlet) Pause(on bool) {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.paused = on
	in.more.Signal() // it wakes who handles
}

// lowWater notes a low-water mark, and passes it on when it is new.
func (in *Inlet) lowWater(m wire.LowWater) {
	in.mu.Lock()
	if g := in.gather; g != nil && g.Timeout > 0 && g.pushedOut(genID{m.Source, m.Gen}) {
		g.forget() // m takes the place of a mark, and only that mark says that the forks of its generation are acked
	}
	fresh := in.lowWaters.note(m)
	if fresh && in.gather != nil {
		in.gather.lowWater(m)
	}
	in.mu.Unlock()
	if !fresh {
		return
	}
	if in.cfg.OnLowWater != nil {
		in.cfg.OnLowWater(m)
	}
	if in.cfg.Outlet != nil {
		in.cfg.Outlet.SendLowWater(m)
	}
}

// measure tells the meter how much of the role is at work: handler loops or records, whichever leaves less room. The caller has mu.
func (in *Inlet) measure(now time.Time) {
	loops := in.loops - in.idle
	part := float64(loops) / float64(in.most())
	if !in.cfg.Serial {
		part = max(part, float64(in.busy)/float64(in.cfg.Capacity))
	}
	in.meter.set(now, min(loops, in.meter.handlers), min(part, 1))
}

// Times returns how long the role's handlers have worked, waited and rested.
func (in *Inlet) Times() Times { return in.meter.now() }

// InletStats is what an inlet counts.
type InletStats struct {
	Handled     uint64 // records
	Bytes       uint64 // that handlers got
	Dead        uint64 // letters made
	DeadWaiting int    // letters that have no place yet
	Stuck       int    // handlers that made no progress for too long and have not returned
	Hangs       bool   // Stuck is as many handlers as the role may have: it takes few records, or none
	Waits       string // why records are tried again later; "" where none is
	Rests       bool   // records wait for the rate
}

// Stats returns the counts.
func (in *Inlet) Stats() InletStats {
	in.mu.Lock()
	defer in.mu.Unlock()
	return InletStats{
		Handled: in.handled, Dead: in.dead.Load(), DeadWaiting: len(in.letters), Stuck: in.stuck, Hangs: in.stuck >= in.most(),
		Bytes: in.bytes, Waits: cmp.Or(in.waits.text(), in.slots.backsOff()), Rests: in.pace.rests && len(in.queue) > 0,
	}
}

// hello is what the receiver of a link knows of it.
func (r *Receiver) helloOf() Hello {
	return Hello{
		Link:       topology.Link{Pipeline: r.hello.Pipeline, Edge: r.key.edge, From: r.key.from},
		Boot:       r.hello.Boot,
		Generation: r.hello.Generation,
		Epoch:      r.hello.Epoch,
	}
}

// watch tells the hooks how far a link is; the caller has mu.
func (in *Inlet) watchLink(kind EventKind, r *Receiver) {
	if h := in.cfg.Hooks; h != nil {
		h.Watch(Event{Kind: kind, Hello: r.helloOf(), Lo: r.taken, Hi: r.limit})
	}
}

// watchDone tells the hooks of records that are about to be acked.
func (r *Receiver) watchDone(lo, hi uint64) {
	if h := r.in.cfg.Hooks; h != nil {
		h.Watch(Event{Kind: EventDone, Hello: r.helloOf(), Lo: lo, Hi: hi})
	}
}

// watch tells the hooks how much of a generation is remembered; the caller has mu.
func (h *SinkHandler) watchSeen(l *generation, source uint64) {
	if w := h.cfg.Hooks; w != nil {
		most, past := l.size()
		w.Watch(Event{Kind: EventSeen, Hello: Hello{Generation: l.gen}, Lo: source, Hi: past, Held: int64(most)})
	}
}

// counted counts the bytes that are read.
type counted struct {
	io.Reader
	n atomic.Uint64
}

func (c *counted) Read(p []byte) (int, error) {
	n, err := c.Reader.Read(p)
	c.n.Add(uint64(n))
	return n, err
}

// busy reports whether bytes came since the receiver had read before, or records are here that no handler has.
func (r *Receiver) busy(before uint64) bool {
	if r.bytes.n.Load() != before {
		return true
	}
	r.in.mu.Lock()
	defer r.in.mu.Unlock()
	return r.taken < r.next || r.inLines > 0 || r.in.gather.full()
}

func (g *group) orphan(uint64) bool { return g.abandoned.Load() }

func (r *Receiver) orphan(seq uint64) bool {
	cancelled := r.cancelled.Load()
	return cancelled != nil && cancelled.has(seq)
}

// cancel notes all link seqs for whose acks the sender does not wait. The caller has the inlet's mu.
func (r *Receiver) cancel(seqs ranges) {
	r.cancelled.Store(&seqs)
	if g := r.in.gather; g != nil {
		g.dropOrphans()
	}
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

func (p part) awaited() bool { return !p.t.orphan() }

// onlyOrphans reports whether the group is not acked, and nobody waits for its ack.
func (g *group) onlyOrphans() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return !g.acked && // once it is, its trees serve other records
		!slices.ContainsFunc(g.parts, part.awaited) && !slices.ContainsFunc(g.displaced, part.awaited) &&
		!slices.ContainsFunc(g.late, func(t *tree) bool { return !t.orphan() })
}

// restore gives the displaced parts their places back, unless they are orphans. A late part of an earlier attempt may have pushed them out.
func (g *group) restore() {
	displaced := g.displaced
	g.displaced = nil
	for _, p := range displaced {
		if p.t.orphan() {
			p.release()
		} else {
			g.add(&p)
		}
	}
}

// keep keeps an output until the handler returns. The caller has the batch's mu.
func (e *emitter) keep(o *Out) error {
	most := int(min(e.b.outlet.cfg.Budget.max/gatherShare, math.MaxInt/2)) // half: the sum must not overflow
	records := 1
	if e.b.outlet.ways.Load().cut {
		records = int(Lines(o.Body))
	}
	if e.keptBytes += len(o.Body) + records*waitingBytes; e.keptBytes > most {
		e.nack = Poison(fmt.Errorf("amplification: its outputs have more than %d bytes, a fourth of the memory, before a merge or an order: %s",
			most, lessAmplified))
		return e.nack // an output is lost, whatever the handler makes of the error
	}
	if e.has {
		e.kept = append(e.kept, e.held)
		e.buf = nil // the kept output has it
	}
	e.hold(o)
	return nil
}

// placed appends the outputs of a record, with their places, or a void.
func (e *emitter) placed(items []item) []item {
	if e.has {
		e.kept = append(e.kept, e.held)
	}
	ways := e.b.outlet.ways.Load()
	counts := func(o *Out) bool { return ways.count == 0 || slices.Contains(ways.ports, o.Port) }
	total := 0
	for i := range e.kept {
		if counts(&e.kept[i]) {
			total++
		}
	}
	var all *family
	if total > 1 {
		all = newFamily()
	}
	n, last := 0, lastOutput(e.kept)
	for i := range e.kept {
		var it item
		if e.kept[i].Port == PortErr {
			it = e.errItem(&e.kept[i])
		} else {
			it = e.item(&e.kept[i], i-e.errs, i == last)
		}
		if counts(&e.kept[i]) {
			it.at = place{of: e.trail, note: e.notes[i], void: voidNothing, n: n, last: n == total-1, family: all}
			if all != nil {
				all.add(&it)
			}
			n++
		}
		items = append(items, it)
	}
	if total == 0 && e.trail != nil && !e.b.outlet.cfg.Hooks.Has(BugNoVoid) {
		it := e.item(&Out{}, 0, true)
		it.at = place{of: e.trail, none: true, void: voidNothing, last: true}
		items = append(items, it)
	}
	return items
}
