package stream

import (
	"slices"
	"time"
)

// An orphan is a record whose ack nobody waits for, since a link on its way has ended. A node before that link sends the record again,
// or the tap has died. Most orphans reach their sinks and are acked. But at a role that gathers, an orphan may wait for records that
// never come. So senders drop such orphans, and say so with a BASE frame. That makes orphans of what the next role has made of them.
// Dropping acks nothing, so it loses no record.

// orphan reports whether nobody waits for the ack of an input.
func (t *tree) orphan() bool { return t.slab.owner.orphan(t.seq) }

func (r *Receiver) orphan(seq uint64) bool { return seq < r.base.Load() }
func (g *group) orphan(uint64) bool        { return g.abandoned.Load() }
func (s *Source) orphan(uint64) bool       { return s.returned.Load() }

// dropOrphans drops the oldest records of a link, as long as they are orphans that may wait for others. The caller has the outlet's mu.
func (s *Sender) dropOrphans(now time.Time) {
	for s.win.parked > 0 {
		en := *s.win.at(s.win.base)
		if !en.trailed || !en.handled || !en.t.orphan() {
			s.o.lookLater(now)
			return
		}
		s.o.cfg.Hooks.Sometimes("a sender drops an orphan")
		s.remove(s.win.base)
		s.drop(en.c, 1, int(en.bytes))
		s.baseDue = true
		raise(s.wake)
	}
}

// abandon notes that the sender waits for no ack below a link seq. The caller has the inlet's mu.
func (r *Receiver) abandon(below uint64) {
	if below <= r.base.Load() {
		return
	}
	r.base.Store(below)
	if g := r.in.gather; g != nil {
		g.dropOrphans()
	}
}

// dropOrphans forgets the groups that have only orphans, and the orphans that wait for their turn in an order.
func (g *gatherer) dropOrphans() {
	for id, x := range g.groups {
		if !x.onlyOrphans() {
			continue
		}
		x.abandoned.Store(true)
		delete(g.groups, id) // a part that comes again begins a new group
		if !x.given {
			x.release()
		}
	}
	for _, q := range g.sources {
		for i := 0; q.held > 0 && i < len(q.ring); i++ {
			if p := &q.ring[i]; p.t != nil && p.t.orphan() {
				p.release()
				*p = part{}
				q.held--
			}
		}
	}
}

// onlyOrphans reports whether the group is not acked, and nobody waits for its ack.
func (g *group) onlyOrphans() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return !g.acked && // once it is, its trees serve other records
		!slices.ContainsFunc(g.parts, func(p part) bool { return !p.t.orphan() }) &&
		!slices.ContainsFunc(g.late, func(t *tree) bool { return !t.orphan() })
}
