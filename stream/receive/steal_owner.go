package receive

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"weir/internal/base/wait"
	"weir/internal/record/outputsplit"
	"weir/stream"
	"weir/stream/internal/captured"
	"weir/stream/wire"
)

// This file is the owner's side of work stealing, which lets an idle node help with slow work that a handler on this
// node has already taken. The node that received the record remains its owner:
//
//  1. The owner splits a block into chunks of about 100 ms. Any other batch is a single chunk, which a helper can only
//     repeat speculatively.
//  2. The upstream sender relays a chunk to an idle helper as a stolen task, and relays the outputs back
//     (steal_helper.go).
//  3. The owner emits all outputs in their original order.
//
// Only the owner ever emits. Outputs therefore keep their usual IDs, and if two nodes finish the same chunk, the owner
// keeps the first result without any coordination.
//
// The role's Sharing config says what is allowed. Blocks may be split if the handler returns one line for each line
// (Sharing.Lines), or starts a program for each block (Sharing.Blocks). Sharing.Speculate lets a helper repeat work.
//
// All messages are wire.Share frames, whose general-purpose fields Count and Width have a meaning for each kind.
// The role's statistics count repeated calls to its program or endpoint (inlet.repeats), so each path that drops a result
// adds the calls that produced it.

const (
	// targetChunkTime is how long one chunk of a block should take. It must amortize the three round trips that a
	// stolen task costs.
	targetChunkTime = 100 * time.Millisecond
	// minSpeculationDelay is how long a chunk must have been running before a helper may repeat it.
	minSpeculationDelay = 250 * time.Millisecond
	// helperTimeout is how long the owner waits for a helper whose link stays open, on top of ten times the expected
	// duration.
	helperTimeout = time.Minute
	// maxHelpersPerChunk limits how many helpers get the same chunk, because the chunk may be what made the previous
	// helper fail.
	maxHelpersPerChunk = 2
)

// errHelperFinishedFirst means that a batch has already been settled with the result of another node: its outputs are
// emitted, and its records are on their way to being acked or nacked.
var errHelperFinishedFirst = errors.New("another node has finished the work first")

// chunkedBatch tracks the work on one batch as a list of chunks, which local processes and helper nodes can run. If
// isSplit is set, the batch is one block, from which chunks are split off on demand. Otherwise the entire batch is one
// chunk. Protected by Inlet.mu.
type chunkedBatch struct {
	stealer         *workStealer
	batch           *handlerBatch
	isSplit         bool
	chunks          []*workChunk            // in the order of their lines
	completedChunks int                     // chunks whose outputs have arrived
	outputBytes     int                     // total size of the output bodies so far
	cancel          context.CancelCauseFunc // cancels ctx, which stops the handler on this node
	chunkReturned   chan struct{}           // signaled when a chunk of a split block finishes or is abandoned
	settled         chan struct{}           // non-nil once a helper has finished first; closed when the batch is settled

	ctx            context.Context // context for the chunks that run on this node
	stealable      bool            // other nodes may help
	runsInParallel bool            // the block has taken long enough to use several processes
	localChunks    int             // chunks that are running on this node
	err            error           // the error with which the block has failed
	failedChunk    *workChunk      // the chunk that caused err; nil if err has another cause
}

// workChunk is the work for one call of a handler.
type workChunk struct {
	parent         *chunkedBatch
	body           []byte        // the chunk's lines; used only if the batch is split
	firstLine      int           // index of the chunk's first line in the block
	units          int           // size: in lines for a split block or with Sharing.Lines, else in records
	startedAt      time.Time     // when a node last started the chunk
	helperDeadline time.Time     // when the owner stops waiting for the helper
	runningNodes   int           // nodes that are currently running the chunk
	helperCount    int           // helpers that have been given the chunk so far
	fromJournal    bool          // the outputs were stored by an earlier attempt, in the output journal
	done           bool          // some node has finished the chunk
	outputs        []wire.Record // from the first node that finished
}

