package stream

import (
	"maps"
	"time"

	"weir/stream/wire"
)

// assemblyIntake moves records from the inlet's queue into handler batches, for a merge or an ordered role. It
// feeds each received record to the assembler, which holds records until all that belong together, an assemblyGroup, have
// arrived. It also runs the timer for the merge's timeout.
//
// A record that the assembler releases goes directly into the batch that is being filled, or else into the queue of its
// slot. These are the queues of inlet.keyed, which otherwise serve keyed edges. Here, each fork or ordered sequence is
// given a slot, whose queue keeps its records in order. Protected by Inlet.mu.
type assemblyIntake struct {
	*assembler
	inlet         *Inlet
	filling       *Batch // the batch that is being filled, or nil
	tickScheduled bool   // the timer for Gather.Timeout is running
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

// admitRecord passes the next record of rb, a batch that arrived on a link, to the assembler.
func (ai *assemblyIntake) admitRecord(rb *receivedBatch, _ *Batch) bool {
	ai.add(rb)
	return true
}

// retryRecord arranges for record i of b, which has failed, to be retried on this node.
func (ai *assemblyIntake) retryRecord(b *Batch, i int, n wire.Nack) {
	qr := ai.inlet.keyed.prepareRetry(b, i, n)
	qr.receiver = nil // detach it from its link: like the records queued after it, it must survive a close
	if qr.group = b.emitters[i].group; qr.group != nil {
		qr.group.retainBuffers()
	}
	b.retries = append(b.retries, qr)
}

// canDeliverNow reports whether r may go directly into the batch that is being filled. It may if no other record of its
// slot is ahead of it, and it does not need a batch of its own.
func (ai *assemblyIntake) canDeliverNow(r *wire.Record) bool {
	b, queue := ai.filling, &ai.inlet.keyed.slots[r.Slot]
	// busyLanes is 0 if no handler has a record of the slot. Trail is the sequence path, and its tombstoneKind is 0 unless the
	// record is a tombstone. Suspect means that the record may have crashed a node.
	return b != nil && !b.runsAlone && len(queue.records) == 0 && queue.busyLanes == 0 && r.Attempt == 1 &&
		!ai.inlet.cfg.singleAttempt() && sequencePath(r.Trail).tombstoneKind() == 0 &&
		!r.Suspect && b.hasCapacity() && !b.isFromOtherSource(r)
}

func (ai *assemblyIntake) deliverNow(r *wire.Record, t *ackTracker, rb *receivedBatch, group *assemblyGroup) {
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
		case in.paused || in.halt.requested != HaltNone || in.keyed.isAssembledQueueFull() ||
			len(in.queue) > 0 && time.Since(in.queue[0].receivedAt) > maxDispatchDelay:
			ai.requestTick()
		default:
			ai.tick(maps.Keys(in.links))
		}
	})
}

// attachParts sets the Parts of the batch's last record to the merged parts of a fork.
func (b *Batch) attachParts(group *assemblyGroup) {
	i := len(b.Records) - 1
	b.emitters[i].group = group
	b.weights[i].parent = mergedLineage(group.dataParts) // the merged record's lineage follows from its parts
	b.Records[i].KeySlot = 0                             // the slot of a fork does not correspond to any key
	start := len(b.parts)
	for k := range group.dataParts {
		p := &group.dataParts[k]
		b.parts = appendRecord(b.parts, &p.rec, p.tracker)
		b.parts[len(b.parts)-1].restoreFrom() // a replayed part names its upstream role in a header
		b.bytes += len(p.rec.Body)
		if p.received != nil {
			b.received = append(b.received, p.received)
		}
	}
	b.Records[i].Parts = b.parts[start:len(b.parts):len(b.parts)]
}
