package receive

import (
	"context"
	"time"

	"weir/internal/base/wait"
	"weir/internal/failure/health"
	"weir/stream"
)

// A node may break just before it runs the last attempt of a record, when no sender knows of the problem yet. The
// record would become a dead letter through no fault of its own. The inlet therefore holds back such a failure until
// there is evidence. If the node handles another record successfully, the failure stands. If the senders find the node
// unhealthy instead, the attempt is refunded: it does not count, and the record is delivered again.

const (
	// failureHoldTimeout is how long a failure is held without evidence. It delays a dead letter only on a node that
	// handles no other record in the meantime.
	failureHoldTimeout = time.Second
	// failureHoldPollInterval is how often a held failure checks for evidence. It is short, because the next record
	// with the same key may be waiting.
	failureHoldPollInterval = 10 * time.Millisecond
	// maxHeldFailures limits the failures that an inlet holds at a time. Each occupies a goroutine and a batch.
	maxHeldFailures = 256
)

// holdFinalFailure runs after each call of the handler, with the error that it returned. It returns false immediately,
// unless the call failed a record's last attempt and this node may be at fault. In that case it waits for evidence, and
// refunds the attempt if the node is unhealthy.
//
// The inlet calls its handler from a pool of goroutines, the handler loops. While holdFinalFailure waits, the calling
// goroutine is detached from that pool, so that another can replace it. holdFinalFailure then returns true, and the
// goroutine must exit after this batch.
func (in *Inlet) holdFinalFailure(ctx context.Context, b *handlerBatch, err error) (detached bool) {
	if !in.health.nodeMayBeAtFault(b, &in.cfg) || ctx.Err() != nil {
		return false
	}
	failure := b.FinalAttemptError(err)
	receiver, _ := inboundLink(b.Trackers[0])
	if failure == nil || !in.detachFromPool(receiver) {
		return false
	}
	// Count the failed call in the node's health statistics now, because the senders decide on the basis of these.
	in.health.recordCall(b)
	if in.health.awaitRefundDecision(ctx, b, receiver.isClosed) {
		// Sometimes reports to the simulator that a rare branch was reached.
		in.cfg.Hooks.Sometimes("a last attempt on a sick node is refunded")
		b.SetErr(0, stream.Retry(0, failure)) // retry without delay, and without using an attempt
	}
	in.mu.Lock()
	defer in.mu.Unlock()
	in.pool.HeldFailures--
	in.pool.Loops++
	in.pool.BusyRecords++
	return true
}

// nodeMayBeAtFault reports whether a failure of the batch would be worth holding. The batch must be a single record on
// its last attempt, which must not also be its first, and there must be another node that could repeat it.
//
// Other records must also be able to provide evidence in the meantime. On a keyed edge, they cannot if the role is a
// sink, which writes such records in order, or if the node owns only a few keys.
func (h *healthTracker) nodeMayBeAtFault(b *handlerBatch, cfg *InletConfig) bool {
	attempt := b.Records[0].Attempt
	if attempt == 1 || attempt != cfg.Attempts || b.Len() > 1 || h.status() == health.Unrated { // Unrated: there is no peer to move the work to
		return false
	}
	return !b.HasKeyed || !cfg.Serial && h.hasManyKeys() // Serial is set for a sink
}

// detachFromPool removes the calling handler loop from the pool's counts, so that another loop can take its place. It
// reports false if the failure must not be held.
func (in *Inlet) detachFromPool(receiver *Receiver) bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	if receiver.closed || in.pool.HeldFailures == maxHeldFailures {
		return false
	}
	in.pool.HeldFailures++
	in.pool.Loops--
	in.pool.BusyRecords--
	in.pool.UpdateMeter(time.Now(), in.stealer.fullRecords(nil)) // updates the utilization statistics
	in.workCond.Signal()
	in.mu.WakeDispatcher()
	return true
}

// awaitRefundDecision waits for evidence about the failure that has just occurred. It reports whether the node is at
// fault, so that the attempt must be refunded.
func (h *healthTracker) awaitRefundDecision(ctx context.Context, b *handlerBatch, isLinkClosed func() bool) bool {
	failedAt := time.Now()
	deadline := failedAt.Add(failureHoldTimeout)
	// If the role's other nodes fail too, the records are probably bad, and holding each of them would only delay its dead
	// letter. The timeout then counts from the start of the streak, the node's current series of consecutive failed calls,
	// so only the first failures of a streak are held.
	//
	// A short streak on a keyed edge still gets the full timeout. The senders may already have decided to eject the node,
	// and their decision may not have arrived yet.
	if stats, streakStartedAt := h.snapshot(); h.status() == health.FailingLikePeers && !(b.HasKeyed && stats.Streak < 2*health.MinFailedKeys) {
		deadline = streakStartedAt.Add(failureHoldTimeout)
	}
	// wasBroken is set if the node was suspect, and had failed enough keys to be ejected (FailsKeys). Such a node
	// may recover before it is ejected, and must still refund the last attempts that failed in the meantime.
	wasBroken := false
	for {
		status := h.status()
		if stats, _ := h.snapshot(); b.HasKeyed && status == health.Suspect && stats.FailsKeys() {
			wasBroken = true
		}
		switch {
		case status == health.Ejected || isLinkClosed(): // a sender closes a keyed link when it ejects the node
			return true
		case status == health.Unrated:
			return false
		case h.succeededAfter(failedAt):
			return wasBroken
		case time.Now().Before(deadline):
		case !b.HasKeyed: // timed out: refund only on a suspect node, because the retry will then go to a healthier one
			return status == health.Suspect
		case !h.shouldDelayLastAttempt(): // timed out, but a keyed record keeps waiting as long as the node may still be ejected
			return false
		}
		if wait.Sleep(ctx, failureHoldPollInterval) != nil {
			return false
		}
	}
}

// statusOfDelivery returns this node's health status for the purpose of settling a record that arrived on receiver.
//
// A sender closes a keyed link when it ejects the node, and its assessment then no longer counts in the inlet's status. A
// call that was running meanwhile has still failed on an unhealthy node. This does not apply to a merge or an ordered role,
// whose records outlive their links, and would be retried for ever.
func (in *Inlet) statusOfDelivery(receiver *Receiver) health.Standing {
	wasUnhealthy := health.Standing(receiver.health.status.Load()) >= health.Suspect
	if wasUnhealthy && in.assembly == nil && receiver.isClosed() {
		return health.Ejected
	}
	return in.health.status()
}

// isClosed acquires Inlet.mu.
func (r *Receiver) isClosed() bool {
	r.inlet.mu.Lock()
	defer r.inlet.mu.Unlock()
	return r.closed
}