// runStealable calls the handler in a way that lets other processes and nodes help. Records that have failed before are
// never given to other nodes. Records that are suspected of crashing nodes are not split either.
func (ws *workStealer) runStealable(ctx context.Context, b *handlerBatch) error {
	in, first := ws.inlet, &b.Records[0]
	if b.receiver == nil || b.hasSuspects || b.inlet.cfg.Outlet == nil { // Without a link, there is no sender to find a helper.
		return b.callHandler(ctx)
	}
	b.timedUnits = b.workUnits() // the records or lines over which the call's duration is averaged
	lines := b.timedUnits
	if in.cfg.Sharing.Blocks { // the role starts a program for each block
		lines = int(first.LineCount())
	} else if (b.Len() > 1 || lines == 1) && !in.cfg.Sharing.Speculate {
		return b.callHandler(ctx)
	}
	b.permit.IsGranted.Store(false) // A helper may have started.
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	cb := &chunkedBatch{stealer: ws, batch: b, ctx: ctx, cancel: cancel}
	journaled := b.journaled.Chunks() // the chunks whose outputs an earlier attempt has stored in the output journal
	in.mu.Lock()
	cb.isSplit = b.Len() == 1 && first.Buffers == nil && (ws.shouldSplit(b, lines) || len(journaled) > 0 && ws.canSplitBlocks())
	// A helper would get no buffers, and sending them would take about as long as the call.
	cb.stealable = first.Attempt == 1 && !b.HasBuffers() && !(cb.isSplit && in.cfg.singleAttempt())
	initial := &workChunk{parent: cb, body: first.Body, units: b.timedUnits, startedAt: b.StartedAt}
	cb.chunks = []*workChunk{initial}
	if cb.isSplit {
		cb.chunkReturned = make(chan struct{}, 1)
		initial.units = lines
		cb.applyJournaled(journaled)
	} else {
		initial.runningNodes = 1
	}
	ws.batches = append(ws.batches, cb)
	in.mu.Unlock()

	var err error
	if cb.isSplit {
		b.timedUnits = 0 // each chunk is timed separately
		err = cb.waitForChunks(ctx)
	} else {
		err = b.callHandler(ctx)
	}
	handled := !cb.isSplit && err == nil && b.HandledAll()
	in.mu.Lock()
	cb.unregister()
	if handled {
		ws.recordBlockTime(b, lines)
	}
	in.mu.Unlock()
	switch {
	case cb.settled != nil:
		<-cb.settled
		return errHelperFinishedFirst
	case cb.isSplit && err == nil:
		return cb.emitOutputs(ctx, b)
	}
	return err
}

// workUnits returns the number of records in the batch, or the number of lines if Sharing.Lines is set.
func (b *handlerBatch) workUnits() (n int) {
	if !b.inlet.cfg.Sharing.Lines {
		return b.Len()
	}
	for i := range b.Records {
		n += int(b.Records[i].LineCount())
	}
	return n
}

// firstUnclaimed returns the index of the first unfinished chunk that no node is running, and that has had fewer than
// maxHelpers helpers. It returns -1 if there is none.
func (cb *chunkedBatch) firstUnclaimed(maxHelpers int) int {
	if cb.err != nil {
		return -1
	}
	return slices.IndexFunc(cb.chunks, func(chunk *workChunk) bool {
		return !chunk.done && chunk.runningNodes == 0 && chunk.helperCount < maxHelpers
	})
}

// claimChunk marks chunk i as started by some node, and returns it. If the chunk has more than the given number of
// lines (at least one), the excess is split off as the next chunk. claimChunk returns nil if i is -1.
func (cb *chunkedBatch) claimChunk(i, lines int) *workChunk {
	if i < 0 {
		return nil
	}
	chunk := cb.chunks[i]
	if lines = max(lines, 1); lines < chunk.units {
		rest := *chunk
		rest.firstLine += lines
		rest.units -= lines
		for range lines {
			_, rest.body, _ = bytes.Cut(rest.body, []byte{'\n'})
		}
		chunk.units = lines
		chunk.body = chunk.body[:len(chunk.body)-len(rest.body)-1]
		cb.chunks = slices.Insert(cb.chunks, i+1, &rest)
	}
	chunk.startedAt = time.Now()
	chunk.runningNodes++
	return chunk
}

