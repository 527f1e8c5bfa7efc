package stream

import (
	"cmp"
	"context"
	"slices"
	"time"

	"weir/internal/field"
	"weir/internal/wait"
	"weir/stream/wire"
	"weir/topology"
)

// How an outlet sends on a keyed edge. Each slot has an owner, the one node that gets its records. The un-acked records of a slot
// are on one link at a time, in their order. When the owner changes, the slot's next records wait in a line until the last owner has
// acked what it had. When a link ends, what it had goes to the front of the lines.

// BugSlotEarly is a bug that can be planted: a slot's new owner gets records while the last one still has some.
const BugSlotEarly Bug = "slot opened early"

const (
	// linesBytesMax is the most bytes in the lines of an edge before emitters wait: as many as one more link may pin.
	linesBytesMax = windowBytes
	// linesRecordsMax is the most records there: what comes for the keys of a dead node, at 10,000 a second, until others get them.
	linesRecordsMax = 1 << 16
)

// lockedCutMax is the size of a body, in bytes, up to which its key is found under the outlet's lock. To give up the lock and take it
// again would cost more.
const lockedCutMax = 2 << 10

// keyedEdge is what an outlet knows of a keyed edge. The outlet's mu guards it, but for key, which never changes.
type keyedEdge struct {
	key    topology.Key
	owners *topology.Owners
	slots  [topology.Slots]outSlot
	lines  []uint8     // the slots with a line, first come first served
	held   int         // records in lines
	bytes  int         // of these records
	found  field.Count // of lines with and without a key
}

// outSlot is the un-acked records of a slot.
type outSlot struct {
	owner    *Sender      // the link to the node that owns the slot; nil: there is none
	at       *Sender      // the link that has the slot's records in flight
	inflight int          // records, without those that may wait for others at a role that gathers
	line     []unassigned // records on no link, in their order
}

