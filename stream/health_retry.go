package stream

import (
	"slices"
	"time"

	"weir/internal/health"
	"weir/stream/wire"
)

// A sender remembers on which nodes each record has failed, and uses this history in three ways. It selects the most
// promising node for the next attempt. It refunds the attempts that were used on nodes which have since been ejected as
// unhealthy. And if the record succeeds elsewhere, that is evidence against the nodes that failed it.
//
// A local error is one that would stop the run, such as a missing program, but that may affect only one node. The run
// stops only if no other node can do the work.
//
// edgeHealth tracks all downstream nodes of an edge, and linkHealth the link to one of them. Both use nodeHealth, the
// statistics of a node, in which Passed counts successful handler calls and Streak counts consecutive failed ones.

const (
	// localErrorRetryDelay is the delay before a record is retried after a local error.
	localErrorRetryDelay = 500 * time.Millisecond
	// maxLocalErrorTries is how often a record may hit a local error while the links to other nodes are still opening, or,
	// on a keyed edge, while it is undecided whether the node that owns the record's key is unhealthy.
	maxLocalErrorTries = 10
	// maxSuspectOwnerTries replaces maxLocalErrorTries while that owner is suspect. These tries take about 30 s.
	maxSuspectOwnerTries = 60
	// maxBonusAttempts is how many extra attempts a record gets while none of the nodes that tried it has ever handled
	// a record successfully.
	maxBonusAttempts = 3
)

// deliveryFailure is an element of the linked list of a record's failures, newest first.
type deliveryFailure struct {
	prev          *deliveryFailure
	node          *nodeHealth
	nodeSuccesses uint64 // the node's count of successful calls (Passed) at the time of the failure
	attributable  bool   // the record was a probe, or the node has never succeeded, so the failure is evidence against the node
	usedAttempt   bool   // the failure counted as one of the record's attempts
	stopRequests  int    // how often this node has asked to stop the run because of the record
	nextIsLast    bool   // the next attempt is the record's last

	deferredBackoff time.Duration // backoff that the record has skipped so far, and must still wait
}

// isLocalStop reports whether a nack is for a local error, which stops the run only if no other node can do the
// work. Such a nack has the code for stopping, together with a retry delay (After).
func isLocalStop(n wire.Nack) bool { return n.Code == wire.CodeStop && n.After > 0 }

// recordFailure prepends a nack to the record's failure list prev, and returns the new list. It removes an earlier
// failure on the same node that used no attempt, so that the list stays short.
func (h *linkHealth) recordFailure(n wire.Nack, prev *deliveryFailure) *deliveryFailure {
	// A probe is a single record that tests an unhealthy node.
	isProbe := !h.probeSentAt.IsZero() && n.Seq == h.probeSeq
	f := &deliveryFailure{prev: prev, node: h.nodeHealth, nodeSuccesses: h.Passed, attributable: isProbe || h.Passed == 0}
	if prev != nil {
		f.deferredBackoff = prev.deferredBackoff
	}
	if isLocalStop(n) {
		f.stopRequests = 1
	}
	for ptr := &f.prev; *ptr != nil; ptr = &(*ptr).prev {
		if old := *ptr; old.node == f.node && !old.usedAttempt {
			f.stopRequests += old.stopRequests
			*ptr = old.prev
			break
		}
	}
	return f
}

// historyOn reports whether the record has failed on the peer of s, and whether that peer asked to stop the run.
func (f *deliveryFailure) historyOn(s *Sender) (failed, stopped bool) {
	for ; f != nil; f = f.prev {
		if f.node == s.health.nodeHealth {
			failed = true
			stopped = stopped || f.stopRequests > 0
		}
	}
	return failed, stopped
}

// recordSuccessElsewhere is called when this link's node has handled a record that failed before. It counts that as
// evidence against each other node that failed the record and has had no success since.
func (h *linkHealth) recordSuccessElsewhere(f *deliveryFailure, now time.Time) {
	if f.nextIsLast && (h.Rate > 0 || h.Passed == 0) { // Rate is the node's recent failure rate
		return // The ack may only mean that the record became a dead letter. A node of an older release sends no stats that would tell.
	}
	for ; f != nil; f = f.prev {
		if f.attributable && f.node != h.nodeHealth && f.node.Passed == f.nodeSuccesses {
			f.attributable = false
			f.node.Rescued++                    // counts the records that failed there and succeeded elsewhere
			h.edge.scheduleEvaluation(now, now) // reassess the health of the edge's nodes immediately
		}
	}
}

// applyBackoff schedules the retry of a failed record, which is unassigned because it is on no link until then. It skips
// the delay if the failing node seems broken and a better node is available. A skipped delay is added to the next one,
// and the delay before the last attempt is never skipped, so the attempts still outlast an outage that affects all nodes.
func (h *edgeHealth) applyBackoff(u *unassignedRecord, delay time.Duration) {
	f := u.failure
	f.deferredBackoff = min(f.deferredBackoff+delay, maxRetryAfter)
	// Streak counts the node's consecutive failed calls.
	broken := f.node.Streak >= health.MinFailureStreak || f.node.Streak > 0 && f.node.Passed == 0
	isBetter := func(s *Sender) bool { return f.rankNode(s) <= rankUnused }
	if f.deferredBackoff == 0 || broken && u.rec.Attempt < h.edge.quarantine.maxAttempts && slices.ContainsFunc(h.edge.senders, isBetter) {
		return
	}
	// edge.plain is the part of the edge that selects links for records without a key, and queues their retries.
	h.edge.plain.scheduleRetry(u, f.deferredBackoff)
	f.deferredBackoff = 0
}

