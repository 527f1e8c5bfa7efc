package send

import (
	"cmp"
	"context"
	"slices"
	"time"

	"weir/internal/base/fieldpath"
	"weir/internal/base/wait"
	"weir/stream/datapath"
	"weir/stream/internal/keysplit"
	"weir/stream/internal/link"
	"weir/stream/internal/seqpath"
	"weir/stream/wire"
	"weir/topology"
)

// A keyed edge preserves the order of records with the same key. Each key hashes to a slot, and each slot has an owner,
// which is the one node that receives its records. The invariant is that the unacked records of a slot are on at most
// one link at a time, in order:
//
//   - When a slot gets a new owner, its next records wait in a queue until the previous owner has acked all it had.
//   - When a link closes, its unacked records go to the front of their slots' queues.

const (
	// maxQueuedBytes limits the bytes in the slot queues of an edge before emitters block. It equals the window of one
	// additional link.
	maxQueuedBytes = link.MaxWindowBytes
	// maxQueuedRecords limits the records in the slot queues of an edge. It covers the records that arrive for a dead
	// node's keys, at 10,000 per second, until other nodes take over those keys.
	maxQueuedRecords = 1 << 16
)

// maxLockedSplitBytes is the largest body whose keys are extracted with Outlet.mu held. For such a small body,
// releasing and reacquiring the lock would cost more.
const maxLockedSplitBytes = 2 << 10

// keyedEdge implements the sending side of a keyed edge, as one of the implementations of the interface edgeKind. It
// sends each record to the owner of its slot. A keysplit.Splitter finds the slot, and senderFor finds the link. Outlet.mu
// protects all fields except key, which is immutable.
type keyedEdge struct {
	edge          *outboundEdge
	key           topology.Key
	owners        *topology.Owners
	slots         [topology.Slots]outboundSlot
	queuedSlots   []uint8         // exactly the slots whose queue is not empty, in FIFO order
	queuedRecords int             // total over all slot queues
	queuedBytes   int             // total over all slot queues
	keyStats      fieldpath.Count // lines with and without a key
}

// outboundSlot tracks the unacked records of one slot.
type outboundSlot struct {
	owner      *Sender            // link to the slot's owner; nil if there is none
	inflightOn *Sender            // link on which the slot's records are in flight
	inflight   int                // records in flight, excluding those that wait for others at a merge or an ordered role
	queue      []unassignedRecord // records that are on no link yet, in order
}

// emitRecord divides a record's lines by slot into smaller records, and sends each to the owner of its slot. This file
// calls those records parts, although they are not the parts of a merge. parent identifies the input whose ack waits for
// them. emitRecord blocks while the owner of the next part has no credit, or while the queues are full. It reports false
// if the edge was closed before anything was sent.
func (k *keyedEdge) emitRecord(ctx context.Context, r wire.Record, parent ackParent) (bool, error) {
	ks := keysplit.Pool.Get().(*keysplit.Splitter)
	defer keysplit.Pool.Put(ks)
	large := len(r.Body) > maxLockedSplitBytes
	if large {
		k.edge.outlet.mu.Unlock()
	}
	parts := ks.Split(&k.key, &r)
	if large {
		k.edge.outlet.mu.Lock()
	}
	// A reconfiguration may have changed the kind of the edge while the lock was released.
	switch changed := k.edge.keyed != k; {
	case changed && k.edge.usesFastPath: // the edge is still open, is not lossy, and leads to no merge or ordered role
		return k.edge.kind.emitRecord(ctx, r, parent)
	// If the edge has become lossy, or now leads to a merge or an ordered role, do not send the record here. The caller,
	// Outlet.Emit, serves such edges after the others.
	case changed || k.edge.closed:
		return false, nil
	}
	for i := range parts {
		if sent, err := k.emitPart(ctx, &parts[i], parent, i > 0); !sent {
			return false, err
		}
	}
	ks.AddKeyStats(&k.keyStats, &k.key, &r)
	return true, nil
}

// emitPart sends one part of a record. If the edge closes first, it reports false. With evenIfClosed, which is set once
// earlier parts have been sent, it queues the part instead.
func (k *keyedEdge) emitPart(ctx context.Context, r *wire.Record, parent ackParent, evenIfClosed bool) (bool, error) {
	size := wire.RecordBytes(r)
	for !k.route(r, parent, size, false) {
		if k.edge.closed && !evenIfClosed {
			return false, nil
		}
		// Read the count of memory releases first, so that the wait cannot miss one.
		releaseSeq := k.edge.outlet.cfg.Budget.Memory.ReleaseCount()
		if k.route(r, parent, size, k.edge.closed) { // memory may have been released in the meantime
			break
		}
		if err := k.edge.waitForCapacity(ctx, size, releaseSeq); err != nil {
			return false, err
		}
	}
	return true, nil
}

