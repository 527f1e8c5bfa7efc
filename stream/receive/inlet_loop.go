package receive

import (
	"cmp"
	"context"
	"errors"
	"time"

	"weir/internal/base/wait"
	"weir/internal/record/takeover"
	"weir/stream"
	"weir/stream/datapath"
	"weir/stream/internal/acktrack"
	"weir/stream/internal/admission"
	"weir/stream/internal/errclass"
	"weir/stream/internal/idpath"
	"weir/stream/internal/link"
	"weir/stream/internal/linkio"
	"weir/stream/internal/seqpath"
	"weir/stream/send"
	"weir/stream/wire"
)

// The handler loops of an inlet are the goroutines that run its handler. Each one repeats takeBatch → Handler.Handle →
// finishBatch. Inlet.Run acts as their dispatcher, and starts loops only as the queue requires, so that a fast handler
// runs on few goroutines.
//
// A call is one invocation of the handler, on one Batch. The inlet's intake is the strategy that moves queued records
// into that Batch: in arrival order, by key, or once a merge or an ordered role has assembled them.

// dispatchOnce is one iteration of the dispatcher. It wakes or starts a handler loop if the queue is long enough to
// justify one, or if records have waited for maxDispatchDelay because the running loops are slow. It then waits for the
// next reason to check. The caller must hold in.mu.
func (in *Inlet) dispatchOnce(ctx context.Context) {
	since, hasQueued := in.queuedSince()
	in.dispatcherPolling = !in.isIntakeBlocked() && hasQueued && in.pool.HasSpareLoop()
	if !in.dispatcherPolling {
		in.mu.WaitForWake()
		return
	}
	delay := maxDispatchDelay - time.Since(since)
	if in.pool.SequentialBatchRecords() > 0 && !in.pool.CanStartBatch() {
		delay = fullRoleDispatchDelay
	} else if delay <= 0 || in.pool.JustifiesLoop(in.queue.records()+len(in.keyed.ready)) {
		delay = maxDispatchDelay
		in.wakeLoops(ctx, in.stealer.loopsWanted())
	}
	timer := in.mu.AfterFuncLocked(delay, in.mu.WakeDispatcher) // takes in.mu, so that the signal cannot precede Wait
	in.mu.WaitForWake()
	timer.Stop()
}

// wakeLoops wakes count idle handler loops, and starts as many as are lacking. The caller must hold in.mu.
func (in *Inlet) wakeLoops(ctx context.Context, count int) {
	woken := min(count, in.pool.Idle)
	for range woken {
		in.workCond.Signal()
	}
	for range min(count-woken, in.pool.MaxLoops()-in.pool.Loops) {
		in.pool.Loops++
		in.pool.Idle++
		in.wg.Add(1)
		go in.handlerLoop(ctx) // exits when the inlet closes or the loop is surplus
	}
}

// intakeState returns what the admission rules need to know. The caller must hold in.mu.
func (in *Inlet) intakeState() admission.State {
	_, isPlain := in.intake.(plainIntake)
	return admission.State{BusyRecords: in.pool.BusyRecords, IsSink: in.cfg.Serial, CanReturn: isPlain, IsHalted: in.halt.IsActive()}
}

// isIntakeBlocked reports whether anything keeps the inlet from taking records. The conditions, in order, are:
//
//   - An admission rule allows no call.
//   - A record that is suspected of crashing nodes is being handled alone.
//   - A handler that accepts records ahead of time already has enough.
//   - A sink is waiting for a larger batch.
func (in *Inlet) isIntakeBlocked() bool {
	return in.admission.Allowance(in.intakeState()) == 0 ||
		in.keyed.isolation.batch != nil || in.exclusive.isActive() || in.stealer.isSaturated() || in.linger.Active
}

