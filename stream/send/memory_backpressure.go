package send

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
		// Wait for an ack, or for the node to free memory. The size is 0, because no record is waiting to be sent. ReleaseCount
		// says how often memory has been freed so far, which lets waitForCapacity notice any later occasion.
		if err := o.waitForCapacity(ctx, 0, o.cfg.Budget.Memory.ReleaseCount()); err != nil {
			return err
		}
	}
	return nil
}

// IsOverBudget reports whether this node or a downstream one exceeds its budget with parked records. A record is parked
// if it has been sent, but its ack is delayed until other records reach a merge or an ordered role. o may be nil.
func (o *Outlet) IsOverBudget() bool {
	if !o.FeedsAssembler() { // no merge or ordered role is downstream
		return false
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	parkedRecords := int64(0)
	for _, e := range o.edges {
		parkedRecords += int64(e.parked)
	}
	return parkedRecords > 0 && o.cfg.Budget.Memory.Used.Load()+parkedRecords*parkedRecordOverhead > o.cfg.Budget.Max() || o.downstreamOverBudgetLocked()
}

// downstreamOverBudgetLocked reports whether a downstream node has reported that it is over budget. It considers only
// links with records in flight, so a tap whose records are all acked can always continue. The caller must hold o.mu.
func (o *Outlet) downstreamOverBudgetLocked() bool {
	for _, e := range o.edges {
		for _, s := range e.senders {
			if s.peerOverBudget && s.link.Unacked() > 0 && e.lossy == nil {
				return true
			}
		}
	}
	return false
}

// parkedRecordOverhead is the memory, in bytes, that a sender needs for each parked record, in addition to the record
// itself. A record is parked while it waits for others at a downstream merge or ordered role. The amount covers its
// entry in the sender's window, and as much again because up to half of the window's array may be unused.
const parkedRecordOverhead = 128
