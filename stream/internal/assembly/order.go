package assembly

import (
	"math/bits"

	"weir/stream"
	"weir/stream/internal/acktrack"
	"weir/stream/internal/seqpath"
	"weir/stream/internal/watermark"
	"weir/stream/wire"
)

// maxTotalRingSize limits the total number of entries in the ring buffers in which an ordered role holds records that have
// arrived early (orderCursor.ring). A record that does not fit is held in a Group instead.
const maxTotalRingSize = 1 << 17

// orderCursor is the reorder buffer of an ordered role for one generation of a source, with the position that the role has
// reached in it. Such a role must handle records in the order in which the tap read them, although they arrive through
// different nodes. The role's assembler has one cursor for each generation. To deliver a record is to pass it to the
// role's handler.
//
// Everything that descends from the source record nextSeq is delivered as soon as it is complete, and later records
// wait. A waiting record is held in a Part, together with the tracker through which it will be acked. In the common
// case, a source record has exactly one descendant, which waits in ring. Several descendants are collected in an
// Group.
type orderCursor struct {
	watermark.GenerationID
	nextSeq   uint64 // the next source record to deliver
	ring      []Part // indexed by sequence number; an entry without a tracker is empty
	ringCount int    // occupied entries in ring
	overtaking
}

// groupIDFor returns the ID of the group for the descendants of the source record seq.
func (cursor *orderCursor) groupIDFor(seq uint64) groupID {
	return groupID{GenerationID: cursor.GenerationID, seq: seq}
}

// ringEntry returns the ring entry for the source record seq, and grows the ring if necessary. It returns nil if
// seq is too far ahead, or has already been delivered.
func (a *Assembler) ringEntry(cursor *orderCursor, seq uint64) *Part {
	// A cursor without a ring first tries to take over that of the cursor which most recently got one.
	if last := a.lastCursorWithRing; last != cursor && cursor.ring == nil {
		if last != nil && last.ringCount == 0 {
			cursor.ring, last.ring = last.ring, nil // reuse the empty ring of the previous cursor
		}
		a.lastCursorWithRing = cursor
	}
	if n := seq - cursor.nextSeq; n >= uint64(len(cursor.ring)) {
		old, size := cursor.ring, max(64, 1<<bits.Len64(min(n, maxTotalRingSize)))
		if a.totalRingSize+size-len(old) > maxTotalRingSize {
			return nil
		}
		a.totalRingSize += size - len(old)
		cursor.ring = make([]Part, size)
		for i := range uint64(len(old)) {
			if p := &old[(cursor.nextSeq+i)&uint64(len(old)-1)]; p.Tracker != nil {
				cursor.ring[p.Record.Seq&uint64(len(cursor.ring)-1)] = *p
			}
		}
	}
	return &cursor.ring[seq&uint64(len(cursor.ring)-1)]
}

// ringEntryUnlessOvertaking is ringEntry for a record that has just arrived. It returns nil if the record need not wait for its
// turn, in which case no other waits in the ring.
func (a *Assembler) ringEntryUnlessOvertaking(cursor *orderCursor, seq uint64) *Part {
	if cursor.letsOvertake(seq) || cursor.hasDelivered(seq) {
		return nil
	}
	a.out.RequestTick()
	return a.ringEntry(cursor, seq)
}

// tryDeliverDirect is the fast path for a record that arrives in order. It puts the record directly into the handler's
// next batch, and reports whether it could.
func (a *Assembler) tryDeliverDirect(r *wire.Record, t *acktrack.Tracker) bool {
	if !a.out.CanDeliverNow(r) {
		return false
	}
	cursor := a.cursorFor(r)
	// The fast path takes only the sole descendant of the next source record.
	if r.Seq != cursor.nextSeq || r.SequencePath == nil || !seqpath.Path(r.SequencePath).Elements().IsOnlyDescendant() || a.groups[cursor.groupIDFor(r.Seq)] != nil ||
		cursor.ringCount > 0 && a.ringEntry(cursor, r.Seq).Tracker != nil {
		return false
	}
	a.out.DeliverNow(r, t, nil, nil) // without a buffer, because the caller of Add retains that
	cursor.nextSeq++
	a.deliverReady(cursor)
	return true
}

// addToOrder buffers a record, and delivers it once all earlier records have been delivered.
func (a *Assembler) addToOrder(p *Part) {
	cursor := a.cursorFor(&p.Record)
	if p.Record.SequencePath == nil {
		a.deliverPart(p) // without a sequence path, it has no earlier record to wait for
		return
	}
	id := cursor.groupIDFor(p.Record.Seq)
	group := a.groups[id]
	switch {
	case group != nil && group.delivered:
		p.release()
		group.addDuplicate(p.Tracker)
		return
	// This source record's turn has passed, so p is a redelivery. It need not wait for others if its sequence path (elems)
	// shows that it is the only descendant, or if the source record is already acked.
	case group == nil && cursor.hasDelivered(p.Record.Seq) && (p.elems.IsOnlyDescendant() || p.Record.Seq < a.lowWater.FirstUnacked(cursor.GenerationID)):
		cursor.recordDelivery(&p.Record)
		a.deliverPart(p) // A sink will drop the duplicate.
		return
	}
	// A tombstone of this kind says that the descendants of this source record were acked before, so no more will arrive.
	isDoneTombstone := seqpath.Path(p.Record.SequencePath).TombstoneKind() == seqpath.TombstoneDone
	// A record that may overtake does so from a group, as soon as that is complete.
	if entry := a.ringEntryUnlessOvertaking(cursor, p.Record.Seq); entry != nil && group == nil {
		if entry.Tracker == nil && !isDoneTombstone && p.elems.IsOnlyDescendant() {
			*entry = *p
			cursor.ringCount++
			a.deliverReady(cursor)
			return
		}
		if entry.Tracker != nil {
			a.findOrCreateGroup(id).add(entry)
			*entry = Part{}
			cursor.ringCount--
		}
	}
	group = a.findOrCreateGroup(id)
	group.ackedEarlier = group.ackedEarlier || isDoneTombstone
	group.add(p)
	a.deliverIfComplete(id, group)
}

