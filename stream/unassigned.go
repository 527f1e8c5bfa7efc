package stream

import (
	"time"

	"weir/internal/base/wait"
	"weir/stream/wire"
	"weir/topology"
)

// unassigned is a record whose link died, or that was nacked, until another link takes it. Its chunk keeps
// its bytes, and stays charged.
type unassigned struct {
	parent
	c         *chunk
	rec       wire.Record     // its slices are parts of the chunk
	avoid     topology.NodeID // the node that nacked it
	due       time.Time       // it goes to no link before
	suspicion *suspicion
	fresh     bool // it was on no link yet
}

// copyOut makes an unassigned record with a chunk of its own, since the rest of the old chunk stays.
func (o *Outlet) copyOut(sl entry, seq uint64) unassigned {
	var r wire.Record
	sl.c.find(seq, &r)
	u := o.keepCopy(&r, sl.parent)
	u.fresh = false
	if sl.trailed && sl.handled { // all that waits at a node may come back at once
		mapped, spilled := o.stash.spill(u.c.buf)
		o.pin(o.moveToDisk(u.c, mapped, spilled))
		u.c.find(0, &u.rec)
	}
	return u
}

// keepCopy makes a fresh unassigned record with a chunk of the exact size: thousands of records may wait, and the smallest pooled
// chunk has 2 KiB.
func (o *Outlet) keepCopy(r *wire.Record, from parent) unassigned {
	u := unassigned{parent: from, fresh: true, c: newChunk(wire.BatchPrefix + wire.RecordBytes(r))}
	u.c.append(0, r)
	o.pin(int64(cap(u.c.buf)))
	u.c.find(0, &u.rec)
	return u
}

// takeBack empties the window of a link that has ended, and gives each record to keep; died says that the peer may be dead.
// A closed outlet keeps none.
func (s *Sender) takeBack(died bool, keep func(unassigned)) {
	if s.o.closed {
		s.charge(-s.pinned)
		return
	}
	ended := s.e.quarantine.ended(s, died)
	mayHaveBegun := s.sent() // The peer may have worked on after its last ACK, unless it has closed the link itself.
	if s.ended {
		mayHaveBegun = s.taken
	}
	for seq := s.win.base; seq < s.win.next; seq++ {
		c := s.win.at(seq).c
		if c == nil {
			continue
		}
		c.each(func(seq uint64, r *wire.Record) bool { // all of it at once: it is decoded in order
			if en, ok := s.remove(seq); ok {
				u := unassigned{parent: en.parent, c: c, rec: *r, suspicion: ended.classify(&en, seq)}
				u.rec.Lineage.Redelivered = r.Lineage.Redelivered || seq < mayHaveBegun
				keep(u)
				s.e.inflight--
			}
			return true
		})
	}
	if c := s.pending; c != nil && c.live == 0 { // all of it has moved
		s.pending = nil
		s.freeUnused(c)
	}
	for _, other := range s.e.senders {
		wait.Notify(other.wake) // it may be drained now
	}
}

// assign puts an unassigned record on a link.
func (s *Sender) assign(u *unassigned, need int) {
	u.rec.Suspect = u.suspicion.quarantined() || u.suspicion.awaitsTrial()
	s.place(&u.rec, u.parent, need)
	sl := s.win.at(s.win.next - 1)
	sl.again, sl.suspicion = !u.fresh, u.suspicion
	s.e.quarantine.place(s, u.suspicion)
	if !u.fresh {
		s.e.redelivered++
	}
	if u.c.live--; u.c.live == 0 {
		s.o.pin(-int64(cap(u.c.buf)))
		s.o.cfg.Budget.chunks.put(u.c)
	}
}

// reassign gives records that the peer has returned to other links, the first wants of them to the thief, which may be nil.
// No handler had them, so this counts as no further delivery.
func (s *Sender) reassign(r wire.Range, thief *Sender, wants uint64) {
	e := s.e
	s.watch(EventWithdrawn, r.Lo, r.Hi)
	for seq := max(r.Lo, s.win.base); seq < r.Hi; seq++ {
		en, ok := s.remove(seq)
		if !ok {
			continue
		}
		u := s.o.copyOut(en, seq)
		s.dropCopied(en)
		e.quarantine.handled(s, en.suspicion)
		u.suspicion = en.suspicion
		u.fresh = !en.again
		e.deliveries--
		if en.again {
			e.redelivered--
		}
		switch need := wire.RecordBytes(&u.rec); {
		case e.quarantine.keep(&u, e.senders):
		case u.failure != nil:
			u.avoid = topology.NodeID(u.failure.node.Name)
			e.plain.nacked = append(e.plain.nacked, u)
		case thief != nil && wants > 0 && thief.ready(need):
			wants--
			thief.assign(&u, need)
		default:
			e.plain.unassigned = append(e.plain.unassigned, u)
		}
	}
	wait.Notify(s.wake) // It may be drained now.
	e.resume()
}