// queuedSince reports whether there are records to take, and since when they have been waiting.
func (in *Inlet) queuedSince() (since time.Time, hasQueued bool) {
	switch {
	case in.pool.BusyRecords > 0 && in.keyed.isHeadExclusive: // the record waits until all calls have returned
	case len(in.keyed.ready) > 0:
		return in.keyed.readySince, true
	case in.pool.BusyRecords > 0 && in.queue.isHeadExclusive(): // likewise
	case len(in.queue) > 0:
		return in.queue[0].receivedAt, true
	}
	return since, false
}

// dropQueuedRecords drops the oldest count of a link's records that no handler has taken. The caller must hold in.mu.
func (in *Inlet) dropQueuedRecords(r *Receiver, count uint64) {
	if in.queue.isHeadExclusive() { // Other links' records may have been waiting only for that one.
		in.mu.WakeDispatcher()
	}
	in.queue.dropOldest(r, count)
}

// handlerLoop repeatedly takes a batch, passes it to the handler, and acks or retries its records.
func (in *Inlet) handlerLoop(ctx context.Context) {
	stuck := false
	defer func() {
		if !stuck { // a loop whose handler has missed its deadline was already removed from in.wg
			in.wg.Done()
		}
	}()
	b := in.newBatch()
	b.permit.IsPossible, b.permit.HasQueued = in.stealer.limitsIntake, in.stealer.hasQueued
	b.permit.MissesJournal, b.permit.OnSlowCall, b.Releaser = b.missesJournal, in.recordSlowCall, b
	ctx = takeover.WithPermit(ctx, &b.permit)
	for in.takeBatch(ctx, b) {
		in.forwardTombstones(ctx, b)
		if b.Len() == 0 {
			b.ReleaseBuffers()
			continue // only tombstones, corrupt records or records with an outdated claim arrived
		}
		openErr := b.OpenRecords(ctx)
		if err := b.rejectionReason(); err != nil { // such a batch has exactly one record
			in.finishBatch(ctx, b, stream.Poison(err), 0) // Poison makes it a dead letter; the call took no time
			continue
		}
		if b.call.IsHalted {
			in.finishBatch(ctx, b, errclass.ErrHalted, 0)
			continue
		}
		if b.call.IsSkipped {
			in.finishBatch(ctx, b, admission.ErrSkipped, 0)
			continue
		}
		if openErr != nil {
			in.finishBatch(ctx, b, openErr, 0)
			continue
		}
		if !in.cfg.Serial && b.HasNoText(0) { // Such a record has a batch of its own. A sink skips it instead.
			in.finishBatch(ctx, b, b.FlushOutputs(ctx), 0)
			continue
		}
		// A record that is suspected of crashing nodes waits until its sender knows that it was taken. If this node then
		// crashes, the sender can attribute the crash to it.
		if b.hasSuspects && !in.waitForTakenAck(b) {
			continue
		}
		b.StartedAt = time.Now()
		if err := in.breaker.ProbeWithLine(ctx, &b.call, b.callWithLine); err != nil {
			in.finishBatch(ctx, b, err, 0)
			continue
		}
		err := in.fullCall(ctx, b)
		if err == errCallAbandoned {
			stuck = true
			in.finishAbandonedCall(b)
			return
		}
		if err == errHelperFinishedFirst { // work stealing: another node has delivered the result
			in.finishSuperseded(b)
			continue
		}
		took := time.Since(b.StartedAt)
		// If a record has failed its last attempt, this node may be at fault instead of the record. In that case the loop waits
		// here for evidence, another loop replaces it, and it exits after this batch.
		b.heldFinalFailure = in.holdFinalFailure(ctx, b, err)
		switch {
		case err == nil:
			in.stealer.onHandlerReturned(b)
			err = b.FlushOutputs(ctx) // not part of took, because it may wait for credit
		case b.Len() == 1 && errclass.BadLines(err) != nil: // only some lines failed, so the others' outputs are sent
			b.PreventCompletion(0)
			err = cmp.Or(b.FlushOutputs(ctx), err)
		}
		in.finishBatch(ctx, b, err, took)
		if b.heldFinalFailure {
			in.removeIdleLoop()
			return
		}
	}
}

