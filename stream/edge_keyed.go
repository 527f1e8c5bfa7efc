package stream

import (
	"cmp"
	"context"
	"slices"
	"time"

	"weir/internal/base/fieldpath"
	"weir/internal/base/wait"
	"weir/stream/wire"
	"weir/topology"
)

// How an outlet sends on a keyed edge. Each slot has an owner, the one node that gets its records. The un-acked records of a slot
// are on one link at a time, in their order. When the owner changes, the slot's next records wait in a queue until the last owner has
// acked what it had. When a link ends, what it had goes to the front of the queues.

// BugSlotEarly is a bug that can be planted: a slot's new owner gets records while the last one still has some.
const BugSlotEarly Bug = "slot opened early"

const (
	// queuedBytesMax is the most bytes in the queues of an edge before emitters wait: as many as one more link may pin.
	queuedBytesMax = windowBytes
	// queuedRecordsMax is the most records there: what comes for the keys of a dead node, at 10,000 a second, until others get them.
	queuedRecordsMax = 1 << 16
)

// lockedCutMax is the size of a body, in bytes, up to which its key is found under the outlet's lock. To give up the lock and take it
// again would cost more.
const lockedCutMax = 2 << 10

// keyedEdge sends each record to the node that owns its slot: cutter finds the slot, and link the owner. A slot is in queued exactly
// while its queue has records. The outlet's mu guards all but key, which never changes.
type keyedEdge struct {
	e      *outEdge
	key    topology.Key
	owners *topology.Owners
	slots  [topology.Slots]outSlot
	queued []uint8         // the slots with a queue, first come first served
	held   int             // records in queues
	bytes  int             // of these records
	found  fieldpath.Count // of lines with and without a key
}

// outSlot is the un-acked records of a slot.
type outSlot struct {
	owner    *Sender      // the link to the node that owns the slot; nil: there is none
	at       *Sender      // the link that has the slot's records in flight
	inflight int          // records, without those that may wait for others at a role that gathers
	queue    []unassigned // records on no link, in their order
}

// emitRecord hands on a record in parts, each to the owner of its slot. It blocks while the next part's owner has no credit, or while
// the queues are full. It reports false where the edge was closed before.
func (k *keyedEdge) emitRecord(ctx context.Context, r wire.Record, from parent) (bool, error) {
	c := cutters.Get().(*cutter)
	defer cutters.Put(c)
	large := len(r.Body) > lockedCutMax
	if large {
		k.e.o.mu.Unlock()
	}
	parts := c.cut(&k.key, &r)
	if large {
		k.e.o.mu.Lock()
	}
	switch changed := k.e.keyed != k; { // while mu was given up
	case changed && k.e.direct:
		return k.e.kind.emitRecord(ctx, r, from)
	case changed || k.e.closed: // if it is lossy or trailed now, Outlet.emit has yet to offer it the record
		return false, nil
	}
	for i := range parts {
		if sent, err := k.emitPart(ctx, &parts[i], from, i > 0); !sent {
			return false, err
		}
	}
	c.count(k, &r)
	return true, nil
}

// emitPart hands on one part. It reports false where the edge was closed before, unless the part must go there.
func (k *keyedEdge) emitPart(ctx context.Context, r *wire.Record, from parent, must bool) (bool, error) {
	need := wire.RecordBytes(r)
	for !k.route(r, from, need, false) {
		if k.e.closed && !must {
			return false, nil
		}
		freed := k.e.o.cfg.Budget.freed()
		if k.route(r, from, need, k.e.closed) { // memory may have come free in between
			break
		}
		if err := k.e.wait(ctx, need, freed); err != nil {
			return false, err
		}
	}
	return true, nil
}

func (k *keyedEdge) reserveRoom(need int, together bool) bool {
	if together {
		return len(k.e.senders) > 0 && k.admits(need)
	}
	return !k.full(need) || k.e.held() == 0 // an edge may always have one record in flight
}

// offerRecord hands on a record in parts. What the owners do not take now waits in queues.
func (k *keyedEdge) offerRecord(r wire.Record, from parent) {
	c := cutters.Get().(*cutter)
	defer cutters.Put(c)
	parts := c.cut(&k.key, &r)
	if len(parts) > 1 && r.Trail != nil {
		from.ackGroup = cmp.Or(from.ackGroup, new(ackGroup))
	}
	for i := range parts {
		k.route(&parts[i], from, wire.RecordBytes(&parts[i]), true)
	}
	c.count(k, &r)
}

// route puts a new record on the link to its slot's owner, or into the slot's queue while the slot moves or only its owner has no link.
// It reports false where the record must wait for credit, for room or for the first link. With must, the queue takes the record then.
func (k *keyedEdge) route(r *wire.Record, from parent, need int, must bool) bool {
	e, o, sl := k.e, k.e.o, &k.slots[r.Slot]
	s := k.link(sl)
	if s != nil && len(sl.queue) == 0 && s.ready(need) {
		s.push(r, from, need)
		return true
	}
	if !must && (len(e.senders) == 0 || !k.stalled(sl) || k.full(need)) {
		return false
	}
	o.cfg.Hooks.Sometimes("a record waits until its slot has moved")
	e.note(r, from.t)
	k.hold(len(sl.queue), o.keepCopy(r, from))
	return true
}

// link returns the link that the slot's next record may go to; nil: it has to wait.
func (k *keyedEdge) link(sl *outSlot) *Sender {
	if !k.key.Gathers() && sl.moves() && !sl.owner.o.cfg.Hooks.Has(BugSlotEarly) {
		return nil
	}
	return sl.owner
}