func (cb *chunkedBatch) isComplete() bool { return cb.completedChunks == len(cb.chunks) }

// findStraggler returns a running chunk that is worth repeating on a node which takes perUnit for each record or line.
// It returns nil if there is none.
func (cb *chunkedBatch) findStraggler(perUnit time.Duration, now time.Time) *workChunk {
	if !cb.stealer.inlet.cfg.Sharing.Speculate {
		return nil
	}
	for _, chunk := range cb.chunks {
		late := now.Sub(chunk.startedAt) >= max(minSpeculationDelay, 2*perUnit*time.Duration(chunk.units))
		// The argument false makes CanReplaceResult only check, without closing the batch's emitters.
		if late && !chunk.done && chunk.runningNodes == 1 && chunk.helperCount < maxHelpersPerChunk && cb.batch.CanReplaceResult(false) {
			return chunk
		}
	}
	return nil
}

// offerKind returns the kind of work that this node can advertise to idle nodes for the batch: lines that nobody has
// started, or a slow chunk to repeat. It returns 0 for none.
func (cb *chunkedBatch) offerKind(now time.Time) uint64 {
	switch {
	case !cb.stealable:
	case cb.firstUnclaimed(maxHelpersPerChunk) >= 0:
		return wire.OfferLines
	case cb.findStraggler(0, now) != nil:
		return wire.OfferSpeculative
	}
	return 0
}

// inputRecords returns the records to pass to the handler for this chunk.
func (chunk *workChunk) inputRecords() []wire.Record {
	records := chunk.parent.batch.InputRecords()
	if chunk.parent.isSplit {
		records[0].Body = chunk.body
	}
	return records
}

// setResult stores the chunk's outputs, unless it already has a result. calls is how many calls to a program or an
// endpoint produced the outputs, not counting those whose results are cached. These calls count as repeated if the
// outputs are dropped now. If the outputs are not journaled, the calls are charged to the record, and count as repeated
// if it is retried.
func (chunk *workChunk) setResult(outputs []wire.Record, calls uint64) {
	if chunk.done {
		chunk.parent.stealer.inlet.repeats.AddDiscarded(calls)
		return
	}
	chunk.done = true
	chunk.outputs = outputs
	chunk.parent.completedChunks++
	if chunk.parent.isSplit && !chunk.fromJournal && !chunk.parent.batch.journaled.AddChunk(chunk.firstLine, chunk.units, outputs) {
		chunk.parent.batch.Records[0].Calls.Add(calls)
	}
	for i := range outputs {
		chunk.parent.outputBytes += len(outputs[i].Body)
	}
	if chunk.parent.isSplit && chunk.parent.outputBytes > captured.MaxBytes {
		chunk.parent.fail(chunk.parent.stealer.outputTooLarge())
	}
}

// outputTooLarge returns the error for a block whose outputs exceed captured.MaxBytes. If the role starts a program
// for each block, splitting is disabled, and the block is retried in one call.
func (ws *workStealer) outputTooLarge() error {
	err := fmt.Errorf("the responses to a block have more than %d bytes", captured.MaxBytes)
	if !ws.inlet.cfg.Sharing.Blocks {
		return err
	}
	ws.splitDisabled = true
	return stream.Retry(0, err)
}

// handleStealRequest responds to a helper's request for work with the input of a chunk (wire.ShareLoan), or declines it
// (wire.ShareOver).
func (ws *workStealer) handleStealRequest(r *Receiver, m wire.Share) {
	chunk := ws.claimForHelper(r, m)
	if chunk == nil {
		r.sendShare(wire.Share{Kind: wire.ShareOver, ID: m.ID})
		return
	}
	if r.steal.stolen == nil {
		r.steal.stolen = make(map[uint64]*workChunk)
	}
	r.steal.stolen[m.ID] = chunk
	ws.stolenChunks++
	chunk.helperCount++
	chunk.helperDeadline = time.Now().Add(helperTimeout + 10*m.Mean*time.Duration(chunk.units))
	msg := captured.EncodeTask(wire.ShareLoan, m.ID, chunk.inputRecords())
	r.sendShare(msg)
	if msg.Kind == wire.ShareOver {
		ws.removeStolenTask(r, m.ID)
	}
}

