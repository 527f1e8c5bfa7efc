package stream

import (
	"slices"
	"sort"
	"sync"
	"sync/atomic"

	"weir/stream/wire"
)

// detachedBytes is how much is kept of each body of a group that is too large: enough to see in its dead letter which record it is.
const detachedBytes = 256

// group is the records that came of a fork, or of a root with several, at a role that gathers. They are acked together, when all that
// was made of them is acked. So a sender that has the ack of one knows that the others are done with too (group_done.go).
type group struct {
	parts      []part // in the order of their trails; the inlet's mu guards these until they are handed on
	displaced  []part // those whose places others have taken: they came twice, or are of another attempt
	gaps       int    // places between them, before or behind, where a part is missing
	tombstones int    // parts that are no records
	bytes      int
	over       bool // it needs no more parts: they were done with before
	given      bool // it was handed on
	early      bool // it was handed on before all parts came

	rec     wire.Record // of a fork: what its parts have in common
	real    []part      // of a fork: those that are no tombstones
	refusal error       // why a fork is a dead letter
	keptAs  string      // the name of a fork whose parts are stored for a replay
	ticks   int         // of the clock for Timeout, since its first part came

	slabs  *slabs
	left   atomic.Int32 // trees of handed records that are not acked
	partly atomic.Bool  // some of these trees are acked

	free      atomic.Bool // nothing uses it any more
	abandoned atomic.Bool // nobody waits for its ack

	mu    sync.Mutex
	acked bool
	late  []*tree // of records that came twice, or of an attempt that counts no more
}

// reset makes the group ready for another fork or root.
func (g *group) reset() {
	clear(g.parts) // they pin no buffers
	*g = group{slabs: g.slabs, parts: g.parts[:0]}
}

// part is a record that waits for others. Its slices are parts of the block's buffer.
type part struct {
	rec   wire.Record
	steps steps
	t     *tree
	bl    *block
}

// clash reports whether two parts cannot both be there.
func (p *part) clash(other *part) bool {
	_, how := p.steps.compare(other.steps)
	return how == clashes
}

// place returns where a part belongs: it cannot be beside the parts from one index to below the other.
func (g *group) place(p *part) (from, to int) {
	from = sort.Search(len(g.parts), func(i int) bool {
		before, _ := g.parts[i].steps.compare(p.steps)
		return !before
	})
	to = from
	for from > 0 && g.parts[from-1].clash(p) {
		from--
	}
	for to < len(g.parts) && g.parts[to].clash(p) {
		to++
	}
	return from, to
}

// add puts a part into its place. If it displaces parts of another attempt, those of its own attempt may have room again.
func (g *group) add(p *part) {
	from, to := g.place(p)
	another := from < to && !slices.Equal(g.parts[from].steps, p.steps)
	g.put(p, from, to)
	if another {
		g.displaced = slices.DeleteFunc(g.displaced, func(old part) bool {
			from, to := g.place(&old)
			if from == to {
				g.put(&old, from, to)
			}
			return from == to
		})
	}
}

// put has a part displace those from one index to below the other.
func (g *group) put(p *part, from, to int) {
	for i := from; i <= to; i++ {
		g.gaps -= g.gap(i)
	}
	for i := from; i < to; i++ {
		g.count(&g.parts[i], -1)
		g.displaced = append(g.displaced, g.parts[i])
	}
	if g.refusal != nil {
		p.detach()
	}
	if from == len(g.parts) {
		g.parts = append(g.parts, *p) // the usual case
	} else {
		g.parts = slices.Replace(g.parts, from, to, *p)
	}
	g.count(p, 1)
	g.gaps += g.gap(from) + g.gap(from+1)
}

// count counts a part that comes, or with sign -1 goes.
func (g *group) count(p *part, sign int) {
	g.bytes += sign * (len(p.rec.Body) + waitingBytes)
	if trail(p.rec.Trail).tombstone() != 0 {
		g.tombstones += sign
	}
}