// moves reports whether the last owner still has records of the slot.
func (sl *outSlot) moves() bool { return sl.owner != nil && sl.inflight > 0 && sl.at != sl.owner }

// sent notes that a record of the slot was placed on a link.
func (sl *outSlot) sent(s *Sender) {
	sl.at = s
	sl.inflight++
}

// findOwners finds the link to each slot's owner.
func (k *keyedEdge) findOwners() {
	for i := range k.slots {
		k.slots[i].owner = nil
		for _, s := range k.e.senders {
			if s.peer == k.owners[i] {
				k.slots[i].owner = s
			}
		}
	}
}

// full reports whether the queues have no room for a new record of need bytes.
func (k *keyedEdge) full(need int) bool {
	return k.held >= queuedRecordsMax || k.bytes+need > queuedBytesMax && k.held > 0 || !k.e.o.room(int64(need))
}

// stalled reports whether the records of a slot wait for something other than credit: for a link, for a move, or behind a suspect.
func (k *keyedEdge) stalled(sl *outSlot) bool {
	return k.link(sl) == nil || len(sl.queue) > 0 && sl.queue[0].suspicion.quarantined()
}

// admits reports whether the edge takes a record of need bytes, whatever its keys are. So at most one record waits in queues for credit.
func (k *keyedEdge) admits(need int) bool {
	return k.held == 0 || !k.full(need) && !slices.ContainsFunc(k.queued, func(slot uint8) bool { return !k.stalled(&k.slots[slot]) })
}

// hold puts records of one slot into its queue, before the one at index i.
func (k *keyedEdge) hold(i int, us ...unassigned) {
	slot := us[0].rec.Slot
	sl := &k.slots[slot]
	if len(sl.queue) == 0 {
		k.queued = append(k.queued, slot)
	}
	sl.queue = slices.Insert(sl.queue, i, us...)
	k.held += len(us)
	for i := range us {
		k.bytes += wire.RecordBytes(&us[i].rec)
	}
}

// requeue puts the records of a link that ended, in their order, before those that wait.
func (k *keyedEdge) requeue(us []unassigned) {
	slices.SortStableFunc(us, func(a, b unassigned) int { return int(a.rec.Slot) - int(b.rec.Slot) })
	for len(us) > 0 {
		n := 1
		for n < len(us) && us[n].rec.Slot == us[0].rec.Slot {
			n++
		}
		k.hold(0, us[:n]...)
		us = us[n:]
	}
}

// forget drops all that waits.
func (k *keyedEdge) forget() {
	for _, slot := range k.queued {
		k.slots[slot].queue = nil
	}
	k.queued, k.held, k.bytes = nil, 0, 0
}

// reroute follows a change of the owners or the links. Where the role downstream gathers, it takes back the records of each slot that
// has moved, since the records that they wait for go to the new owner.
func (k *keyedEdge) reroute() {
	e, o := k.e, k.e.o
	k.findOwners()
	if !k.key.Gathers() || o.closed {
		return
	}
	for _, s := range e.senders {
		var back []unassigned
		for seq := s.win.base; seq < s.win.next; seq++ {
			en := *s.win.at(seq)
			if en.t == nil || k.slots[en.slot].owner == nil || k.slots[en.slot].owner == s {
				continue
			}
			o.cfg.Hooks.Sometimes("what waits at a role that gathers moves to another node")
			u := o.copyOut(en, seq)
			u.suspicion = en.suspicion
			back = append(back, u)
			s.cancel(seq)
		}
		k.requeue(back)
		wait.Notify(s.wake) // it may be drained now
	}
}

// sendWaiting gives the records in queues to their owners, in order, as far as these can take them.
func (k *keyedEdge) sendWaiting() {
	if len(k.queued) == 0 {
		return
	}
	now := time.Now()
	k.queued = slices.DeleteFunc(k.queued, func(slot uint8) bool {
		sl := &k.slots[slot]
		n := 0
		for n < len(sl.queue) && k.sendNext(sl, &sl.queue[n], now) {
			n++
		}
		clear(sl.queue[:n]) // it pins no buffers
		if sl.queue = sl.queue[n:]; len(sl.queue) == 0 {
			sl.queue = nil
		}
		return sl.queue == nil
	})
}

// sendNext gives the first record of a slot's queue to the slot's owner. A suspect goes only to a node that has no other, and when
// the records before it are acked.
func (k *keyedEdge) sendNext(sl *outSlot, u *unassigned, now time.Time) bool {
	s := k.link(sl)
	if s == nil {
		return false
	}
	if u.suspicion != nil {
		u.suspicion.trial.resend(s.incarnation)
	}
	if u.suspicion.quarantined() && (sl.inflight > 0 || s.suspects.count > 0) {
		return false
	}
	if u.suspicion.quarantined() || u.suspicion.awaitsTrial() {
		if again := k.e.quarantine.judge(u, now, k.e.senders); !again.IsZero() {
			k.e.o.alarm.set(again, now)
			return false
		}
	}
	need := wire.RecordBytes(&u.rec)
	if !s.ready(need) {
		return false
	}
	k.held--
	k.bytes -= need
	s.assign(u, need)
	return true
}

// senderEnded puts the link's records at the front of their slots' queues.
func (k *keyedEdge) senderEnded(s *Sender, died bool) {
	var back []unassigned
	s.takeBack(died, func(u unassigned) {
		if u.suspicion != nil {
			u.suspicion.until = k.e.quarantine.changed.Add(steadyMax)
		}
		back = append(back, u)
	})
	k.requeue(back)
	k.findOwners()
}
