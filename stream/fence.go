package stream

import (
	"maps"

	"weir/stream/wire"
)

// fencesMax is how many links an inlet remembers, with those that have ended: as many as a cluster has nodes.
const fencesMax = 4096

// fences is the newest generation that an inlet has read of each link, also of links that have ended. So a HELLO that was
// long on its way opens nothing. Pure.
type fences map[linkKey]linkGeneration

// linkGeneration orders the links that a sender opens one after the other: by its boot, then by its count.
type linkGeneration struct{ boot, count uint64 }

func (g linkGeneration) after(h linkGeneration) bool {
	return g.boot > h.boot || g.boot == h.boot && g.count > h.count
}

// pass notes a generation if it is the newest of its link. Otherwise it returns the newest one.
func (f fences) pass(k linkKey, g linkGeneration, live func(linkKey) bool) (newest linkGeneration, ok bool) {
	newest, known := f[k]
	if known && !g.after(newest) {
		return newest, false
	}
	if !known && len(f) >= fencesMax {
		maps.DeleteFunc(f, func(k linkKey, _ linkGeneration) bool { return !live(k) })
	}
	f[k] = g
	return g, true
}

// passed caches the sources of a block whose claims are current, by the low bits of the source.
type passed [8]struct{ source, claim uint64 }

// claims fences off the records of a tap whose source another node reads by now. A claim that it has seen never falls. The inlet's mu
// guards it.
type claims struct {
	cfg  *InletConfig
	seen map[uint64]uint64 // the newest of each source
}

// current reports whether the claim of a block's next record is the newest known one of its source. It checks only records
// that come directly from a tap.
func (c *claims) current(bl *block) bool {
	w := &bl.rec
	if w.Path != bl.r.root && !(w.Keyed && w.Path|1 == partPath(bl.r.root, w.Slot, true)) {
		return true // a hop before has let it pass
	}
	last := &bl.r.passed[w.Source%uint64(len(bl.r.passed))]
	if last.source == w.Source && last.claim == w.Claim {
		return true
	}
	seen, known := c.seen[w.Source]
	newest := seen
	if c.cfg.Claim != nil {
		newest = max(newest, c.cfg.Claim(w.Source))
	}
	if w.Claim < newest {
		return false
	}
	if w.Claim > seen && (known || len(c.seen) < sourcesMax) {
		c.seen[w.Source] = w.Claim
	}
	last.source, last.claim = w.Source, w.Claim
	if h := c.cfg.Hooks; h != nil {
		h.Watch(Event{Kind: EventClaimed, Hello: bl.r.helloOf(), Lo: w.Source, Hi: w.Claim})
	}
	return true
}

// bar refuses a block's next record, since its source has a newer claim.
func (c *claims) bar(bl *block) {
	c.cfg.Hooks.Sometimes("a record of an older claim is refused")
	t := bl.take()
	bl.r.nack(wire.Nack{Seq: t.seq, Code: wire.CodeFenced, Reason: ErrFenced.Error()})
	t.nacked = true
	c.cfg.Budget.slabs.done(t)
}