// canAccept reports whether the edge can accept a record of size bytes now. It reserves nothing explicitly: the result
// stays valid for sendAccepted until Outlet.mu is released. allOrNothing is set if copies of the record must go to
// several edges atomically.
func (k *keyedEdge) canAccept(size int, allOrNothing bool) bool {
	if allOrNothing {
		return len(k.edge.senders) > 0 && k.canAcceptAnyKey(size)
	}
	return !k.queuesFull(size) || k.edge.unackedCount() == 0 // an empty edge always accepts one record, even beyond the limits
}

// sendAccepted splits a record by slot and sends the parts, after canAccept has accepted it. Parts that their
// owners cannot take immediately are queued.
func (k *keyedEdge) sendAccepted(r wire.Record, parent ackParent) {
	ks := keysplit.Pool.Get().(*keysplit.Splitter)
	defer keysplit.Pool.Put(ks)
	parts := ks.Split(&k.key, &r)
	if len(parts) > 1 && r.SequencePath != nil { // parts with a sequence path are acked together
		parent.ackGroup = cmp.Or(parent.ackGroup, new(seqpath.AckGroup))
	}
	for i := range parts {
		k.route(&parts[i], parent, wire.RecordBytes(&parts[i]), true) // true: queue the part rather than wait
	}
	ks.AddKeyStats(&k.keyStats, &k.key, &r)
}

// route puts a new record on the link to its slot's owner. It queues the record instead if the slot is stalled, for
// example because it is moving or because its owner has no link while other nodes do. route reports false if the record
// must wait for credit, for queue capacity or for the edge's first link. With neverWait, it queues the record in those
// cases too.
func (k *keyedEdge) route(r *wire.Record, parent ackParent, size int, neverWait bool) bool {
	e, o, slotState := k.edge, k.edge.outlet, &k.slots[r.Slot]
	s := k.senderFor(slotState)
	if s != nil && len(slotState.queue) == 0 && s.canSend(size) {
		s.sendNew(r, parent, size)
		return true
	}
	if !neverWait && (len(e.senders) == 0 || !k.isStalled(slotState) || k.queuesFull(size)) {
		return false
	}
	// Sometimes reports to the simulator that a rare branch was reached.
	o.cfg.Hooks.Sometimes("a record waits until its slot has moved")
	e.trackNewRecord(r, parent.tracker)
	k.insertQueued(len(slotState.queue), o.newUnassigned(r, parent)) // An unassigned record is one that is on no link.
	return true
}

// senderFor returns the link for the slot's next record, or nil if the record must wait.
func (k *keyedEdge) senderFor(slotState *outboundSlot) *Sender {
	// Wait until the previous owner has acked its records. That does not apply if the edge leads to a merge or an
	// ordered role, which key.IsForAssembly reports. There, reroute takes those records back from the previous owner instead.
	if !k.key.IsForAssembly() && slotState.isMoving() && !slotState.owner.outlet.cfg.Hooks.Has(datapath.BugSlotEarly) {
		return nil
	}
	return slotState.owner
}

// isMoving reports whether a previous owner still has unacked records of the slot.
func (sl *outboundSlot) isMoving() bool {
	return sl.owner != nil && sl.inflight > 0 && sl.inflightOn != sl.owner
}

// countSent records that one of the slot's records was appended to the link s.
func (sl *outboundSlot) countSent(s *Sender) {
	sl.inflightOn = s
	sl.inflight++
}

// resolveOwners finds the link to each slot's owner.
func (k *keyedEdge) resolveOwners() {
	for i := range k.slots {
		k.slots[i].owner = nil
		for _, s := range k.edge.senders {
			if s.peer == k.owners[i] {
				k.slots[i].owner = s
			}
		}
	}
}

// queuesFull reports whether the slot queues have no capacity for a new record of size bytes.
func (k *keyedEdge) queuesFull(size int) bool {
	return k.queuedRecords >= maxQueuedRecords || k.queuedBytes+size > maxQueuedBytes && k.queuedRecords > 0 || !k.edge.outlet.hasMemoryFor(int64(size))
}

// isStalled reports whether a slot is waiting for something other than credit: for a link, for a move to finish,
// or for the record at the head of its queue, which is quarantined on suspicion of crashing nodes.
func (k *keyedEdge) isStalled(slotState *outboundSlot) bool {
	return k.senderFor(slotState) == nil || len(slotState.queue) > 0 && slotState.queue[0].crashes.isQuarantined()
}

// canAcceptAnyKey reports whether the edge accepts a record of size bytes, whatever its keys are. sendAccepted queues
// such a record if its owner has no credit. To preserve backpressure, the edge then accepts no further one until all
// slots that still have a queue are stalled, that is, wait for something other than credit.
func (k *keyedEdge) canAcceptAnyKey(size int) bool {
	return k.queuedRecords == 0 || !k.queuesFull(size) && !slices.ContainsFunc(k.queuedSlots, func(slot uint8) bool { return !k.isStalled(&k.slots[slot]) })
}

