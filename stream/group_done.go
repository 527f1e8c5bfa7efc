package stream

import (
	"slices"
	"time"

	"weir/internal/base/wait"
	"weir/stream/wire"
)

// A role that gathers acks what came of a root or fork together. If it dies then, a sender may have the ack of one record, while another
// one comes to the next node of that role, which would wait for the first for ever. So the sender that has the ack of one of several
// records tells the others' receivers that what they wait for is done with.

// ackGroup is those outputs of one input that roles downstream ack together. The outlet's mu guards it.
type ackGroup struct {
	acked   bool       // One of them is acked.
	fork    bool       // They are the copies of one output, and a merge acks them together.
	outer   *ackGroup  // A fork is within this group of all outputs, which a role after the merge acks. It is nil for one output.
	outputs *outputSet // Only the outermost group has it, and it may be nil there too.
}

// ack notes that one record of the group is acked. s may be nil.
func (s *ackGroup) ack() {
	for ; s != nil; s = s.outer {
		s.acked = true
	}
}

// anyAcked reports whether one record of the group is acked, or one of the outer group. s may be nil.
func (s *ackGroup) anyAcked() bool { return s != nil && (s.acked || s.outer.anyAcked()) }

// ackedOnOtherWay returns the outputs of the group's input if they go several ways, and those of some way are acked. s may be nil.
func (s *ackGroup) ackedOnOtherWay() *outputSet {
	if s != nil && s.outer != nil {
		s = s.outer
	}
	if s != nil && s.outputs != nil && s.outputs.of != nil {
		for _, way := range s.outputs.groups {
			if way.acked {
				return s.outputs
			}
		}
	}
	return nil
}

// scan drops the orphans that wait for others, and sends a tombstone behind each record whose group is acked. It sends the tombstone
// at the second scan, since most acks are on their way.
func (s *Sender) scan() {
	s.quiet++
	if s.cancelDue = s.cancelDue || s.cancelCut; s.cancelDue || s.draining {
		wait.Notify(s.wake)
	}
	followed := s.orphansUnderWay()
	for seq := s.win.base; seq < s.win.next; seq++ {
		switch en := s.win.at(seq); {
		case !en.trailed || !en.handled:
		case en.t.orphan() && followed[en.slot]:
		case en.t.orphan() && !s.o.cfg.Hooks.Has(BugOrphans):
			s.o.cfg.Hooks.Sometimes("a sender drops an orphan")
			s.cancel(seq)
		case s.groupAcked(en):
			if en.scans++; en.scans&(en.scans-1) == 0 && en.scans > 1 { // at scans 2, 4, 8 and so on
				s.e.sendDone(en, seq)
			}
		case en.ackGroup.ackedOnOtherWay() != nil:
			s.o.trailed.sendDoneByOtherWays(en.ackGroup.ackedOnOtherWay(), en, seq)
		}
	}
}

// groupAcked reports whether a record is acked that the role ahead acks together with this one. That is another output of the same input,
// or, where this role keeps an order too, another record of the same root.
func (s *Sender) groupAcked(en *entry) bool {
	root, several := en.t.slab.owner.(*group)
	return en.ackGroup.anyAcked() || several && s.e.trail.For != "" && root.partly.Load()
}

// sendDone has a tombstone follow a record, which says that its group is acked.
func (e *outEdge) sendDone(en *entry, seq uint64) {
	var r wire.Record
	if en.c.find(seq, &r); trail(r.Trail).tombstone()%tombstoneAbove == tombstoneDone {
		return // or such tombstones would multiply while the role ahead is away
	}
	e.o.cfg.Hooks.Sometimes("a sender says that a group is done with")
	r.Key, r.Header, r.At, r.Body, r.Attempt, r.Suspect = nil, nil, "", nil, 1, false
	tombstone := byte(tombstoneDone)
	if s := en.ackGroup; s != nil && s.fork && !s.acked { // only a role behind the merge is done
		tombstone += tombstoneAbove
	}
	r.Trail = trail(r.Trail).become(tombstone)
	e.note(&r, en.t)
	u := e.o.keepCopy(&r, parent{t: en.t})
	if e.keyed != nil {
		e.keyed.hold(len(e.keyed.slots[r.Slot].queue), u)
	} else {
		e.plain.unassigned = append(e.plain.unassigned, u)
	}
}

// besideAfter is how long an input waits on one way before the others are told. Each further wait is twice as long.
const besideAfter = 8 * time.Second

// sendDoneByOtherWays sends a tombstone by each way that has acked outputs of a record's input. That input is not acked, since the record
// waits. So the senders upstream cannot learn that these groups are done with, and what the record waits for may itself wait at one of them.
func (t *trailedEdges) sendDoneByOtherWays(all *outputSet, en *entry, seq uint64) {
	now := time.Now()
	if all.wait == 0 {
		all.told, all.wait = now, besideAfter
	}
	if now.Sub(all.told) < all.wait {
		return
	}
	var r wire.Record
	en.c.find(seq, &r)
	it := item{parent: parent{t: en.t}, at: place{of: all.of, none: true, tombstone: tombstoneDone, last: true}}
	it.rec = wire.Record{Source: r.Source, Gen: r.Gen, Claim: r.Claim, Seq: r.Seq, Path: r.Path, Attempt: 1}
	tombstones := slices.DeleteFunc(t.copiesOf(&it), func(c edgeCopy) bool {
		away := len(c.e.senders) == 0 && c.e.plain.best(0) == nil // with split, another edge may take it
		return away || !all.groups[c.e.trail.For].anyAcked()
	})
	if offerCopies(tombstones, &it) == nil {
		all.told, all.wait = now, 2*all.wait
	}
}