// claimForHelper selects and claims a chunk for the helper that m describes, or returns nil. m.Mean is the helper's time
// per line or record, or 0 if that is unknown, and m.Count is the kind of work that it asks for. With Sharing.Lines, a
// helper gets at most a quarter of the remaining lines, because other helpers may follow.
func (ws *workStealer) claimForHelper(r *Receiver, m wire.Share) *workChunk {
	for _, cb := range ws.batches {
		switch i := cb.firstUnclaimed(maxHelpersPerChunk); {
		case ws.inlet.halt.IsActive(): // A role that is halting gives no work away.
		case cb.batch.receiver != r || !cb.stealable:
		case i >= 0 && ws.inlet.cfg.Sharing.Blocks:
			return cb.claimChunk(i, ws.sizer.NextSize(cb.chunks[i].units, 2*ws.concurrency()))
		case i >= 0 && m.Mean == 0:
			return cb.claimChunk(i, 1)
		case i >= 0:
			return cb.claimChunk(i, min(int(targetChunkTime/m.Mean), cb.chunks[i].units/4))
		case m.Count == wire.OfferSpeculative:
			if chunk := cb.findStraggler(m.Mean, time.Now()); chunk != nil {
				chunk.runningNodes++
				return chunk
			}
		}
	}
	return nil
}

// handleTaskEnd processes the message that ends a stolen task: its result, or a cancellation (wire.ShareOver). On the
// helper, it cancels the execution. On the owner, it stores the result, if the message has one. m.Width is the number of
// calls that the helper has made, which count as repeated if their result is dropped.
func (ws *workStealer) handleTaskEnd(r *Receiver, m wire.Share) error {
	if cancel := r.steal.executions[m.ID]; cancel != nil {
		cancel()
	}
	chunk := r.steal.stolen[m.ID]
	if chunk == nil || m.Kind == wire.ShareOver {
		ws.inlet.repeats.AddDiscarded(m.Width)
	}
	if chunk == nil {
		return nil
	}
	ws.removeStolenTask(r, m.ID)
	if m.Kind == wire.ShareOver {
		if m.Count == wire.TaskEndPeerLost { // The helper's link has closed, so it is unknown how many calls the helper made.
			ws.inlet.repeats.AddRedelivered(chunk.maxCalls())
		}
		return nil
	}
	outputs, err := captured.DecodeTask(m)
	if err != nil {
		return err
	}
	cb := chunk.parent
	// The helper reuses two fields of each output: Seq is the index of its input record, and Path is the length of the port
	// name, which is prepended to Body.
	if slices.ContainsFunc(outputs, func(o wire.Record) bool { return o.Seq >= uint64(cb.batch.Len()) || o.Path > uint64(len(o.Body)) }) {
		return fmt.Errorf("a result that does not fit its loan: %w", wire.ErrBad)
	}
	isFirstResult := !chunk.done
	chunk.setResult(outputs, m.Width)
	if cb.isComplete() && cb.batch.CanReplaceResult(true) { // true: also close the local emitters
		cb.unregister()
		cb.settled = make(chan struct{})
		cb.cancel(errHelperFinishedFirst)
		go cb.settleWithHelperResult(ws.ctx) // the batch's handler loop waits for this goroutine
	} else if isFirstResult && !cb.isSplit { // the owner's handler has emitted in the meantime, so its result wins
		ws.inlet.repeats.AddDiscarded(m.Width)
	}
	return nil
}

// removeStolenTask forgets a stolen task. Unless its chunk gets a result, the chunk becomes available to other nodes
// again.
func (ws *workStealer) removeStolenTask(r *Receiver, id uint64) {
	chunk := r.steal.stolen[id]
	delete(r.steal.stolen, id)
	ws.stolenChunks--
	chunk.runningNodes--
	wait.Notify(chunk.parent.chunkReturned)
}

