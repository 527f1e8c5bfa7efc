package stream

import (
	"maps"
	"time"

	"weir/stream/internal/acktrack"
	"weir/stream/internal/memory"
	"weir/stream/internal/seqpath"
	"weir/stream/wire"
)

// assemblyIntake moves records from the inlet's queue into handler batches, for a merge or an ordered role. It
// feeds each received record to the assembler, which holds records until all that belong together, an assemblyGroup, have
// arrived. It also runs the timer for the merge's timeout.
//
// A record that the assembler releases goes directly into the batch that is being filled if it can, and otherwise into a
// queue. For that, assemblyIntake borrows the queues that inlet.keyed has for keyed edges, one for each slot. The records
// here have a slot although they have no key of the user's: records that must stay in order have the same one, and so share
// a queue. Protected by Inlet.mu.
type assemblyIntake struct {
	*assembler
	inlet         *Inlet
	filling       *Batch // the batch that is being filled, or nil
	tickScheduled bool   // the timer for Assembly.Timeout is running
}

func newAssemblyIntake(in *Inlet) *assemblyIntake {
	ai := &assemblyIntake{inlet: in}
	ai.assembler = newAssembler(&in.cfg, in.marks, ai) // in.marks has the low-water marks of the sources
	return ai
}

// fillBatch fills b, first from the inlet's queue, whose records may go directly into the batch, and then from the slot
// queues that are ready.
func (ai *assemblyIntake) fillBatch(b *Batch, now time.Time) {
	ai.filling = b
	ai.inlet.fillFromQueue(b, now)
	ai.filling = nil
	ai.inlet.keyed.fillFromReady(b)
	// A record that is suspected of crashing nodes gets an isolation run: it is handled alone, with all other work stopped, to
	// test the suspicion. That is needless once it has exceeded its attempts, because it then becomes a dead letter.
	if b.hasSuspects && b.Len() > 0 && b.Records[0].Attempt <= ai.inlet.cfg.Attempts {
		ai.inlet.keyed.isolation.start(b, now)
	}
}

// admitRecord passes the next record of rb, a batch that arrived on a link, to the assembler. It reports whether it has
// consumed the record, which it always does.
func (ai *assemblyIntake) admitRecord(rb *receivedBatch, _ *Batch) bool {
	ai.add(rb)
	return true
}

// canDeliverNow reports whether r may go directly into the batch that is being filled. It may if no other record of its
// slot is ahead of it, and it does not need a batch of its own.
func (ai *assemblyIntake) canDeliverNow(r *wire.Record) bool {
	b, queue := ai.filling, &ai.inlet.keyed.slots[r.Slot]
	// The slot must have no records in its queue, and none in a handler (busyLanes). A record may need a batch of its own if it
	// is retried, gets only one attempt, or is suspected of crashing a node. A tombstone, which has a nonzero kind in its
	// sequence path (SequencePath), is never passed to a handler.
	return b != nil && !b.runsAlone && len(queue.records) == 0 && queue.busyLanes == 0 && r.Attempt == 1 &&
		!ai.inlet.cfg.singleAttempt() && seqpath.Path(r.SequencePath).TombstoneKind() == 0 &&
		!r.Suspect && b.hasCapacity() && !b.isFromOtherSource(r) && !b.isolatesFileRef(r)
}

// deliverNow adds r, which canDeliverNow has accepted, to the batch that is being filled. t is the tracker through which r
// will be acked. rb holds its body, and group its merged parts. Either of those two may be nil.
func (ai *assemblyIntake) deliverNow(r *wire.Record, t *acktrack.Tracker, rb *receivedBatch, group *assemblyGroup) {
	ai.inlet.keyed.markBusy(r, ai.filling)
	ai.filling.add(r, t)
	if rb != nil {
		ai.filling.received = append(ai.filling.received, rb)
	}
	if group != nil {
		ai.filling.attachParts(group)
	}
}

func (ai *assemblyIntake) queueForHandler(qr queuedRecord) { ai.inlet.keyed.enqueue(qr) }

// requestTick schedules a tick, in which the assembler advances the timeout of each incomplete fork, unless one is already
// scheduled. A tick is skipped while the role is paused, halted or backlogged, because the missing parts may be among the
// unread records.
func (ai *assemblyIntake) requestTick() {
	if ai.tickScheduled || ai.Timeout == 0 {
		return
	}
	ai.tickScheduled = true
	in := ai.inlet
	in.afterFuncLocked(max(ai.Timeout/ticksPerTimeout, time.Millisecond), func() {
		switch ai.tickScheduled = false; {
		case in.closed:
		case in.pause.isOn || in.halt.requested != HaltNone || in.keyed.isAssembledQueueFull() ||
			len(in.queue) > 0 && time.Since(in.queue[0].receivedAt) > maxDispatchDelay:
			ai.requestTick()
		default:
			ai.tick(maps.Keys(in.links))
		}
	})
}

// attachParts makes the batch's last record a merged record, by setting its field Parts to the outputs of the fork's branches.
func (b *Batch) attachParts(group *assemblyGroup) {
	i := len(b.Records) - 1
	b.emitters[i].group = group
	b.weights[i].Parent = mergedLineage(group.dataParts) // The lineage that the record's outputs will share is combined from that of its parts.
	b.Records[i].KeySlot = 0                             // The handler must not see the slot, which belongs to no key.
	start := len(b.parts)
	for k := range group.dataParts {
		p := &group.dataParts[k]
		b.parts = appendRecord(b.parts, &p.rec, p.tracker)
		// A part's field From names the role that sent it. A part that is replayed with a dead letter has that name in a header
		// instead, so move it back.
		b.parts[len(b.parts)-1].restoreFrom()
		b.bytes += len(p.rec.Body)
		if p.received != nil {
			b.received = append(b.received, p.received)
		}
	}
	b.Records[i].Parts = b.parts[start:len(b.parts):len(b.parts)]
}

// mergePartOverhead is the memory, in bytes, that a record needs in addition to its body while it waits at a merge: its
// groupPart and ack tracker, and an assemblyGroup with its map entry.
const mergePartOverhead = 768

// holdReceived charges a batch that a merge or an ordered role has received, and spills it if necessary. No record of
// it may have been decoded yet. The caller must not hold Inlet.mu.
func (in *Inlet) holdReceived(rb *receivedBatch) {
	var batch wire.Batch
	mapped, held := in.heldBuffers.HoldOrSpill(rb.buffer.Data, func(mapped []byte) {
		batch, _ = wire.ParseBatch(mapped[wire.HeaderBytes:]) // cannot fail: the receiver has parsed the same bytes
	})
	if mapped != nil {
		in.cfg.Budget.buffers.Put(rb.buffer)
		rb.buffer, rb.decoder = &memory.Buffer{Data: mapped}, batch
	}
	if rb.buffer.Held = held; held != nil {
		overhead := int64(mergePartOverhead)
		if in.cfg.Assembly.Order {
			overhead = queuedRecordOverhead
		}
		held.CountAsReceived(int64(rb.remaining) * overhead)
	}
}