// handleEjectedFailure handles a record that has failed on an ejected node. If there is no healthy node, it delays the
// record, so that a different record becomes the next probe.
func (h *edgeHealth) handleEjectedFailure(u *unassignedRecord) {
	if !h.hasHealthyNode() {
		h.edge.plain.scheduleRetry(u, health.NextProbeDelay(u.failure.node.probeDelay, h.edgeTraits())+2*healthCheckInterval)
	}
}

// retryOnOtherNode handles a record that has hit a local error. It reports true if the record will be retried, and
// false if the run must stop.
func (h *edgeHealth) retryOnOtherNode(u *unassignedRecord, delay time.Duration) bool {
	if u.failure.node.Standing == health.Ejected { // Standing is the node's health status
		h.handleEjectedFailure(u)
		return true
	}
	if slices.ContainsFunc(h.edge.senders, func(s *Sender) bool { return u.failure.rankNode(s) < rankRequestedStop }) {
		return true
	}
	if !h.hasPendingLinks() || u.failure.stopRequests >= maxLocalErrorTries {
		return false
	}
	h.edge.plain.scheduleRetry(u, delay)
	return true
}

// awaitOwnerChange is the counterpart of retryOnOtherNode for keyed edges. It reports true while the record's slot may
// still move to another node. Until then the record stays with the receiver, which retries it.
func (h *linkHealth) awaitOwnerChange(seq uint64) bool {
	// A record that is before the window, or has no ack tracker, is no longer in flight.
	if seq < h.sender.window.base || h.sender.window.entryAt(seq).tracker == nil {
		return false
	}
	entry := h.sender.window.entryAt(seq)
	entry.failure = h.recordFailure(wire.Nack{Code: wire.CodeStop, After: 1}, entry.failure) // a nonzero After marks a local error
	switch h.Standing {
	case health.Unrated: // there is no peer that could take the slot
		return false
	case health.FailingLikePeers:
		return h.edge.hasPendingLinks() && entry.failure.stopRequests < maxLocalErrorTries
	case health.Healthy:
		return entry.failure.stopRequests < maxLocalErrorTries
	case health.Suspect:
		return entry.failure.stopRequests < maxSuspectOwnerTries
	}
	return true
}

// retryRank orders nodes by how likely they are to succeed with a record that has failed. Lower is better.
type retryRank int

const (
	rankHealthy       retryRank = iota // has not tried the record, and its last call succeeded
	rankUnused                         // has not had any record yet
	rankRecovered                      // has failed the record, but has succeeded with another since
	rankFailing                        // has not tried the record, and its last call failed
	rankFailedRecord                   // has failed the record, and its last call failed
	rankRequestedStop                  // has asked to stop the run because of the record
	rankUnavailable                    // is unhealthy, or its link is draining
)

// rankNode returns the rank of the peer of s for the record whose failure list starts at f.
func (f *deliveryFailure) rankNode(s *Sender) retryRank {
	failed, stopped := f.historyOn(s)
	h := &s.health
	switch {
	case s.health.isUnhealthy() || s.draining:
		return rankUnavailable
	case stopped:
		return rankRequestedStop
	case failed && h.Streak > 0:
		return rankFailedRecord
	case h.Streak > 0:
		return rankFailing
	case failed:
		return rankRecovered
	case h.Passed == 0:
		return rankUnused
	}
	return rankHealthy
}

// rankFilter restricts a record to the links of the best available rank. The zero value excludes no link.
type rankFilter struct {
	failures *deliveryFailure
	best     retryRank
}

func (r rankFilter) excludes(s *Sender) bool {
	return r.failures != nil && r.failures.rankNode(s) > r.best
}

// prepareRetry refunds the attempts that a record has used on ejected nodes. If the next failure could be final, it
// returns a filter that reserves the record for the most promising nodes.
func (h *edgeHealth) prepareRetry(u *unassignedRecord) rankFilter {
	attempts := h.edge.quarantine.maxAttempts
	if u.rec.Attempt > attempts {
		return rankFilter{} // it used up its attempts by crashing nodes, so no handler will get it
	}
	tries := uint64(0)
	neverSucceeded := true
	for f := u.failure; f != nil; f = f.prev {
		tries++
		neverSucceeded = neverSucceeded && f.node.Passed == 0 && f.node.Streak > 0
		if f.node.Standing == health.Ejected {
			u.refundAttempt(f)
		}
	}
	r := rankFilter{failures: u.failure, best: rankUnavailable}
	unusedNodes := 0
	for _, s := range h.edge.senders {
		rank := u.failure.rankNode(s)
		r.best = min(r.best, rank)
		if rank == rankUnused {
			unusedNodes++
		}
	}
	// Grant a bonus attempt if only nodes that never succeeded have tried the record, and several others are
	// untested.
	if u.rec.Attempt == attempts && neverSucceeded && r.best == rankUnused && unusedNodes > 1 && tries < attempts+maxBonusAttempts {
		u.refundAttempt(u.failure)
	}
	u.failure.nextIsLast = u.rec.Attempt == attempts
	if !u.failure.nextIsLast && u.failure.stopRequests == 0 && u.failure.deferredBackoff == 0 && !neverSucceeded {
		return rankFilter{}
	}
	return r
}

// refundAttempt gives the record back the attempt that f used, if any.
func (u *unassignedRecord) refundAttempt(f *deliveryFailure) {
	if f.usedAttempt && u.rec.Attempt > 1 {
		f.usedAttempt = false
		u.rec.Attempt--
	}
}
