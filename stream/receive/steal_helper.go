package receive

import (
	"cmp"
	"context"
	"slices"
	"time"

	"weir/stream"
	"weir/stream/datapath"
	"weir/stream/internal/acktrack"
	"weir/stream/internal/captured"
	"weir/stream/internal/rolectx"
	"weir/stream/wire"
)

// This file is the helper's side of work stealing. A helper is an idle node that processes records, or some lines of a
// block, on behalf of their owner, the node that originally received them:
//
//  1. The upstream sender relays the input from the owner, as a stolen task.
//  2. The helper runs its handler on a batch that captures the outputs instead of emitting them.
//  3. The sender relays the captured outputs to the owner, which emits them (steal_owner.go).
//
// Package captured describes how captured outputs are encoded.

// startRemoteExecution starts a goroutine that runs a stolen task, or rejects the task if this node cannot help. The
// caller must hold Inlet.mu.
func (ws *workStealer) startRemoteExecution(r *Receiver, m wire.Share) error {
	records, err := captured.DecodeTask(m)
	if err != nil {
		return err
	}
	in, response := ws.inlet, wire.Share{Kind: wire.ShareOver, ID: m.ID} // ShareOver rejects the task
	// The role must be running, and have work stealing enabled. The zero Sharing disables it.
	canHelp := ws.ctx != nil && !in.pause.IsOn && !in.halt.IsActive() && in.cfg.Sharing != datapath.Sharing{} && in.cfg.Outlet != nil
	atCapacity := ws.remoteExecutions >= ws.concurrency() || in.pool.BusyRecords+len(records) > in.cfg.Capacity
	isReserved := in.exclusive.isActive() || in.queue.isHeadExclusive() || in.keyed.isHeadExclusive // for a record that may crash the node
	if !canHelp || isReserved || len(records) == 0 || atCapacity || !in.cfg.Budget.ReserveForStolenTask(int64(len(m.Data))) {
		r.sendShare(response)
		return nil
	}
	if r.steal.executions == nil {
		r.steal.executions = make(map[uint64]context.CancelFunc)
	}
	ctx, cancel := context.WithCancel(ws.ctx)
	r.steal.executions[m.ID] = cancel
	ws.remoteExecutions++
	in.pool.BusyRecords += len(records)
	ws.scheduleCheck() // starts the timer that checks whether this node has a backlog of its own
	in.wg.Add(1)
	go func() { // cancelled by the owner, or when the link or the role stops
		defer in.wg.Done()
		defer cancel()
		defer in.cfg.Budget.ReleaseStolenTask(int64(len(m.Data)))
		// Waits gives the reason why the handler cannot work at the moment, such as a program that is being restarted. Reject
		// the task in that case, so that the owner does not have to wait.
		if w, ok := in.cfg.Handler.(stream.HandlerWaiter); !ok || w.Waits() == "" {
			if outputs, calls, err := ws.runCaptured(ctx, r, records); err == nil {
				response = captured.EncodeTask(wire.ShareResult, m.ID, outputs)
				response.Width = calls // a result message uses the field Width for the number of calls
			} else {
				in.repeats.AddDiscarded(calls) // the owner will make these calls again, so the role's statistics count them as repeated
			}
		}
		in.mu.Lock()
		defer in.mu.Unlock()
		r.sendShare(response)
		delete(r.steal.executions, m.ID)
		ws.remoteExecutions--
		in.pool.BusyRecords -= len(records)
		ws.reportIdle(true) // true: a handler has just returned
		in.workCond.Signal()
		in.mu.WakeDispatcher()
	}()
	return nil
}

// runCaptured calls the handler with records as if they had arrived on link r, and returns their outputs instead of
// emitting them. It fails unless all records were handled. A node also uses runCaptured for chunks of its own blocks.
// Only then may the outputs include dead letters.
//
// calls is the number of calls to a program or an endpoint that would have to be made again if the outputs were lost. If
// the caller drops the outputs, it must add that number to the role's count of repeated calls.
func (ws *workStealer) runCaptured(ctx context.Context, r *Receiver, records []wire.Record) (outputs []wire.Record, calls uint64, err error) {
	// Every record in a batch needs an ack tracker, which names the record's link. These are dummies, because only the node
	// that owns the records acks them.
	dummyTrackers := []*acktrack.Tracker{{Slab: &acktrack.Slab{Owner: linkOwner{r}}}}
	// The argument true makes the batch hold back all outputs until the handler has returned.
	b := ws.inlet.newStandaloneBatch(records, slices.Repeat(dummyTrackers, len(records)), true)
	b.CaptureOnly = true
	defer b.CloseEmitters(nil)
	ws.inlet.repeats.trackCalls(b)
	// Only for a chunk of this node's own block does ctx carry the number of the chunk's first line.
	_, isOwnChunk := rolectx.Value[rolectx.ChunkStart](ctx)
	countCallsIfUnneeded := func() {
		if cause := context.Cause(ctx); cause == errHelperFinishedFirst || cause != nil && !isOwnChunk {
			ws.inlet.repeats.AddDiscarded(b.TakePendingCalls())
		}
	}
	// Count the calls as discarded as soon as ctx is cancelled, because the run may end before the handler returns.
	defer context.AfterFunc(ctx, countCallsIfUnneeded)()
	if err = cmp.Or(b.callHandler(ctx), context.Cause(ctx)); err == nil {
		outputs, err = b.CapturedOutputs(isOwnChunk)
	}
	countCallsIfUnneeded()
	if calls = b.TakePendingCalls(); err != nil {
		return nil, calls, err
	}
	units := b.workUnits() // records or lines, whichever the role's speed is measured in
	ws.inlet.mu.Lock()
	defer ws.inlet.mu.Unlock()
	ws.recordBlockTime(b, int(b.Records[0].LineCount()))
	ws.recordSpeed(r, units, b.Bytes, b.StartedAt, time.Since(b.StartedAt))
	return outputs, calls, nil
}