// takeBatch waits for records, and fills b with as many as one call of the handler should get. It reports false if the
// calling loop must exit.
func (in *Inlet) takeBatch(ctx context.Context, b *handlerBatch) bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	for !in.closed {
		_, hasQueued := in.queuedSince()
		isBlocked := in.isIntakeBlocked()
		if !isBlocked && hasQueued && in.pool.CanStartBatch() {
			break
		}
		if !isBlocked && !hasQueued && in.pool.BusyRecords == 0 {
			in.growCreditIfIdle()
		}
		if in.pool.RemoveSurplusLoop(b.LargestLen()) {
			return false
		}
		in.workCond.Wait()
	}
	// closed is set a moment after ctx is done. A batch taken in between would overtake the one that ctx has interrupted.
	if in.closed || ctx.Err() != nil {
		return false
	}
	b.reset()
	now := time.Now()
	state := in.intakeState()
	b.maxRecords, b.maxBytes = in.pool.BatchLimits(in.stealer.maxBatchSize())
	b.maxRecords = min(b.maxRecords, max(in.admission.Allowance(state), 1))
	in.intake.fillBatch(b, now)
	if len(b.Records) > 0 {
		in.pool.Idle--
		b.busyRecords, b.MayFinishEarly = b.Len(), b.mayFinishEarly()
		in.pool.BusyRecords += b.busyRecords
		in.pool.Bytes += uint64(b.Bytes)
		in.pool.UpdateMeter(now, in.stealer.fullRecords(b)) // report the role's utilization
		in.writeDelay.Update(&in.pool, in.mayDelayWrites())
		b.call = admission.Call{Records: b.Records}
		in.admission.OnCallStart(&b.call, state, now)
		b.IsProbe = b.call.IsProbe
		in.attachJournal(b, now)
		in.repeats.trackCalls(b) // counts the calls that a redelivery repeats
		if in.cfg.Serial || b.journaled.UsesJournal() {
			in.sinkSeqs.add(b)
		}
		in.stealer.onBatchTaken(b, now)
		if in.cfg.Linger != 0 { // a busy sink delays its next batch, so that it can grow
			in.linger.OnWrite(b.Len(), in.queue.records(), in.queue.bytes(), len(in.keyed.ready) > 0, now)
		}
	}
	switch {
	case !in.pool.JustifiesLoop(in.queue.records() + len(in.keyed.ready)):
	case in.pool.Idle > 0:
		in.workCond.Signal()
	default:
		in.mu.WakeDispatcher()
	}
	return true
}

// fillFromQueue passes queued records to the intake, until the queue is empty or b cannot take the next one.
func (in *Inlet) fillFromQueue(b *handlerBatch, now time.Time) {
	for len(in.queue) > 0 && b.hasCapacity() {
		if !in.fillFromReceived(in.queue[0], b, now) {
			return
		}
	}
}

