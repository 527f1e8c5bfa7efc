package stream

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/zeebo/xxh3"

	"weir/stream/internal/acktrack"
	"weir/stream/wire"
)

// This file is the helper's side of work stealing. A helper is an idle node that processes records, or some lines of a
// block, on behalf of their owner, the node that originally received them:
//
//  1. The upstream sender relays the input from the owner, as a stolen task.
//  2. The helper runs its handler on a batch that captures the outputs instead of emitting them.
//  3. The sender relays the captured outputs to the owner, which emits them (steal_owner.go).
//
// handler_capture.go describes how captured outputs are encoded.

// maxCapturedRecords limits the number of records in the input or in the result of a stolen task.
const maxCapturedRecords = 1 << 17

// errCapturedFailure means that a handler produced a dead letter while its outputs were being captured for another
// node. Only the owner of a record may decide that it is a dead letter.
var errCapturedFailure = errors.New("a part of the work has failed")

// encodeTaskMessage returns a work stealing message (wire.Share) of the given kind that contains records, and has their
// number as its Count. If they do not fit, it returns a wire.ShareOver, which cancels the task.
func encodeTaskMessage(kind wire.ShareKind, id uint64, records []wire.Record) wire.Share {
	m := wire.Share{Kind: kind, ID: id, Count: uint64(len(records))}
	var coder wire.Coder
	for i := range records {
		if i == maxCapturedRecords || len(m.Data)+wire.RecordBytes(&records[i]) > wire.ShareBytesMax {
			return wire.Share{Kind: wire.ShareOver, ID: id}
		}
		m.Data = coder.Append(m.Data, &records[i])
	}
	return m
}

// decodeTaskRecords returns the records in a work stealing message. Its errors call a stolen task a "loan".
func decodeTaskRecords(m wire.Share) ([]wire.Record, error) {
	if m.Count > min(maxCapturedRecords, uint64(len(m.Data))) {
		return nil, fmt.Errorf("a loan of %d records in %d bytes: %w", m.Count, len(m.Data), wire.ErrBad)
	}
	records := make([]wire.Record, m.Count)
	batch := wire.Records(m.Data, len(records))
	for i := range records {
		if err := batch.Next(&records[i]); err != nil {
			return nil, fmt.Errorf("loan: %w", err)
		}
	}
	return records, nil
}

// startRemoteExecution starts a goroutine that runs a stolen task, or rejects the task if this node cannot help. The
// caller must hold Inlet.mu.
func (ws *workStealer) startRemoteExecution(r *Receiver, m wire.Share) error {
	records, err := decodeTaskRecords(m)
	if err != nil {
		return err
	}
	in, response := ws.inlet, wire.Share{Kind: wire.ShareOver, ID: m.ID} // ShareOver rejects the task
	// The role must be running, and have work stealing enabled. The zero Sharing disables it.
	canHelp := ws.ctx != nil && !in.pause.isOn && !in.halt.isActive() && in.cfg.Sharing != Sharing{} && in.cfg.Outlet != nil
	atCapacity := ws.remoteExecutions >= ws.concurrency() || in.pool.BusyRecords+len(records) > in.cfg.Capacity
	isReserved := in.exclusive.isActive() || in.queue.isHeadExclusive() || in.keyed.isHeadExclusive // for a record that may crash the node
	if !canHelp || isReserved || len(records) == 0 || atCapacity || !in.cfg.Budget.reserveForStolenTask(int64(len(m.Data))) {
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
		defer in.cfg.Budget.stolenBytes.Add(-int64(len(m.Data)))
		// Waits gives the reason why the handler cannot work at the moment, such as a program that is being restarted. Reject
		// the task in that case, so that the owner does not have to wait.
		if w, ok := in.cfg.Handler.(HandlerWaiter); !ok || w.Waits() == "" {
			if outputs, calls, err := ws.runCaptured(ctx, r, records); err == nil {
				response = encodeTaskMessage(wire.ShareResult, m.ID, outputs)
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
		in.dispatchCond.Signal()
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
	b.captureOnly = true
	defer b.closeEmitters(nil)
	ws.inlet.repeats.trackCalls(b)
	// Only for a chunk of this node's own block does ctx carry the number of the chunk's first line.
	isOwnChunk := ctx.Value(firstLineContextKey{}) != nil
	countCallsIfUnneeded := func() {
		if cause := context.Cause(ctx); cause == errHelperFinishedFirst || cause != nil && !isOwnChunk {
			ws.inlet.repeats.AddDiscarded(b.takePendingCalls())
		}
	}
	// Count the calls as discarded as soon as ctx is cancelled, because the run may end before the handler returns.
	defer context.AfterFunc(ctx, countCallsIfUnneeded)()
	if err = cmp.Or(b.callHandler(ctx), context.Cause(ctx)); err == nil {
		outputs, err = b.capturedOutputs(isOwnChunk)
	}
	countCallsIfUnneeded()
	if calls = b.takePendingCalls(); err != nil {
		return nil, calls, err
	}
	units := b.workUnits() // records or lines, whichever the role's speed is measured in
	ws.inlet.mu.Lock()
	defer ws.inlet.mu.Unlock()
	ws.recordBlockTime(b, int(b.Records[0].lineCount()))
	ws.recordSpeed(r, units, b.bytes, b.startedAt, time.Since(b.startedAt))
	return outputs, calls, nil
}

// newStandaloneBatch builds a batch outside of the goroutines that normally take records from the queue. If
// deferOutputs is set, the batch holds back all outputs until the handler has returned.
func (in *Inlet) newStandaloneBatch(records []wire.Record, trackers []*acktrack.Tracker, deferOutputs bool) *Batch {
	b := &Batch{inlet: in, outlet: in.cfg.Outlet, defersOutputs: deferOutputs, startedAt: time.Now()}
	for i := range records {
		b.add(&records[i], trackers[i])
		b.Records[i].ID.Sum = xxh3.Hash(records[i].Body)
		// inputRecords has stored in the field Suspect whether the record is a redelivery. Move that flag back to its usual
		// place, the record's lineage, which the batch keeps in weights[i].Parent.
		b.weights[i].Parent.Redelivered = records[i].Suspect
	}
	return b
}

// inputRecords returns the records of the batch in the form in which they arrived.
func (b *Batch) inputRecords() []wire.Record {
	b.mu.Lock()
	defer b.mu.Unlock()
	records := make([]wire.Record, b.Len())
	for i, r := range b.Records {
		records[i] = wire.Record{
			Source: r.ID.Source, Gen: r.ID.Gen, Claim: b.claims[i], Seq: r.ID.Seq, Path: r.ID.Path, Attempt: uint64(r.Attempt),
			// SequencePath is the record's position for a merge or an ordered role, and At its location in the tap's input.
			SequencePath: b.emitters[i].seqPath, At: b.emitters[i].inputLocation, Key: r.Key, Body: r.Body, Header: r.Header,
			// A stolen task has no lineage, so the redelivery flag uses the Suspect field.
			Suspect: r.Calls.Redelivered(),
		}
	}
	return records
}
