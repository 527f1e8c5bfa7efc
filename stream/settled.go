package stream

import (
	"slices"
	"time"

	"weir/internal/wait"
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

// lookLater has the outlet look at the records that may wait for others, and at lossy edges that have ended.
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
		if e.closed && e.lossy != nil && e.held() > 0 {
			o.dropAll(e)
		}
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
		wait.Raise(s.wake)
	}
	followed := s.orphansUnderWay()
	for seq := s.win.base; seq < s.win.next; seq++ {
		switch en := s.win.at(seq); {
		case !en.trailed || !en.handled:
		case en.t.orphan() && followed[en.slot]:
		case en.t.orphan() && !s.o.cfg.Hooks.Has(BugOrphans):
			s.o.cfg.Hooks.Sometimes("a sender drops an orphan")
			s.cancel(seq)
		case s.settled(en):
			if en.looks++; en.looks&(en.looks-1) == 0 && en.looks > 1 { // at looks 2, 4, 8 and so on
				s.o.tell(s.e, en, seq)
			}
		case en.siblings.beside() != nil:
			s.o.tellBeside(en.siblings.beside(), en, seq)
		}
	}
}

// settled reports whether a record is acked that the role ahead acks together with this one. That is another output of the same input,
// or, where this role keeps an order too, another record of the same root.
func (s *Sender) settled(en *entry) bool {
	root, several := en.t.slab.owner.(*group)
	return en.siblings.anyAcked() || several && s.e.trail.For != "" && root.partly.Load()
}

// tell has a void follow a record.
func (o *Outlet) tell(e *outEdge, en *entry, seq uint64) {
	var r wire.Record
	if en.c.find(seq, &r); trail(r.Trail).void()%voidAbove == voidDone {
		return // or such voids would multiply while the role ahead is away
	}
	o.cfg.Hooks.Sometimes("a sender says that a group is done with")
	r.Key, r.Header, r.At, r.Body, r.Attempt, r.Suspect = nil, nil, "", nil, 1, false
	void := byte(voidDone)
	if s := en.siblings; s != nil && s.fork && !s.acked { // only a role behind the merge is done
		void += voidAbove
	}
	r.Trail = trail(r.Trail).become(void)
	from := parent{t: en.t}
	e.note(&r, en.t)
	u := o.keepCopy(&r, from)
	u.fresh = true
	if e.keyed != nil {
		e.keyed.hold(len(e.keyed.slots[r.Slot].line), u)
	} else {
		e.unassigned = append(e.unassigned, u)
	}
}

// besideAfter is how long an input waits on one way before the others are told. Each further wait is twice as long.
const besideAfter = 8 * time.Second

// tellBeside sends a void by each way that has acked outputs of a record's input. That input is not acked, since the record waits. So the
// senders before this role cannot learn that these groups are done with, and what the record waits for may itself wait at one of them.
func (o *Outlet) tellBeside(all *family, en *entry, seq uint64) {
	now := time.Now()
	if all.wait == 0 {
		all.told, all.wait = now, besideAfter
	}
	if now.Sub(all.told) < all.wait {
		return
	}
	var r wire.Record
	en.c.find(seq, &r)
	it := item{parent: parent{t: en.t}, at: place{of: all.of, none: true, void: voidDone, last: true}}
	it.rec = wire.Record{Source: r.Source, Gen: r.Gen, Claim: r.Claim, Seq: r.Seq, Path: r.Path, Attempt: 1}
	o.fanOut(&o.fan, &it)
	voids := slices.DeleteFunc(o.fan.copies, func(c copyOf) bool {
		away := len(c.e.senders) == 0 && o.best(c.e, 0) == nil // with split, another edge may take it
		return away || !all.siblings[c.e.trail.For].anyAcked()
	})
	if o.offerCopies(voids, &it) == nil {
		all.told, all.wait = now, 2*all.wait
	}
}