// insertQueued inserts records, which all belong to one slot, at index i of that slot's queue.
func (k *keyedEdge) insertQueued(i int, records ...unassignedRecord) {
	slot := records[0].rec.Slot
	slotState := &k.slots[slot]
	if len(slotState.queue) == 0 {
		k.queuedSlots = append(k.queuedSlots, slot)
	}
	slotState.queue = slices.Insert(slotState.queue, i, records...)
	k.queuedRecords += len(records)
	for i := range records {
		k.queuedBytes += wire.RecordBytes(&records[i].rec)
	}
}

// requeue puts records that were taken back from a link at the front of their slots' queues, preserving their order.
func (k *keyedEdge) requeue(records []unassignedRecord) {
	slices.SortStableFunc(records, func(a, b unassignedRecord) int { return int(a.rec.Slot) - int(b.rec.Slot) })
	for len(records) > 0 {
		n := 1
		for n < len(records) && records[n].rec.Slot == records[0].rec.Slot {
			n++
		}
		k.insertQueued(0, records[:n]...)
		records = records[n:]
	}
}

// dropQueued discards all queued records.
func (k *keyedEdge) dropQueued() {
	for _, slot := range k.queuedSlots {
		k.slots[slot].queue = nil
	}
	k.queuedSlots, k.queuedRecords, k.queuedBytes = nil, 0, 0
}

// reroute adapts to a change of the slot owners or of the links. If the edge leads to a merge or an ordered role, it
// also takes back the unacked records of each slot that has moved. Those wait at the previous owner for other records
// of the same slot, which now go to the new owner.
func (k *keyedEdge) reroute() {
	e, o := k.edge, k.edge.outlet
	k.resolveOwners()
	if !k.key.IsForAssembly() || o.closed {
		return
	}
	for _, s := range e.senders {
		var moved []unassignedRecord
		for seq, entry := range s.link.All {
			// Skip the records whose slot has no new owner.
			if k.slots[entry.slot].owner == nil || k.slots[entry.slot].owner == s {
				continue
			}
			o.cfg.Hooks.Sometimes("what waits at a role that gathers moves to another node")
			u := o.copyFromWindow(*entry, s.link.Stage(seq), seq)
			u.crashes = entry.crashes
			moved = append(moved, u)
			s.cancelRecord(seq)
		}
		k.requeue(moved)
		wait.Notify(s.wakeWriter) // the link may have finished draining
	}
}

// sendQueued sends queued records to their owners in order, for as long as the owners have capacity.
func (k *keyedEdge) sendQueued() {
	if len(k.queuedSlots) == 0 {
		return
	}
	now := time.Now()
	k.queuedSlots = slices.DeleteFunc(k.queuedSlots, func(slot uint8) bool {
		slotState := &k.slots[slot]
		n := 0
		for n < len(slotState.queue) && k.trySendHead(slotState, &slotState.queue[n], now) {
			n++
		}
		clear(slotState.queue[:n]) // drop the references to their buffers
		if slotState.queue = slotState.queue[n:]; len(slotState.queue) == 0 {
			slotState.queue = nil
		}
		return slotState.queue == nil
	})
}

// trySendHead sends u, the head of a slot's queue, to the slot's owner, and reports whether it did. A record that is
// suspected of crashing nodes is sent only after all earlier records of its slot are acked, and only to a node that has
// no other suspect.
func (k *keyedEdge) trySendHead(slotState *outboundSlot, u *unassignedRecord, now time.Time) bool {
	s := k.senderFor(slotState)
	if s == nil {
		return false
	}
	if u.crashes != nil { // a node has died while it had this record
		u.crashes.isolation.recordResend(s.incarnation) // Note which incarnation of the receiver gets it, to detect another crash.
	}
	if u.crashes.isQuarantined() && (slotState.inflight > 0 || s.suspects.count > 0) {
		return false
	}
	// An isolation run handles the record alone, to test whether it crashes the node.
	if u.crashes.isQuarantined() || u.crashes.needsIsolationRun() {
		// The quarantine decides whether enough nodes have died with the record to declare it poison. A node that was only
		// cut off will reconnect, so that decision may have to wait until no link has opened or closed for a while.
		if retryAt := k.edge.quarantine.evaluateSuspect(u, now, k.edge.senders); !retryAt.IsZero() {
			k.edge.outlet.timer.schedule(retryAt, now)
			return false
		}
	}
	size := wire.RecordBytes(&u.rec)
	if !s.canSend(size) {
		return false
	}
	k.queuedRecords--
	k.queuedBytes -= size
	s.sendUnassigned(u, size)
	return true
}

// handleLinkClosed puts the link's unacked records at the front of their slots' queues.
func (k *keyedEdge) handleLinkClosed(s *Sender, peerMayBeDead bool) {
	var unacked []unassignedRecord
	s.reclaimWindow(peerMayBeDead, func(u unassignedRecord) {
		if u.crashes != nil {
			// Before a suspect is declared poison, the quarantine waits until links have stopped opening and closing. This
			// deadline limits that wait.
			u.crashes.stabilityDeadline = k.edge.quarantine.linksChangedAt.Add(maxStabilityWait)
		}
		unacked = append(unacked, u)
	})
	k.requeue(unacked)
	k.resolveOwners()
}