// fillFromReceived passes the records of one received batch to the intake, and grants their sender new credit. It
// reports false if the next record needs a different batch.
func (in *Inlet) fillFromReceived(rb *receivedBatch, b *handlerBatch, now time.Time) bool {
	taken := uint64(0)
	more := true
	for rb.remaining > 0 && b.hasCapacity() {
		if err := rb.peek(); err != nil {
			rb.receiver.fail(err)
			rb.remaining = 0
			break
		}
		isExclusive := rb.isNextExclusive()
		if isExclusive && in.pool.BusyRecords+b.Len() > 0 {
			more = false
			break
		}
		// Correct the record's attempt number if its sender has missed a failure, or if it is already known as a dead letter.
		in.failedAttempts.RaiseAttempt(&rb.rec)
		in.deadHistory.RaiseAttempt(&rb.rec)
		// Reject a record from a tap whose claim another node has taken over.
		if rb.rec.Claim != 0 && !in.claimFence.isCurrent(rb) {
			in.claimFence.rejectRecord(rb)
		} else if more = in.intake.admitRecord(rb, b); !more {
			break
		}
		taken++
		if isExclusive && b.Len() > 0 {
			in.exclusive.start(b)
			more = false
			break
		}
		if isExclusive { // The record waits in its slot's queue, or needs no call.
			rb.receiver.sendTrialFrame(wire.Trial{Seq: *rb.receiver.suspects.exclusiveSeq, Over: true})
		}
	}
	r := rb.receiver
	if taken > 0 {
		// BugLostCredit is a planted bug for the simulator.
		if in.cfg.Hooks.Has(datapath.BugLostCredit) {
			in.credit.Total = max(in.credit.Total, 1) - 1
		}
		if in.assembly != nil {
			// An assembling role reports its records as handled at once, before it acks them. That frees the sender's window for the
			// other records that they are waiting for.
			r.reportHandled(r.link.TakenBelow(), r.link.TakenBelow()+taken)
		}
		r.link.Take(taken)
		r.sendCredit()
		b.received, b.Buffers = append(b.received, rb), append(b.Buffers, &rb.SharedBuffer)
		rb.Retain()
		in.credit.ShrinkIfQueued(now.Sub(rb.receivedAt), in.pool.LastBatchTime, now)
	}
	if rb.remaining == 0 {
		r.creditSpent = r.creditSpent || taken > 0 && rb.decoder.Spent // Spent: the batch used up the sender's credit
		in.queue = append(in.queue[:0], in.queue[1:]...)
		if rb.decoder.Spent && len(in.queue) == 0 {
			wait.Notify(r.urgentWrite)
		}
		r.bufferedBytes -= cap(rb.Buffer.Data)
		rb.Buffer.Held.DropPages() // if the buffer is spilled to disk, free its resident pages
		rb.Release()               // the buffer may be reused from here on
		wait.Notify(r.capacityFreed)
	}
	return more
}

// finishBatch settles a batch after its call: it acks, retries or dead-letters each record. It also feeds the call's
// duration into the inlet's estimates.
func (in *Inlet) finishBatch(ctx context.Context, b *handlerBatch, err error, took time.Duration) {
	deferredBytes := b.CloseEmitters(err) // the memory of the outputs that were buffered until the handler returned
	handled, retryErr := in.settleBatch(ctx, b)
	callTime := took - b.journaled.LookupTime
	lines := b.linesSentToHandler(callTime)
	b.ReleaseBuffers()
	in.mu.Lock()
	in.pool.Idle++
	if handled == b.Len() {
		in.recordCallCost(b, lines, callTime)
		in.halt.Reevaluate()
	}
	// Count only the records that reached the handler, and not those whose outputs were replayed from the output journal.
	// Those would make later batches too large. Likewise callTime excludes the journal lookups, which would keep batches too
	// small for a cheap role to be measured as cheap.
	called := max(handled-b.journaled.Replayed, 0)
	in.pool.RecordServiceTime(called, callTime)
	in.pool.RecordOutputSize(handled, deferredBytes)
	in.pool.RecordPackedOutput(handled, int64(b.PackedOutputBytes))
	in.stealer.onBatchFinished(b, called, took)
	if handled > 0 {
		in.keyed.backoff.Reset()
	}
	in.releaseBatch(b)
	shouldLog, flush := in.retryStatus.record(retryErr), in.postponedFlush
	in.mu.Unlock()
	// An assembling role postpones a FLUSH frame from upstream while its handlers are busy, so try to pass it on now.
	if flush != noFlush {
		in.handleFlush(flush)
	}
	if shouldLog && !errors.Is(retryErr, context.Canceled) { // cancellation only means that the role is stopping
		in.cfg.Log.Warn("retrying a call", "role", in.cfg.Role, "err", retryErr)
	}
}

