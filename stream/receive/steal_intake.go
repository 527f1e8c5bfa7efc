package receive

import (
	"time"

	"weir/internal/record/takeover"
	"weir/stream/internal/acktrack"
	"weir/stream/internal/handlercall"
	"weir/stream/internal/retry"
	"weir/stream/wire"
)

// A sender can recall only the records that are in an inlet's queue. This file decides how many leave it for a handler in
// which records can wait, while the role has other nodes:
//
//   - A handler that reports its slots gets what fills them, and what a short time of work needs (batching.Lookahead).
//   - Any other gets more as it responds, or reports that it wants input. So does one with a response cache, whose records
//     may need no slot.
//
// A record that waits in a handler all the same goes back to its sender (takeover.Permit).

// warmupPeriod is how long a program that has not responded yet gets only one record per process. The other records stay in
// the inlet's queue meanwhile, from which a sender can recall them if the role's other nodes are much faster.
const warmupPeriod = 500 * time.Millisecond

// queueingHandler is implemented by a Handler whose processes may be given more records than they are working on, so that
// records queue up inside it. Hungry reports whether some process has read all its input and wants more.
type queueingHandler interface{ Hungry() bool }

// slots returns the handler's current slots. They are unknown while the role has no other nodes.
func (ws *workStealer) slots() takeover.Slots {
	if !ws.enabled {
		return takeover.Slots{}
	}
	return takeover.SlotsOf(ws.inlet.cfg.Handler)
}

// heldRecords returns how many records are in the handler.
func (ws *workStealer) heldRecords() int {
	return ws.inlet.pool.BusyRecords - int(ws.finishedRecords.Load())
}

// onHandlerReturned frees the slots of a batch before its outputs are sent. Inlet.releaseBatch undoes the count.
func (ws *workStealer) onHandlerReturned(b *handlerBatch) {
	if b.receiver != nil {
		b.finishedRecords = int32(b.busyRecords) // Only the handler could still have changed it.
		ws.finishedRecords.Add(b.finishedRecords)
	}
}

// isSaturated reports whether the handler holds enough records. One with unknown slots may hold three times as many as it
// has completed since the second to last backlog check, so that the amount grows while it keeps up. With a factor of two or
// less, the amount would never grow for a program that reads all available input before it responds.
func (ws *workStealer) isSaturated() bool {
	p := &ws.inlet.pool
	if slots := ws.slots(); slots.Calls > 0 {
		return ws.lookahead.IsFull(slots, ws.heldRecords()) && (!slots.HasCache || p.BusyRecords >= ws.inputLimit)
	}
	return ws.enabled && ws.queueing != nil && p.BusyRecords >= max(ws.concurrency(), ws.inputLimit, 3*int(p.Handled-ws.handledHistory[0]))
}

// fullRecords returns how many records keep all processes of the handler busy. That may be far less than the capacity, most of
// which only lets records queue in the handler, and stays unused while the role has other nodes. starting is the batch that is
// about to start, if any.
func (ws *workStealer) fullRecords(starting *handlerBatch) int {
	switch slots := takeover.SlotsOf(ws.inlet.cfg.Handler); {
	case slots.Calls > 0 && slots.BatchLines > 0:
		if starting != nil {
			ws.recordLines = int(starting.Records[0].LineCount())
		}
		return max(slots.Calls*slots.BatchLines/max(ws.recordLines, 1), 1)
	case slots.Calls > 0:
		return slots.Calls
	// Only the program knows its slots. They are full if records wait, in its input or in the inlet's queue.
	case ws.enabled && ws.queueing != nil && (!ws.wantsInput || len(ws.inlet.queue) > 0):
		return ws.concurrency()
	}
	return ws.inlet.cfg.Capacity
}

// adjustInputLimit lets a queueingHandler that wants input have more records.
func (ws *workStealer) adjustInputLimit(wantsInput bool) {
	in := ws.inlet
	ws.handledHistory = [2]uint64{ws.handledHistory[1], in.pool.Handled}
	if wantsInput && len(in.queue) > 0 {
		ws.inputLimitStep = min(max(2*ws.inputLimitStep, 1), in.cfg.Capacity)
		ws.inputLimit = in.pool.BusyRecords + ws.inputLimitStep
	} else {
		ws.inputLimitStep = 0
		ws.inputLimit = 0
	}
	ws.wantsInput = wantsInput
	ws.reportIdle(false) // false: no handler has just returned
	in.mu.WakeDispatcher()
}