// cursorFor returns the cursor for the generation of r. A new cursor starts at the low-water mark.
func (a *Assembler) cursorFor(r *wire.Record) *orderCursor {
	id := watermark.GenerationID{Source: r.Source, Gen: r.Gen}
	if a.lastCursor == nil || a.lastCursor.GenerationID != id {
		if a.cursors[id] == nil {
			a.cursors[id] = &orderCursor{GenerationID: id, nextSeq: a.lowWater.FirstUnacked(id)}
			a.cursors[id].isUnordered = a.IsImplied && id.Source == a.JobSource
		}
		a.lastCursor = a.cursors[id]
	}
	return a.lastCursor
}

// evictIdleCursors frees the rings of generations that have no waiting records. The assembler remembers the low-water marks
// of only a limited number of generations for each source. Once it has forgotten the mark of an idle generation, that
// generation's cursor is removed too.
func (a *Assembler) evictIdleCursors() {
	if len(a.cursors) <= 1 {
		return
	}
	hasGroups := make(map[watermark.GenerationID]bool)
	for id := range a.groups {
		hasGroups[id.GenerationID] = true
	}
	for id, cursor := range a.cursors {
		if cursor == a.lastCursor || cursor.ringCount > 0 || hasGroups[id] {
			continue
		}
		a.totalRingSize -= len(cursor.ring)
		cursor.ring = nil
		if a.mayHaveLostMark(id) {
			delete(a.cursors, id)
		}
	}
}

// deliverReady delivers the descendants of consecutive source records, and stops at the first that is incomplete.
func (a *Assembler) deliverReady(cursor *orderCursor) {
	from := cursor.nextSeq
	for cursor.deliveredEarly.has(cursor.nextSeq) || a.deliverSourceRecord(cursor, cursor.nextSeq) {
		cursor.nextSeq++
	}
	if cursor.nextSeq/64 != from/64 {
		cursor.forgetDeliveredEarly()
	}
}

// deliverSourceRecord delivers the descendants of the source record seq, and reports whether they were complete.
func (a *Assembler) deliverSourceRecord(cursor *orderCursor, seq uint64) bool {
	if cursor.ringCount > 0 && seq-cursor.nextSeq < uint64(len(cursor.ring)) {
		if p := a.ringEntry(cursor, seq); p.Tracker != nil {
			cursor.recordDelivery(&p.Record)
			a.deliverPart(p)
			*p = Part{}
			cursor.ringCount--
			return true
		}
	}
	if len(a.groups) == 0 {
		return false
	}
	id := cursor.groupIDFor(seq)
	group := a.groups[id]
	if group == nil || !group.isComplete() {
		return false
	}
	a.deliverGroup(id, group)
	return true
}

// deliverGroup delivers all descendants of one source record, in order.
func (a *Assembler) deliverGroup(id groupID, group *Group) {
	group.seal() // The group accepts no more parts.
	for i := range group.parts {
		a.cursors[id.GenerationID].recordDelivery(&group.parts[i].Record)
	}
	switch n := len(group.parts); {
	case group.ackedEarlier:
		group.ackWithoutDelivery()
		delete(a.groups, id)
	case n == 1 && len(group.duplicates) == 0:
		a.deliverPart(&group.parts[0])
		delete(a.groups, id)
	default:
		group.unacked.Store(int32(n))
		var trackers []acktrack.Tracker // the unused rest of a slab, an array of trackers that is allocated in one piece
		for i := range group.parts {
			p := &group.parts[i]
			if len(trackers) == 0 {
				trackers = group.slabs.Get(min(n-i, maxSlabTrackers), group, uint64(i)).Trackers[:min(n-i, maxSlabTrackers)]
			}
			a.out.Queue(&p.Record, &trackers[0], p.Buffer, nil)
			trackers = trackers[1:]
		}
	}
}

// skipToLowWater advances a cursor to a low-water mark. The source records below the mark are acked end to end, so
// their waiting descendants are acked without delivery.
func (a *Assembler) skipToLowWater(mark wire.LowWater) {
	cursor := a.cursors[watermark.GenerationID{Source: mark.Source, Gen: mark.Gen}]
	if cursor == nil || mark.Next <= cursor.nextSeq { // Next is the first unacked sequence number
		return
	}
	for i := range cursor.ring {
		if p := &cursor.ring[i]; p.Tracker != nil && p.Record.Seq < mark.Next {
			a.findOrCreateGroup(cursor.groupIDFor(p.Record.Seq)).add(p)
			*p = Part{}
			cursor.ringCount--
		}
	}
	a.evictAckedGroups()
	cursor.nextSeq = mark.Next
	cursor.forgetDeliveredEarly()
	a.deliverReady(cursor)
}

// Awaited returns the IDs of the source records that an ordered role must deliver next. It has one for each generation in
// which the role has delivered records that are not acked end to end yet.
func (a *Assembler) Awaited() (ids []stream.ID) {
	for id, cursor := range a.cursors {
		if cursor.nextSeq > a.lowWater.FirstUnacked(id) {
			ids = append(ids, stream.ID{Source: id.Source, Gen: id.Gen, Seq: cursor.nextSeq})
		}
	}
	return ids
}

// maxSlabTrackers is the most trackers in one slab when an ordered role delivers the records of a Group. A larger
// group gets several slabs.
const maxSlabTrackers = 4096
