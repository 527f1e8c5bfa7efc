package receive

import (
	"slices"
	"time"

	"weir/internal/base/wait"
	"weir/internal/failure/health"
	"weir/stream/internal/acktrack"
	"weir/stream/internal/admission"
	"weir/stream/internal/assembly"
	"weir/stream/internal/batching"
	"weir/stream/internal/link"
	"weir/stream/internal/memory"
	"weir/stream/internal/meter"
	"weir/stream/internal/retry"
	"weir/stream/internal/seqpath"
	"weir/stream/wire"
	"weir/topology"
)

// The receiving side of a keyed edge must handle the records of each key one at a time, in the order of their arrival.
// Each key hashes to a slot, and to a lane, which is a finer hash bucket within that slot. A lane is busy while a
// handler has one of its records. A record whose lane is busy waits in its slot's queue, while records in other lanes
// proceed. A failed record is retried on this node, ahead of the next record in its lane, because later records would
// overtake one that went back to the sender.

const (
	// maxSlotQueueBytesPerLink is how many bytes of one link's records may wait in slot queues before the link is no
	// longer read. It is enough that one slow key does not block the others for long.
	maxSlotQueueBytesPerLink = 1 << 20
)

// keyedIntake is the intake for keyed edges. An intake is the strategy by which an inlet moves received records into
// the batches that its handlers process. Handlers have at most one record of each lane, except in a sink. Merges and
// ordered roles also use the slot queues, for the records that they have assembled. Protected by Inlet.mu.
type keyedIntake struct {
	cfg   *InletConfig
	links map[linkKey]*Receiver // shared with the inlet
	mu    *admission.Mutex
	wake  func() // called when a slot becomes ready

	slots          [topology.Slots]slotQueue
	ready          []uint8             // slots that have a runnable record, in FIFO order and without duplicates
	readySince     time.Time           // when ready was last empty
	backoff        retry.SharedBackoff // for records whose handler returned Retry, a transient error
	assembledBytes int                 // size of the queued records from a merge or an ordered role, which belong to no link
	isolation      isolationRunner     // isolates records that are suspected of crashing nodes; used only by a merge or an ordered role

	// isHeadExclusive is set if the latest batch stopped before a ready record that needs an exclusive run.
	isHeadExclusive bool
}

// queuedRecord is a record that waits in the queue of its slot.
type queuedRecord struct {
	receiver  *Receiver   // nil if the record outlives its link
	rec       wire.Record // its slices are copies, or point into buffer
	tracker   *acktrack.Tracker
	notBefore time.Time            // the record must not run before this time
	buffer    *memory.SharedBuffer // nil unless rec points into it
	group     *assembly.Group      // if the record is the result of a merge, the parts that it was joined from
}

// newQueuedRecord returns a queuedRecord with its own copies of the slices in rec.
func newQueuedRecord(r *Receiver, rec wire.Record, t *acktrack.Tracker) queuedRecord {
	rec.Body, rec.Key, rec.SequencePath = slices.Clone(rec.Body), slices.Clone(rec.Key), slices.Clone(rec.SequencePath)
	return queuedRecord{receiver: r, rec: rec, tracker: t}
}

// size returns the memory that the record is charged for, in bytes.
func (qr *queuedRecord) size() int {
	if qr.group != nil {
		return qr.group.Bytes()
	}
	return len(qr.rec.Body) + len(qr.rec.Key) + memory.QueuedRecordOverhead
}

// fillBatch fills b first from the slot queues, and then with newly received records, which pass through admitRecord.
func (k *keyedIntake) fillBatch(b *handlerBatch, now time.Time) {
	k.fillFromReady(b)
	if !k.isHeadExclusive && !b.inlet.exclusive.isActive() {
		b.inlet.fillFromQueue(b, now)
	}
}