// releaseBatch frees the capacity that a batch has occupied, and its lanes. A lane is a hash bucket of keys whose records
// are handled one batch at a time. The caller must hold in.mu.
func (in *Inlet) releaseBatch(b *handlerBatch) {
	in.pool.BusyRecords -= b.busyRecords
	b.busyRecords = 0
	in.stealer.finishedRecords.Add(-b.finishedRecords)
	in.keyed.releaseLanes(b)
	in.breaker.EndProbe(&b.call)
	in.exclusive.onBatchReleased(b)
	if in.keyed.isolation.batch == b {
		in.keyed.isolation.finish()
		in.mu.WakeDispatcher()
	}
	in.pool.UpdateMeter(time.Now(), in.stealer.fullRecords(nil))
	in.writeDelay.Update(&in.pool, in.mayDelayWrites())
	in.stealer.reportIdle(true) // true: a handler has returned
	in.workCond.Signal()
}

// forwardTombstones forwards the tombstones of a batch, which are placeholders for missing records on the way to a
// merge or an ordered role. Each is acked when its forwarded copies are acked.
func (in *Inlet) forwardTombstones(ctx context.Context, b *handlerBatch) {
	if len(b.tombstones) == 0 {
		return
	}
	in.addIdleLoops(-1)
	defer in.addIdleLoops(1)
	acks := acktrack.Releaser{Slabs: &in.cfg.Budget.Slabs}
	defer acks.Flush()
	for i := range b.tombstones {
		tomb := &b.tombstones[i]
		if o := b.inlet.cfg.Outlet; o.FeedsAssembler() {
			item := send.Output{Record: tomb.rec, Tracker: tomb.tracker}
			item.Record.Path = idpath.Child(tomb.rec.Path, o.RoleHash(), 0, true) // derive the ID, as the input's only output
			item.Record.Keyed, item.Record.Slot, item.Record.Lane, item.Record.Attempt = false, 0, 0, 1
			// The tombstone keeps its kind and its sequence path.
			item.Position = seqpath.Position{ParentPath: tomb.rec.SequencePath, NoOutput: true, TombstoneKind: seqpath.Path(tomb.rec.SequencePath).TombstoneKind(), Last: true}
			if err := o.Emit(ctx, []send.Output{item}); err != nil {
				return // the role is stopping, and the senders still have the tombstones
			}
		}
		r, seq := inboundLink(tomb.tracker)
		// release reports false while forwarded copies are unacked. The tombstone is then reported as handled, but not acked.
		if !acks.Release(tomb.tracker) {
			r.reportHandled(seq, seq+1)
		}
	}
}

// addIdleLoops adds n to the number of idle handler loops.
func (in *Inlet) addIdleLoops(n int) {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.pool.Idle += n
}

// removeIdleLoop removes an idle handler loop that is about to exit from the pool's counts.
func (in *Inlet) removeIdleLoop() {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.pool.Loops--
	in.pool.Idle--
	in.mu.WakeDispatcher()
}

// growCreditIfIdle grants more credit if a sender has used up its credit. It is called only when all of the role's
// handler goroutines are idle, because one idle goroutine among busy ones is merely waiting for a round trip. The
// caller must hold in.mu.
func (in *Inlet) growCreditIfIdle() {
	for _, r := range in.links {
		if !r.creditSpent { // The link's sender has not reported that it is out of credit.
			continue
		}
		r.creditSpent = false
		// Grant no more than the handler goroutines (in.pool) can process in link.MaxCreditDuration. Also grant no more than the link
		// needs, which is the LAN limit scaled for the link's round-trip time.
		if !in.credit.Grow(min(in.pool.UsefulCredit(), uint64(link.MaxLANCredit*linkio.DistanceFactor(linkio.RoundTripOf(r.conn))))) {
			return
		}
		// Sometimes reports to the simulator that a rare branch was reached.
		in.cfg.Hooks.Sometimes("credit doubles")
		for _, r := range in.links {
			if r.link.TakenBelow() == 0 {
				continue // an unused link keeps its initial credit of one record
			}
			r.link.Grant()
			r.sendCredit()
		}
		return
	}
}

// mayDelayWrites reports whether the role has other nodes, and serves no jobs, for each of which a client waits.
func (in *Inlet) mayDelayWrites() bool {
	return in.stealer.enabled && (in.cfg.Outlet == nil || in.cfg.Outlet.Config().Stamp == nil)
}
