package stream

import (
	"time"

	"weir/stream/wire"
)

// A role that gathers acks what came of a root or fork together. If it dies then, a sender may have the ack of one record, while another
// one comes to the next node of that role, which would wait for the first for ever. So the sender that has the ack of one of several
// records tells the others' receivers that what they wait for is done with.

// siblings is the outputs of one input that roles ahead ack together. The outlet's mu guards it.
type siblings struct {
	acked  bool      // one of them is
	fork   bool      // they are the copies of one output, and a merge acks them together
	outer  *siblings // of a fork: all outputs of the input, which a role behind the merge acks together; nil: there is one
	family *family   // of the outermost ones; it may be nil
}

// ack notes that one of the siblings is acked. They may be nil.
func (s *siblings) ack() {
	for ; s != nil; s = s.outer {
		s.acked = true
	}
}

// anyAcked reports whether one of the siblings is acked, or one of the outer ones. They may be nil.
func (s *siblings) anyAcked() bool { return s != nil && (s.acked || s.outer.anyAcked()) }

// beside returns the family of the siblings if its outputs go several ways, and those of some way are acked. They may be nil.
func (s *siblings) beside() *family {
	if s != nil && s.outer != nil {
		s = s.outer
	}
	if s != nil && s.family != nil && s.family.of != nil {
		for _, way := range s.family.siblings {
			if way.acked {
				return s.family
			}
		}
	}
	return nil
}

// lookEvery is how often an outlet looks for such records, and for orphans.
const lookEvery = time.Second

// lookLater has the outlet look at the records that may wait for others.
func (o *Outlet) lookLater(now time.Time) {
	if o.look.IsZero() {
		o.look = now.Add(lookEvery)
		o.alarm(o.look, now)
	}
}

// lookIfDue looks at these records, if it is time.
func (o *Outlet) lookIfDue(now time.Time) {
	if o.look.IsZero() || now.Before(o.look) {
		o.alarm(o.look, now)
		return
	}
	o.look = time.Time{}
	if o.closed { // nothing would free a void
		return
	}
	for _, e := range o.edges {
		for _, s := range e.senders {
			if s.win.parked > 0 || s.cancelCut {
				s.look()
				o.lookLater(now)
			}
		}
	}
}

// look drops the orphans that wait for others, and sends a void behind each record whose group is acked. It sends the void at the second
// look, since most acks are on their way.
func (s *Sender) look() {
	s.quiet++
	if s.cancelDue = s.cancelDue || s.cancelCut; s.cancelDue || s.draining {
		raise(s.wake)
	}
	for seq := s.win.base; seq < s.win.next; seq++ {
		switch en := s.win.at(seq); {
		case !en.trailed || !en.handled:
		case en.t.orphan() && !s.o.cfg.Hooks.Has(BugOrphans):
			s.o.cfg.Hooks.Sometimes("a sender drops an orphan")
			s.cancel(seq)
		case s.settled(en) || en.siblings.beside() != nil:
			if en.looks++; en.looks&(en.looks-1) == 0 && en.looks > 1 { // at looks 2, 4, 8 and so on
				s.tell(en, seq)
			}
		}
	}
}

// settled reports whether a record is acked that the role ahead acks together with this one. That is another output of the same input,
// or, where this role keeps an order too, another record of the same root.
func (s *Sender) settled(en *entry) bool {
	root, several := en.t.slab.owner.(*group)
	return en.siblings.anyAcked() || several && s.e.trail.For != "" && root.partly.Load()
}

// tell has a void follow a record that waits, or go the other ways of its input.
func (s *Sender) tell(en *entry, seq uint64) {
	var r wire.Record
	if en.c.find(seq, &r); trail(r.Trail).void()%voidAbove == voidDone {
		return // or such voids would multiply while the role ahead is away
	}
	s.o.cfg.Hooks.Sometimes("a sender says that a group is done with")
	r.Key, r.Header, r.Body, r.Attempt, r.Suspect = nil, nil, nil, 1, false
	if !s.settled(en) {
		s.o.tellBeside(en.siblings.beside(), r, en.t)
		return
	}
	void := byte(voidDone)
	if copies := en.siblings; copies != nil && copies.fork && !copies.acked { // only a role behind the merge is done
		void += voidAbove
	}
	r.Trail = trail(r.Trail).become(void)
	s.o.queueVoid(s.e, &r, en.t)
}

// tellBeside sends a void by each way that has acked outputs of a family. The input is not acked, since r waits on another way. So the
// senders before this role cannot learn that these groups are done with, and what r waits for may itself wait at one of them.
func (o *Outlet) tellBeside(all *family, r wire.Record, t *tree) {
	r.Keyed, r.Slot = false, 0
	it := item{rec: r, at: place{of: all.of, none: true, void: voidDone, last: true}}
	o.fanOut(&o.fan, &it)
	for _, c := range o.fan.copies {
		if !all.siblings[c.e.trail.For].anyAcked() {
			continue
		}
		void := c.record(&it)
		if c.e.keyed != nil {
			void = new(cutter).cut(&c.e.keyed.key, &void)[0]
		}
		o.queueVoid(c.e, &void, t)
	}
}

// queueVoid keeps a void until a link of the edge takes it. The input t waits for its ack.
func (o *Outlet) queueVoid(e *outEdge, r *wire.Record, t *tree) {
	e.note(r, t)
	u := o.keepCopy(r, parent{t: t})
	u.fresh = true
	if e.keyed != nil {
		e.keyed.hold(len(e.keyed.slots[r.Slot].line), u)
	} else {
		e.unassigned = append(e.unassigned, u)
	}
}
