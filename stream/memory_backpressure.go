package stream

import (
	"context"
	"slices"
)

// waitUntilWithinBudget blocks a tap until its outlet's unacked records fit into o.cfg.Share, the outlet's part of the
// node's memory budget, and no downstream node is over budget.
//
// A tap needs this extra backpressure if a merge or an ordered role is downstream. Edges that lead to such a role
// accept records even beyond the budget, because those may be the records that others are waiting for. Only the tap can
// stop without risking a deadlock, so nodes report in their ACK frames when they are over budget, and the report
// propagates upstream to the tap. Lossy edges drop records instead of blocking, and are ignored.
func (o *Outlet) waitUntilWithinBudget(ctx context.Context) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	hasInflight := func(e *outboundEdge) bool { return e.inflight > 0 && e.lossy == nil }
	for o.usedBytes > o.cfg.Share && slices.ContainsFunc(o.edges, hasInflight) || o.downstreamOverBudgetLocked() {
		// Wait for an ack, or for the node to free memory. The size is 0, because no record is waiting to be sent. releaseCount
		// says how often memory has been freed so far, which lets waitForCapacity notice any later occasion.
		if err := o.waitForCapacity(ctx, 0, o.cfg.Budget.releaseCount()); err != nil {
			return err
		}
	}
	return nil
}

// isOverBudget reports whether this node or a downstream one exceeds its budget with parked records. A record is parked
// if it has been sent, but its ack is delayed until other records reach a merge or an ordered role. o may be nil.
func (o *Outlet) isOverBudget() bool {
	if !o.feedsAssembler() { // no merge or ordered role is downstream
		return false
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	parkedRecords := int64(0)
	for _, e := range o.edges {
		parkedRecords += int64(e.parked)
	}
	return parkedRecords > 0 && o.cfg.Budget.used.Load()+parkedRecords*parkedRecordOverhead > o.cfg.Budget.limit || o.downstreamOverBudgetLocked()
}

// downstreamOverBudgetLocked reports whether a downstream node has reported that it is over budget. It considers only
// links with records in flight, so a tap whose records are all acked can always continue. The caller must hold o.mu.
func (o *Outlet) downstreamOverBudgetLocked() bool {
	for _, e := range o.edges {
		for _, s := range e.senders {
			if s.peerOverBudget && s.window.records > 0 && e.lossy == nil {
				return true
			}
		}
	}
	return false
}

// refreshOverBudget reports whether the records that wait for other records exceed the memory budget, at this inlet, at
// the role's outlet, or further downstream. It also stores the outlet's state for mustPauseForLargeOutputs, and ends
// such a pause when the outlet is within budget again.
func (in *Inlet) refreshOverBudget() bool {
	outletOver := in.cfg.Outlet.isOverBudget()
	if in.outletOverBudget.Swap(outletOver) && !outletOver {
		in.mu.Lock()
		defer in.mu.Unlock()
		in.dispatchCond.Signal() // wakes the goroutine that gives queued records to the handlers
	}
	// heldBuffers has the received records that wait at this inlet. Their threshold is the budget, but at least two of a
	// sink's largest writes, because a sink normally has that much queued. The same threshold is used for every kind of
	// role.
	return outletOver || in.heldBuffers.receivedBytes.Load() > max(in.cfg.Budget.limit, 2*maxSinkWriteBytes)
}

// mustPauseForLargeOutputs reports whether a role whose outputs are much larger than its inputs must stop taking
// records, because the outputs would only add to an exceeded budget. This cannot deadlock, because the role takes the
// next batch once all its handlers are idle. The caller must hold in.mu.
func (in *Inlet) mustPauseForLargeOutputs() bool {
	// in.pool runs the handlers, and busyRecords counts the records in them. The role handles at most Capacity records
	// concurrently. Its outputs are large if that many records would produce more than half of the budget.
	return in.pool.busyRecords > 0 && in.pool.outputBytesPerRecord > in.cfg.Budget.limit/int64(2*in.cfg.Capacity) && in.outletOverBudget.Load()
}
