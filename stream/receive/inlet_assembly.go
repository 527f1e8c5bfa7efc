package receive

import (
	"context"
	"time"

	"weir/stream"
	"weir/stream/internal/acktrack"
	"weir/stream/internal/assembly"
	"weir/stream/internal/memory"
	"weir/stream/internal/seqpath"
	"weir/stream/wire"
)

// assemblyIntake moves records from the inlet's queue into handler batches, for a merge or an ordered role. It
// feeds each received record to the assembler, which holds records until all that belong together, an assembly.Group, have
// arrived. It also runs the timer for the merge's timeout.
//
// A record that the assembler releases goes directly into the batch that is being filled if it can, and otherwise into a
// queue. For that, assemblyIntake borrows the queues that inlet.keyed has for keyed edges, one for each slot. The records
// here have a slot although they have no key of the user's: records that must stay in order have the same one, and so share
// a queue. Protected by Inlet.mu.
type assemblyIntake struct {
	*assembly.Assembler
	inboundLinks
	inlet         *Inlet
	filling       *handlerBatch // the batch that is being filled, or nil
	tickScheduled bool          // the timer for Assembly.Timeout, or the goroutine of watchLateRecords, is running
}

func newAssemblyIntake(in *Inlet) *assemblyIntake {
	ai := &assemblyIntake{inlet: in}
	ai.Assembler = assembly.New(*in.cfg.Assembly, in.cfg.Budget, in.cfg.Hooks, in.marks, ai)
	return ai
}