// admitRecord adds the next record of the received frame rb to b, or queues it in its slot. It reports false if it
// leaves the record for another batch.
func (k *keyedIntake) admitRecord(rb *receivedBatch, b *handlerBatch) bool {
	r := &rb.rec
	switch queue := &k.slots[r.Slot]; {
	case !r.Keyed || seqpath.Path(r.SequencePath).TombstoneKind() != 0: // the sequence path marks tombstones
		return b.tryAddNext(rb)
	case k.mustDelayLastAttempt(r, b.inlet): // it failed on this node before, on another link
		k.enqueue(newQueuedRecord(rb.receiver, *r, rb.take()))
	case (queue.busyLanes|queue.queuedLanes)&link.LaneMask(r.Lane) == 0:
		if !b.tryAddNext(rb) {
			return false
		}
		k.markBusy(r, b)
	// The lane is occupied by b itself. Leave the record for the next batch. That comes soon, because batches are short
	// unless the number of concurrent handler calls is fixed (HandlerLoops).
	case queue.lastBatch == b && k.cfg.HandlerLoops == 0:
		return false
	default:
		// Hooks.Sometimes tells the simulator that a rare branch was reached.
		k.cfg.Hooks.Sometimes("a record waits for another one of its slot")
		k.enqueue(newQueuedRecord(rb.receiver, *r, rb.take()))
	}
	return true
}

// mustDelayLastAttempt reports whether a record must wait before its last attempt, because this node may have been at
// fault for the earlier failures.
func (k *keyedIntake) mustDelayLastAttempt(r *wire.Record, in *Inlet) bool {
	return r.Attempt > 1 && r.Attempt == uint64(k.cfg.Attempts) && in.health.shouldDelayLastAttempt()
}

// enqueue appends a record to the queue of its slot.
func (k *keyedIntake) enqueue(qr queuedRecord) {
	k.slots[qr.rec.Slot].push(qr)
	k.accountQueued(&qr, 1)
	k.scheduleSlot(qr.rec.Slot) // the record's lane may be free already
}

// isAssembledQueueFull reports whether so many assembled records are waiting for a handler that links must not be read.
func (k *keyedIntake) isAssembledQueueFull() bool {
	return k.assembledBytes >= batching.MaxSinkWriteBytes
}

// canReadLink reports whether the slot queues allow reading more from a link. If the memory budget is exceeded, they do
// so only if none of the link's records is queued.
func (k *keyedIntake) canReadLink(r *Receiver) bool {
	return !k.isAssembledQueueFull() && (r.slotQueueBytes == 0 || r.slotQueueBytes < maxSlotQueueBytesPerLink && !k.cfg.Budget.Memory.ExceededOrNotify(r.capacityFreed))
}

// markBusy records that b has taken r, and occupies the record's lanes. A sink occupies none, because it writes the
// records of a batch in order and may therefore have many of one lane.
func (k *keyedIntake) markBusy(r *wire.Record, b *handlerBatch) {
	if !k.cfg.Serial { // Serial is set for a sink
		queue := &k.slots[r.Slot]
		queue.lastBatch, queue.busyLanes = b, queue.busyLanes|link.LaneMask(r.Lane)
	}
}

// accountQueued updates the memory accounting for a record that joins a queue (sign 1) or leaves it (sign -1).
func (k *keyedIntake) accountQueued(qr *queuedRecord, sign int) {
	if qr.receiver != nil {
		qr.receiver.slotQueueBytes += sign * qr.size()
		k.cfg.Budget.Memory.Charge(int64(sign * qr.size()))
		k.cfg.Hooks.TraceHeld(k.cfg.Budget) // reports the node's memory use to the simulator
		wait.Notify(qr.receiver.capacityFreed)
		return
	}
	wasFull := k.isAssembledQueueFull()
	k.assembledBytes += sign * qr.size()
	if wasFull && !k.isAssembledQueueFull() {
		for _, r := range k.links {
			wait.Notify(r.capacityFreed)
		}
	}
}