// gap is 1 if something is missing between the i-th part and the one before.
func (g *group) gap(i int) int {
	whole := true
	switch {
	case len(g.parts) == 0:
	case i == 0:
		whole = g.parts[0].steps.first()
	case i == len(g.parts):
		whole = g.parts[i-1].steps.last()
	default:
		_, how := g.parts[i-1].steps.compare(g.parts[i].steps)
		whole = how == joined
	}
	if whole {
		return 0
	}
	return 1
}

// whole reports whether all parts are there.
func (g *group) whole() bool { return g.over || len(g.parts) > 0 && g.gaps == 0 }

// release lets go of the buffer that has the part's body.
func (p *part) release() {
	if p.bl != nil {
		p.bl.release(p.bl.r.in.cfg.Budget)
		p.bl = nil
	}
}

// detach lets go of the part's buffer, and keeps its trail and the start of its body.
func (p *part) detach() {
	p.rec.Trail, p.steps, p.rec.Key = slices.Clone(p.rec.Trail), slices.Clone(p.steps), nil
	p.rec.Body = slices.Clone(p.rec.Body[:min(len(p.rec.Body), detachedBytes)])
	p.release()
}

// seal notes that the group takes no more parts. The displaced ones are acked with it.
func (g *group) seal() {
	g.given = true
	for i := range g.displaced {
		g.displaced[i].release()
		g.late = append(g.late, g.displaced[i].t)
	}
	g.displaced = nil
}

// ack is told that records made of the parts are acked. With the last of them the parts are.
func (g *group) ack(lo, hi uint64) {
	g.partly.Store(true)
	if g.left.Add(-int32(hi-lo)) == 0 {
		g.done()
	}
}

// done acks all parts.
func (g *group) done() {
	g.mu.Lock()
	g.acked = true
	trees := g.late
	g.late = nil
	g.mu.Unlock()
	acks := ackBatch{slabs: g.slabs}
	for i := range g.parts {
		acks.done(g.parts[i].t)
	}
	for _, t := range trees {
		acks.done(t)
	}
	acks.flush()
	g.free.Store(true)
}

// close acks all that came, since nothing more is to be done with it.
func (g *group) close() {
	g.seal()
	g.release()
	g.done()
}

// release lets go of the bodies of all parts.
func (g *group) release() {
	for i := range g.parts {
		g.parts[i].release()
	}
}

// refuse makes the group a dead letter, and lets go of its bodies.
func (g *group) refuse(why error) {
	if g.refusal != nil {
		return
	}
	g.refusal = why
	for i := range g.parts {
		g.parts[i].detach()
	}
}

// hold keeps the buffers of the parts for one more attempt.
func (g *group) hold() {
	for i := range g.real {
		if bl := g.real[i].bl; bl != nil {
			bl.refs.Add(1)
		}
	}
}

// addLate takes a record that came when the group was handed on. It is acked with the others.
func (g *group) addLate(t *tree) {
	g.mu.Lock()
	if !g.acked {
		g.late = append(g.late, t)
		g.mu.Unlock()
		return
	}
	g.mu.Unlock()
	g.slabs.done(t)
}

// fence does nothing: only sources are fenced.
func (g *group) fence() {}

// link returns the link that a record came on, and its link seq; of a group, those of its first part.
func (t *tree) link() (*Receiver, uint64) {
	if g, ok := t.slab.owner.(*group); ok {
		t = g.parts[0].t
	}
	return t.slab.owner.(*Receiver), t.seq
}

// stop tells the sender of a record that the run must stop. Of a group it tells all senders, since the links of some may have ended.
func (t *tree) stop(n wire.Nack) {
	g, ok := t.slab.owner.(*group)
	if !ok {
		n.Code, n.Seq = wire.CodeStop, t.seq
		t.slab.owner.(*Receiver).nack(n)
		return
	}
	g.mu.Lock()
	trees := slices.Clone(g.late)
	g.mu.Unlock()
	for i := range g.parts {
		trees = append(trees, g.parts[i].t)
	}
	for _, part := range trees {
		part.stop(n)
	}
}

func (g *group) orphan(uint64) bool { return g.abandoned.Load() }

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