// fillBatch fills b, first from the inlet's queue, whose records may go directly into the batch, and then from the slot
// queues that are ready.
func (ai *assemblyIntake) fillBatch(b *handlerBatch, now time.Time) {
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
func (ai *assemblyIntake) admitRecord(rb *receivedBatch, _ *handlerBatch) bool {
	ai.Add(&rb.rec, rb.take(), &rb.SharedBuffer)
	return true
}

// CanDeliverNow reports whether r may go directly into the batch that is being filled. It may if no other record of its
// slot is ahead of it, and it does not need a batch of its own.
func (ai *assemblyIntake) CanDeliverNow(r *wire.Record) bool {
	b, queue := ai.filling, &ai.inlet.keyed.slots[r.Slot]
	// The slot must have no records in its queue, and none in a handler (busyLanes). A record may need a batch of its own if it
	// is retried, gets only one attempt, or is suspected of crashing a node. A tombstone, which has a nonzero kind in its
	// sequence path, is never passed to a handler.
	return b != nil && !b.runsAlone && len(queue.records) == 0 && queue.busyLanes == 0 && r.Attempt == 1 &&
		!ai.inlet.cfg.singleAttempt() && seqpath.Path(r.SequencePath).TombstoneKind() == 0 &&
		!r.Suspect && b.hasCapacity() && !b.isFromOtherSource(r) && !b.needsOwnBatch(r)
}

// DeliverNow adds r, which CanDeliverNow has accepted, to the batch that is being filled. t is the tracker through which r
// will be acked. buf holds its body, and group its merged parts. Either of those two may be nil.
func (ai *assemblyIntake) DeliverNow(r *wire.Record, t *acktrack.Tracker, buf *memory.SharedBuffer, group *assembly.Group) {
	ai.inlet.keyed.markBusy(r, ai.filling)
	ai.filling.add(r, t)
	if buf != nil {
		ai.filling.Buffers = append(ai.filling.Buffers, buf)
	}
	if group != nil {
		ai.filling.AttachParts(group)
	}
}

func (ai *assemblyIntake) Queue(r *wire.Record, t *acktrack.Tracker, buf *memory.SharedBuffer, group *assembly.Group) {
	ai.inlet.keyed.enqueue(queuedRecord{rec: *r, tracker: t, buffer: buf, group: group})
}

// RequestTick schedules a tick, in which the assembler advances the timeout of each incomplete fork, unless one is already
// scheduled. A tick is skipped while the role is paused, halted or backlogged, because the missing parts may be among the
// unread records.
func (ai *assemblyIntake) RequestTick() {
	if ai.Order {
		ai.watchLateRecords()
		return
	}
	if ai.tickScheduled || ai.Timeout == 0 {
		return
	}
	ai.tickScheduled = true
	in := ai.inlet
	in.mu.AfterFuncLocked(max(ai.Timeout/assembly.TicksPerTimeout, time.Millisecond), func() {
		switch ai.tickScheduled = false; {
		case in.closed:
		case in.pause.IsOn || in.halt.IsRequested() || in.keyed.isAssembledQueueFull() ||
			len(in.queue) > 0 && time.Since(in.queue[0].receivedAt) > maxDispatchDelay:
			ai.RequestTick()
		default:
			ai.Tick(in.senderRoles)
		}
	})
}

// mergePartOverhead is the memory, in bytes, that a record needs in addition to its body while it waits at a merge: its
// Part and ack tracker, and an assembly.Group with its map entry.
const mergePartOverhead = 768

// holdReceived charges a batch that a merge or an ordered role has received, and spills it if necessary. No record of
// it may have been decoded yet. The caller must not hold Inlet.mu.
func (in *Inlet) holdReceived(rb *receivedBatch) {
	var batch wire.Batch
	mapped, held := in.heldBuffers.HoldOrSpill(rb.Buffer.Data, func(mapped []byte) {
		batch, _ = wire.ParseBatch(mapped[wire.HeaderBytes:]) // cannot fail: the receiver has parsed the same bytes
	})
	if mapped != nil {
		in.cfg.Budget.Buffers.Put(rb.Buffer)
		rb.Buffer, rb.decoder = &memory.Buffer{Data: mapped}, batch
	}
	if rb.Buffer.Held = held; held != nil {
		overhead := int64(mergePartOverhead)
		if in.cfg.Assembly.Order {
			overhead = memory.QueuedRecordOverhead
		}
		held.CountAsReceived(int64(rb.remaining) * overhead)
	}
}

// senderRoles yields the upstream role of each link. The caller must hold in.mu.
func (in *Inlet) senderRoles(yield func(string) bool) {
	for key := range in.links {
		if !yield(key.edge.From) {
			return
		}
	}
}

// Awaited returns the IDs of the source records that an ordered role must deliver next. It has one for each generation in
// which the role has delivered records that are not acked end to end yet. For other roles it returns nil.
func (in *Inlet) Awaited() []stream.ID {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.assembly == nil {
		return nil
	}
	return in.assembly.Awaited()
}

// KeepParts makes a merge store the parts of each fork that it abandons because of dead letters, so that the fork can be
// replayed. It applies only if storesDeadLetters reports true for all roles that produced those dead letters.
// storesDeadLetters must not block. store must return nil only once the entry is durable. Call KeepParts before Run.
func (in *Inlet) KeepParts(storesDeadLetters func(role string) bool, store func(context.Context, stream.Letter) error) {
	if in.assembly == nil || in.assembly.Order {
		return
	}
	storeAsync := func(fragments []stream.Letter, trackers []*acktrack.Tracker) {
		if !in.closed { // Otherwise the parts stay unacked, and are redelivered when their links close.
			in.role.DeadLetters.StoreAllAsync(in.stealer.ctx, fragments, store, trackers) // Only the stealer has the context of Run.
		}
	}
	in.assembly.PartStore = &assembly.PartStore{Role: in.cfg.Role, StoresDeadLetters: storesDeadLetters, StoreAsync: storeAsync}
}

// ForkDepth returns the number of nested forks that contain a dead letter.
func ForkDepth(l stream.Letter) int {
	_, forks := seqpath.Path(l.SequencePath).WithoutForkIDs()
	return forks
}

// CompleteFork checks whether the given dead letters and stored parts suffice to replay their fork. It returns the
// indices of those that fill each position of the fork exactly once, or nil if some position stays empty.
func CompleteFork(fragments []stream.Letter) (indices []int) { return assembly.CompleteFork(fragments) }