// fillFromReady moves runnable records from the ready slots into b.
func (k *keyedIntake) fillFromReady(b *handlerBatch) {
	k.isHeadExclusive = false
	for len(k.ready) > 0 && b.hasCapacity() && !b.runsAlone {
		slot := k.ready[0]
		queue := &k.slots[slot]
		i, _ := queue.nextRunnable()
		qr := queue.records[i]
		if k.mustDelayLastAttempt(&qr.rec, b.inlet) {
			queue.records[i].notBefore = time.Now().Add(meter.HealthCheckInterval)
			k.unscheduleSlot(slot)
			k.scheduleSlot(slot)
			continue
		}
		isExclusive := qr.receiver != nil && qr.receiver.isExclusive(qr.tracker.Seq)
		if isExclusive && b.inlet.pool.BusyRecords+b.Len() > 0 {
			k.isHeadExclusive = true
			return
		}
		// An earlier delivery of the record may have become a dead letter since this copy was queued. If so, raise its
		// attempt number, so that it gets a batch of its own, in which it is recognized.
		b.inlet.deadHistory.RaiseAttempt(&qr.rec)
		// A suspect, a record that may have crashed a node, runs alone, until such runs have taken maxIsolationTime in total.
		suspect := qr.rec.Suspect && k.isolation.totalTime < maxIsolationTime
		// A record also gets a batch of its own if it is a retry, has only one attempt, or is a merge that has failed.
		singleOnly := qr.rec.Attempt > 1 || suspect || k.cfg.singleAttempt() || qr.group != nil && qr.group.RejectErr() != nil || b.needsOwnBatch(&qr.rec)
		if len(b.Records) > 0 && (singleOnly || b.isFromOtherSource(&qr.rec)) {
			return
		}
		b.runsAlone, b.hasSuspects = singleOnly, suspect || isExclusive
		if b.addQueued(&qr); seqpath.Path(qr.rec.SequencePath).TombstoneKind() == 0 {
			k.markBusy(&qr.rec, b)
			if isExclusive {
				b.inlet.exclusive.start(b)
			}
		}
		queue.removeAt(i)
		k.accountQueued(&qr, -1)
		if k.cfg.Serial && len(queue.records) > 0 && queue.records[0].notBefore.IsZero() {
			continue
		}
		k.ready, queue.isReady = slices.Delete(k.ready, 0, 1), false
		k.scheduleSlot(slot)
	}
}

// scheduleSlot adds a slot to the ready list if one of its records is runnable. It also sets a timer for the next
// record that is in backoff.
func (k *keyedIntake) scheduleSlot(slot uint8) {
	queue := &k.slots[slot]
	if queue.isReady {
		return
	}
	i, due := queue.nextRunnable()
	if !due.IsZero() && !due.Equal(queue.timerAt) {
		queue.timerAt = due
		k.mu.AfterFuncLocked(time.Until(due), func() { k.scheduleSlot(slot) })
	}
	if i < 0 {
		return
	}
	if len(k.ready) == 0 {
		k.readySince = time.Now()
	}
	k.ready, queue.isReady = append(k.ready, slot), true
	k.wake()
}

// unscheduleSlot removes a slot from the ready list, because its queue has changed.
func (k *keyedIntake) unscheduleSlot(slot uint8) {
	if queue := &k.slots[slot]; queue.isReady {
		queue.isReady = false
		k.ready = slices.DeleteFunc(k.ready, func(other uint8) bool { return other == slot })
	}
}

// releaseLanes frees the lanes of a finished batch. Records that must be retried go to the front of their
// queues, unless their link has closed, in which case the sender resends them.
func (k *keyedIntake) releaseLanes(b *handlerBatch) {
	if !b.HasKeyed {
		return
	}
	for _, qr := range slices.Backward(b.retries) {
		if qr.receiver == nil || !qr.receiver.closed {
			queue := &k.slots[qr.rec.Slot]
			queue.records, queue.queuedLanes = slices.Insert(queue.records, 0, qr), queue.queuedLanes|link.LaneMask(qr.rec.Lane)
			k.accountQueued(&qr, 1)
			k.unscheduleSlot(qr.rec.Slot)
		}
	}
	clear(b.retries)
	b.retries = b.retries[:0]
	for i := range b.Records {
		if e := b.Emitter(i); e.IsKeyed {
			queue := &k.slots[e.Slot]
			queue.lastBatch, queue.busyLanes = nil, queue.busyLanes&^link.LaneMask(e.Lane)
			k.scheduleSlot(e.Slot)
		}
	}
}