// setKey gives an edge that opens its key, or none. If the edge had another key before, nothing is in flight on it.
func (e *outEdge) setKey(route topology.Route) {
	switch {
	case route.Owners == nil:
		e.keyed = nil
	case e.keyed == nil || e.keyed.key != route.Key:
		e.keyed = &keyedEdge{key: route.Key, owners: route.Owners}
		e.keyed.aim(e.senders)
	}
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

// aim finds the link to each slot's owner.
func (k *keyedEdge) aim(links []*Sender) {
	for i := range k.slots {
		k.slots[i].owner = nil
		for _, s := range links {
			if s.peer == k.owners[i] {
				k.slots[i].owner = s
			}
		}
	}
}

// reclaim takes back what is on links to nodes that own its slot no more, where the role gathers: what it waits for goes to the new owner.
func (o *Outlet) reclaim(e *outEdge) {
	if !e.keyed.key.Gathers() || o.closed {
		return
	}
	for _, s := range e.senders {
		var back []unassigned
		for seq := s.win.base; seq < s.win.next; seq++ {
			en := *s.win.at(seq)
			if en.t == nil || e.keyed.slots[en.slot].owner == nil || e.keyed.slots[en.slot].owner == s {
				continue
			}
			o.cfg.Hooks.Sometimes("what waits at a role that gathers moves to another node")
			back = append(back, o.copyOut(en, seq))
			s.cancel(seq)
		}
		e.keyed.takeBack(back)
		wait.Raise(s.wake) // it may be drained now
	}
}

// full reports whether the lines have no room for a new record of need bytes.
func (k *keyedEdge) full(o *Outlet, need int) bool {
	return k.held >= linesRecordsMax || k.bytes+need > linesBytesMax && k.held > 0 || !o.room(int64(need))
}

// stands reports whether the records of a slot wait for something other than credit: for a link, for a move, or behind a suspect.
func (k *keyedEdge) stands(sl *outSlot) bool {
	return k.link(sl) == nil || len(sl.line) > 0 && sl.line[0].suspicion.quarantined()
}

// admits reports whether the edge takes a record of need bytes, whatever its keys are. So at most one record waits in lines for credit.
func (k *keyedEdge) admits(o *Outlet, need int) bool {
	return k.held == 0 || !k.full(o, need) && !slices.ContainsFunc(k.lines, func(slot uint8) bool { return !k.stands(&k.slots[slot]) })
}

// hold puts records of one slot into its line, before the one at index i.
func (k *keyedEdge) hold(i int, us ...unassigned) {
	slot := us[0].rec.Slot
	sl := &k.slots[slot]
	if len(sl.line) == 0 {
		k.lines = append(k.lines, slot)
	}
	sl.line = slices.Insert(sl.line, i, us...)
	k.held += len(us)
	for i := range us {
		k.bytes += wire.RecordBytes(&us[i].rec)
	}
}

// takeBack puts the records of a link that ended, in their order, before those that wait.
func (k *keyedEdge) takeBack(us []unassigned) {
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
	for _, slot := range k.lines {
		k.slots[slot].line = nil
	}
	k.lines, k.held, k.bytes = nil, 0, 0
}

// emitKeyed hands on an item in parts, each to the owner of its slot. It blocks while the next part's owner has no credit, or while
// the lines are full. It reports false where the edge was closed before.
func (o *Outlet) emitKeyed(ctx context.Context, e *outEdge, it *item) (bool, error) {
	c := cutters.Get().(*cutter)
	defer cutters.Put(c)
	large := len(it.rec.Body) > lockedCutMax
	if large {
		o.mu.Unlock()
	}
	parts := c.cut(&e.keyed.key, &it.rec)
	if large {
		o.mu.Lock()
	}
	if e.closed {
		return false, nil
	}
	for i := range parts {
		if sent, err := o.emitPart(ctx, e, &parts[i], it.parent, i > 0); !sent {
			return false, err
		}
	}
	c.count(e.keyed, &it.rec)
	return true, nil
}

// emitPart hands on one part. It reports false where the edge was closed before, unless the part must go there.
func (o *Outlet) emitPart(ctx context.Context, e *outEdge, r *wire.Record, from parent, must bool) (bool, error) {
	need := wire.RecordBytes(r)
	for !o.route(e, r, from, need, false) {
		if e.closed && !must {
			return false, nil
		}
		freed := o.cfg.Budget.freed()
		if o.route(e, r, from, need, e.closed) { // memory may have come free in between
			break
		}
		e.waiting++
		err := o.wait(ctx, need, freed)
		e.waiting--
		if err != nil {
			return false, err
		}
	}
	return true, nil
}

// offerKeyed hands on an item without waiting: what the owners do not take now waits in lines.
func (o *Outlet) offerKeyed(e *outEdge, it *item) {
	c := cutters.Get().(*cutter)
	defer cutters.Put(c)
	parts, from := c.cut(&e.keyed.key, &it.rec), it.parent
	if len(parts) > 1 && it.rec.Trail != nil {
		from.siblings = cmp.Or(from.siblings, new(siblings))
	}
	for i := range parts {
		o.route(e, &parts[i], from, wire.RecordBytes(&parts[i]), true)
	}
	c.count(e.keyed, &it.rec)
}

// route puts a new record on the link to its slot's owner, or into the slot's line while the slot moves or only its owner has no link.
// It reports false where the record must wait for credit, for room or for the first link. With must, the line takes the record then.
func (o *Outlet) route(e *outEdge, r *wire.Record, from parent, need int, must bool) bool {
	sl := &e.keyed.slots[r.Slot]
	s := e.keyed.link(sl)
	if s != nil && len(sl.line) == 0 && o.ready(s, need) {
		e.note(r, from.t)
		o.place(s, r, from, need)
		return true
	}
	if !must && (len(e.senders) == 0 || !e.keyed.stands(sl) || e.keyed.full(o, need)) {
		return false
	}
	o.cfg.Hooks.Sometimes("a record waits until its slot has moved")
	e.note(r, from.t)
	u := o.keepCopy(r, from)
	u.fresh = true
	e.keyed.hold(len(sl.line), u)
	return true
}

// adoptKeyed gives the records in lines to their owners, in order, as far as these can take them.
func (o *Outlet) adoptKeyed(e *outEdge) {
	k := e.keyed
	if len(k.lines) == 0 {
		return
	}
	now := time.Now()
	k.lines = slices.DeleteFunc(k.lines, func(slot uint8) bool {
		sl := &k.slots[slot]
		n := 0
		for n < len(sl.line) && o.adoptNext(e, sl, &sl.line[n], now) {
			n++
		}
		clear(sl.line[:n]) // it pins no buffers
		if sl.line = sl.line[n:]; len(sl.line) == 0 {
			sl.line = nil
		}
		return sl.line == nil
	})
}

// adoptNext gives the first record of a slot's line to the slot's owner. A suspect goes only to a node that has no other, and when
// the records before it are acked.
func (o *Outlet) adoptNext(e *outEdge, sl *outSlot, u *unassigned, now time.Time) bool {
	s := e.keyed.link(sl)
	if s == nil {
		return false
	}
	if u.suspicion.quarantined() {
		if sl.inflight > 0 || s.suspects.count > 0 {
			return false
		}
		if again := e.quarantine.judge(u, now, e.senders); !again.IsZero() {
			o.alarm(again, now)
			return false
		}
	}
	need := wire.RecordBytes(&u.rec)
	if !o.ready(s, need) {
		return false
	}
	e.keyed.held--
	e.keyed.bytes -= need
	o.assign(s, u, need)
	return true
}
