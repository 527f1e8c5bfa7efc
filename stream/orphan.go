package stream

import (
	"slices"

	"weir/internal/base/wait"
	"weir/stream/wire"
	"weir/topology"
)

// An orphan is a record whose ack nobody waits for, since a link on its way has ended. A node before that link sends the record again,
// or the tap has died. Most orphans reach their sinks and are acked. But at a role that gathers, an orphan may wait for records that
// never come. So senders drop such orphans, and say so with a CANCEL frame. That makes orphans of what the next role has made of them.
// Dropping acks nothing, so it loses no record.

// orphan reports whether nobody waits for the ack of an input.
func (t *tree) orphan() bool { return t.slab.owner.orphan(t.seq) }

func (s *Source) orphan(uint64) bool { return s.returned.Load() }

// orphansUnderWay returns the slots of a keyed edge that have orphans which are not handled yet. The orphans before these must stay: if the
// link ends, the next node would get the later records of a key without the earlier ones. The caller has the outlet's mu.
func (s *Sender) orphansUnderWay() (slots [topology.Slots]bool) {
	k := s.e.keyed
	if k == nil || k.key.Gathers() {
		return slots
	}
	for _, slot := range k.queued {
		slots[slot] = slices.ContainsFunc(k.slots[slot].queue, func(u unassigned) bool { return u.t.orphan() })
	}
	for seq := s.win.base; seq < s.win.next; seq++ {
		if en := s.win.at(seq); en.t != nil && !en.handled && en.t.orphan() {
			slots[en.slot] = true
		}
	}
	return slots
}

// cancel takes a record out of the window without an ack. The caller has the outlet's mu.
func (s *Sender) cancel(seq uint64) {
	en, _ := s.remove(seq)
	s.drop(en.c, 1, int(en.bytes))
	s.watch(EventWithdrawn, seq, seq+1)
	s.cancelDue = true
	wait.Notify(s.wake)
}

// appendCancel appends a CANCEL of all link seqs that have left the window. So neither end has to remember the earlier frames.
func (s *Sender) appendCancel(frames []byte) []byte {
	var left ranges
	if s.win.base > 0 {
		left.add(0, s.win.base)
	}
	seq := s.win.base
	for ; seq < s.win.next && len(left) < wire.RangesMax; seq++ {
		if s.win.at(seq).t == nil {
			left.add(seq, seq+1)
		}
	}
	s.cancelDue, s.cancelCut = false, seq < s.win.next
	return wire.Cancel{Seqs: left}.Append(frames)
}