// prepareRetry returns failed record i of b as a queuedRecord for its next attempt. It may acquire Inlet.mu.
func (k *keyedIntake) prepareRetry(b *handlerBatch, i int, n wire.Nack) queuedRecord {
	e, rec := b.Emitter(i), b.Received(i)
	k.cfg.Hooks.Sometimes("a record of a keyed edge is tried again here")
	t := b.Trackers[i]
	r, _ := inboundLink(t)
	qr := newQueuedRecord(r, wire.Record{
		Source: rec.ID.Source, Gen: rec.ID.Gen, Claim: b.Claims[i], Seq: rec.ID.Seq, Path: rec.ID.Path,
		Attempt: uint64(rec.Attempt), Keyed: true, Slot: e.Slot, Lane: e.Lane, SequencePath: e.SeqPath, Key: rec.Key, Body: rec.Body, Header: rec.Header,
		Lineage: b.Lineage(i), Overtakes: b.Records[i].Overtakes,
	}, t)
	// If the failed attempt has sent outputs, those of the retry count as repeats downstream.
	qr.rec.Lineage.OutputsRedelivered = max(qr.rec.Lineage.OutputsRedelivered, n.OutputsSent)
	now := time.Now()
	switch {
	case n.Code == wire.CodeStop: // an error local to this node; the sender decides whether the run stops
		qr.notBefore = now.Add(retry.NackDelay(n))
	case n.Code == wire.CodeRetry && b.inlet.health.status() == health.Ejected: // a retry that uses no attempt, on a node that is known to be unhealthy
		qr.notBefore = now.Add(ejectedRetryDelay)
	case retry.IsHeld(n):
		qr.notBefore = now.Add(retry.NackDelay(n))
	case n.Code == wire.CodeRetry:
		b.inlet.mu.Lock()
		qr.notBefore = now.Add(max(retry.NackDelay(n), k.backoff.NextDelay(now)))
		b.inlet.mu.Unlock()
	default: // a failed attempt
		qr.rec.Attempt++
		if n.After > 0 { // the nack asks for a delay
			qr.notBefore = now.Add(retry.NackDelay(n))
		}
	}
	// In a merge or an ordered role, the record must outlive its link, as those that are queued after it do.
	if k.cfg.Assembly != nil {
		qr.receiver, qr.group = nil, e.Group
	}
	if qr.group != nil { // The parts of a merged record must stay in memory for the next attempt.
		qr.group.RetainBuffers()
	}
	return qr
}

// backoffReason returns a status message if a record in backoff is blocking its slot, and "" otherwise.
func (k *keyedIntake) backoffReason() string {
	now := time.Now()
	for i := range k.slots {
		if queued := k.slots[i].records; len(queued) > 0 && queued[0].rec.Attempt > 1 && queued[0].notBefore.After(now) {
			return "a record has failed, and later records wait for its next attempt"
		}
	}
	return ""
}

// dropLink removes the queued records of a link that has closed.
func (k *keyedIntake) dropLink(r *Receiver) {
	if r.slotQueueBytes == 0 {
		return
	}
	k.cfg.Budget.Memory.Charge(-int64(r.slotQueueBytes))
	r.slotQueueBytes = 0
	for i := range k.slots {
		slot := uint8(i)
		k.slots[i].removeFromLink(r)
		k.unscheduleSlot(slot)
		k.scheduleSlot(slot)
	}
}

// addQueued adds a record from a slot queue to the batch. Tombstones are collected separately, because no handler gets
// them.
func (b *handlerBatch) addQueued(qr *queuedRecord) {
	if qr.buffer != nil {
		b.Buffers = append(b.Buffers, qr.buffer)
	}
	if seqpath.Path(qr.rec.SequencePath).TombstoneKind() != 0 {
		b.tombstones = append(b.tombstones, tombstoneRecord{qr.rec, qr.tracker})
		return
	}
	b.add(&qr.rec, qr.tracker)
	if qr.group != nil {
		b.AttachParts(qr.group)
	}
}