// cancelLinkTasks ends all stolen tasks that were relayed over a link which has closed, whether this node was their
// owner or their helper.
func (ws *workStealer) cancelLinkTasks(r *Receiver) {
	for id := range r.steal.stolen {
		ws.removeStolenTask(r, id)
	}
	for _, cancel := range r.steal.executions {
		cancel()
	}
}

// cancelStolen cancels the stolen tasks for those chunks of the batch that match.
func (cb *chunkedBatch) cancelStolen(match func(*workChunk) bool) {
	r := cb.batch.receiver
	for id, chunk := range r.steal.stolen {
		if chunk.parent == cb && match(chunk) {
			cb.stealer.removeStolenTask(r, id)
			r.sendShare(wire.Share{Kind: wire.ShareOver, ID: id})
		}
	}
}

// cancelExpired cancels the stolen tasks whose helpers have missed their deadline.
func (cb *chunkedBatch) cancelExpired(now time.Time) {
	cb.cancelStolen(func(chunk *workChunk) bool { return cb.isSplit && now.After(chunk.helperDeadline) })
}

// unregister stops offering the batch to other nodes, and cancels its stolen tasks.
func (cb *chunkedBatch) unregister() {
	cb.stealer.batches = slices.DeleteFunc(cb.stealer.batches, func(other *chunkedBatch) bool { return other == cb })
	cb.cancelStolen(func(*workChunk) bool { return true })
}

// settleWithHelperResult emits the outputs of a complete chunkedBatch, and settles its records. It uses a new Batch,
// because the local handler may keep the original for a long time.
func (cb *chunkedBatch) settleWithHelperResult(ctx context.Context) {
	defer close(cb.settled)
	in := cb.stealer.inlet
	cb.batch.discardSupersededCalls() // count them now, because the run may end before the handler returns
	b := in.newStandaloneBatch(cb.batch.InputRecords(), cb.batch.Trackers, cb.batch.DefersOutputs)
	b.StartedAt = cb.batch.StartedAt
	for i := range b.Records {
		b.SetLineage(i, cb.batch.Lineage(i)) // restore each input's lineage, which InputRecords leaves out
	}
	err := cb.emitOutputs(ctx, b)
	if err == nil {
		err = b.FlushOutputs(ctx)
	}
	b.CloseEmitters(err)
	handled, _ := in.settleBatch(ctx, b)
	in.mu.Lock()
	defer in.mu.Unlock()
	in.pool.Handled += uint64(handled)
}

// finishSuperseded releases a batch when its local handler returns, if settleWithHelperResult has already settled it.
func (in *Inlet) finishSuperseded(b *handlerBatch) {
	b.CloseEmitters(errHelperFinishedFirst)
	b.discardSupersededCalls()
	b.ReleaseBuffers()
	in.mu.Lock()
	defer in.mu.Unlock()
	in.pool.Idle++
	in.releaseBatch(b)
}

// emitOutputs emits the outputs of all chunks through b. For a split block, it joins the chunks' outputs at the default
// port, and splits them into records as if one call had produced them.
func (cb *chunkedBatch) emitOutputs(ctx context.Context, b *handlerBatch) error {
	var joined []byte
	var outputs []wire.Record
	for _, chunk := range cb.chunks {
		for _, o := range chunk.outputs {
			if cb.isSplit && o.Path == 0 { // the port name is empty, so this is the default port
				joined = append(append(joined, o.Body...), '\n')
			} else {
				outputs = append(outputs, o)
			}
		}
	}
	split := outputsplit.Records
	if b.inlet.cfg.Sharing.Blocks {
		split = outputsplit.RecordsInclusive
	}
	for body := range split(joined, b.inlet.cfg.Outlet.Config().RecordMax) {
		if err := b.To(0).Emit(ctx, stream.Out{Body: body, Key: b.Records[0].Key, Header: b.Records[0].Header}); err != nil {
			return err
		}
	}
	for i := range outputs {
		if err := b.Emitter(int(outputs[i].Seq)).EmitCaptured(ctx, &outputs[i]); err != nil {
			return err
		}
	}
	return nil
}