// freeRecords returns how many more records could start now.
func (ws *workStealer) freeRecords() int {
	p := &ws.inlet.pool
	if slots := ws.slots(); slots.Calls > 0 {
		return min(ws.lookahead.FreeRecords(slots, ws.heldRecords()), ws.inlet.cfg.Capacity-p.BusyRecords)
	}
	if ws.handlerHasSpareCapacity() {
		return 1
	}
	// A call is occupied by a busy handler loop, by one that has missed its deadline (stuck), or by a chunk that runs here for
	// another node. freeWorkers also accounts for this node's own chunks.
	return min(ws.freeWorkers(), ws.concurrency()-(p.Loops-p.Idle)-p.Stuck-ws.remoteExecutions)
}

// loopsWanted returns how many handler loops the dispatcher wakes at a time. That is one, unless free processes wait for their
// batches of slow lines, each of which needs a loop. On a busy machine, waking them in turn would take longer than batches wait.
func (ws *workStealer) loopsWanted() int {
	if ws.slots().BatchLines == 0 || ws.inlet.pool.HasBulkBatches() {
		return 1
	}
	return max(min(ws.freeRecords(), ws.inlet.queue.records()), 1)
}

// handlerHasSpareCapacity reports whether a queueingHandler could start another record although all its processes are busy.
// That holds if a process wants input, and works on several records concurrently. A program is assumed to do so if its
// processes hold more than three records each.
func (ws *workStealer) handlerHasSpareCapacity() bool {
	busy := ws.inlet.pool.BusyRecords
	isConcurrent := busy > 3*ws.concurrency() || ws.slots().IsAsync
	return ws.wantsInput && isConcurrent && busy < ws.inlet.cfg.Capacity
}

// reportBatchSize tells the sender of b how many records fill a call, if that has changed. Blocks fill calls by themselves.
func (ws *workStealer) reportBatchSize(b *handlerBatch) {
	lines := ws.slots().BatchLines
	if lines == 0 {
		return
	}
	ws.lookahead.BlockLines = int(b.Records[0].LineCount())
	if ws.lookahead.BlockLines > 1 {
		lines = 1
	}
	if l := &b.receiver.steal; l.reportedBatchSize != lines {
		l.reportedBatchSize = lines
		b.receiver.sendShare(wire.Share{Kind: wire.ShareBatchSize, Count: uint64(lines)})
	}
}

// mayReturn reports whether the handler may return the records of b if they wait for a process. That excludes records that
// test a node or a service, and those for which a rate limit has been charged.
func (ws *workStealer) mayReturn(b *handlerBatch) bool {
	isTest := b.hasSuspects || b.call.IsProbe || b.Records[0].Attempt > 1
	return !isTest && !b.HasKeyed && ws.inlet.rate.PerSecond == 0
}

// prepareReturn returns a function that gives an unstarted record back to its sender.
func (in *Inlet) prepareReturn(t *acktrack.Tracker) func() {
	receiver, seq := inboundLink(t)
	return func() {
		in.mu.Lock() // Correct the estimates by which the handler got too many records, or they would return in bulk.
		in.stealer.lookahead.RecordCall(in.stealer.slots(), takeover.MaxWait, 1)
		in.pool.ServiceTime = max(in.pool.ServiceTime, takeover.MaxWait)
		in.mu.Unlock()
		receiver.nack(wire.Nack{Seq: seq, Code: wire.CodeRetry, Exit: retry.ExitLoading, Reason: handlercall.ErrReturned.Error()})
	}
}

// limitsIntake reports whether a returned record would stay in the queue if it came here again. It acquires Inlet.mu.
func (ws *workStealer) limitsIntake() bool {
	ws.inlet.mu.Lock()
	defer ws.inlet.mu.Unlock()
	return ws.enabled && !ws.isAlone && (ws.queueing != nil || ws.slots().Calls > 0)
}

// hasQueued implements takeover.HasQueued. It acquires Inlet.mu.
func (ws *workStealer) hasQueued() bool {
	in := ws.inlet
	in.mu.Lock()
	defer in.mu.Unlock()
	return ws.enabled && len(in.queue) > 0 && in.admission.Allowance(in.intakeState()) > 0
}
