package send

import (
	"slices"
	"time"

	"weir/internal/failure/health"
	"weir/stream/internal/errclass"
	"weir/stream/internal/link"
	"weir/stream/internal/meter"
	"weir/stream/internal/retry"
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
// statistics of a node. There, Passed counts the successful handler calls, Streak counts the consecutive failed ones,
// and Standing is the node's health status.

const (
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
	prev           *deliveryFailure
	node           *nodeHealth
	nodeSuccesses  uint64 // the node's count of successful calls (Passed) at the time of the failure
	implicatesNode bool   // the record was a probe, or the node has never succeeded, so the failure is evidence against the node
	usedAttempt    bool   // the failure counted as one of the record's attempts
	localErrors    int    // how often the record has hit a local error on this node
	nextIsLast     bool   // the next attempt is the record's last
	isTried        bool   // a breaker has found nothing of the record left to try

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
	f := &deliveryFailure{prev: prev, node: h.nodeHealth, nodeSuccesses: h.Passed, implicatesNode: isProbe || h.Passed == 0}
	f.isTried = prev.isTriedRecord() || retry.IsHeld(n) && n.Exit == retry.ExitHeldTried
	if prev != nil {
		f.deferredBackoff = prev.deferredBackoff
	}
	if isLocalStop(n) {
		f.localErrors = 1
	}
	for ptr := &f.prev; *ptr != nil; ptr = &(*ptr).prev {
		if old := *ptr; old.node == f.node && !old.usedAttempt {
			f.localErrors += old.localErrors
			*ptr = old.prev
			break
		}
	}
	return f
}

// historyOn reports whether the record has failed on the peer of s, and whether it hit a local error there.
func (f *deliveryFailure) historyOn(s *Sender) (failed, hadLocalError bool) {
	for ; f != nil; f = f.prev {
		if f.node == s.health.nodeHealth {
			failed = true
			hadLocalError = hadLocalError || f.localErrors > 0
		}
	}
	return failed, hadLocalError
}

// recordSuccessElsewhere is called when this link's node has handled a record that failed before. It counts that as
// evidence against each other node that failed the record and has had no success since.
func (h *linkHealth) recordSuccessElsewhere(f *deliveryFailure, now time.Time) {
	// A node also acks a record that fails its last attempt, after it has stored it as a dead letter. The ack of a last
	// attempt therefore proves success only if the node's recent failure rate, Rate, is 0. Passed must be positive too,
	// because a node that has sent no statistics yet would seem never to fail.
	if f.nextIsLast && (h.Rate > 0 || h.Passed == 0) {
		return
	}
	for ; f != nil; f = f.prev {
		if f.implicatesNode && f.node != h.nodeHealth && f.node.Passed == f.nodeSuccesses {
			f.implicatesNode = false
			f.node.Rescued++                    // counts the records that failed there and succeeded elsewhere
			h.edge.scheduleEvaluation(now, now) // reassess the health of the edge's nodes immediately
		}
	}
}

// applyBackoff schedules the retry of a failed record, which is assigned to no link until then. It skips the delay if
// the failing node seems broken and a better node is available. A skipped delay is added to the next one, and the delay
// before the last attempt is never skipped, so the attempts still outlast an outage that affects all nodes.
func (h *edgeHealth) applyBackoff(u *unassignedRecord, delay time.Duration) {
	f := u.failure
	f.deferredBackoff = min(f.deferredBackoff+delay, errclass.MaxDelay)
	broken := f.node.Streak >= health.MinFailureStreak || f.node.Streak > 0 && f.node.Passed == 0
	isBetter := func(s *Sender) bool { return f.rankNode(s) <= rankUnused }
	// maxAttempts is the limit for every record of the edge, although it is stored with the state of the quarantine.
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
		// Wait a little longer than the delay before the node's next probe.
		h.edge.plain.scheduleRetry(u, health.NextProbeDelay(u.failure.node.probeDelay, h.edgeTraits())+2*meter.HealthCheckInterval)
	}
}

// retryOnOtherNode handles a record that has hit a local error. It reports true if the record will be retried, and
// false if the run must stop.
func (h *edgeHealth) retryOnOtherNode(u *unassignedRecord, delay time.Duration) bool {
	if u.failure.node.Standing == health.Ejected {
		h.handleEjectedFailure(u)
		return true
	}
	if slices.ContainsFunc(h.edge.senders, func(s *Sender) bool { return u.failure.rankNode(s) < rankLocalError }) {
		return true
	}
	if !h.hasPendingLinks() || u.failure.localErrors >= maxLocalErrorTries {
		return false
	}
	h.edge.plain.scheduleRetry(u, delay)
	return true
}

// awaitOwnerChange records a local error on a keyed edge, where only the owner of a record's slot may get the record.
// It does not block, but reports whether the sender should keep waiting for the slot to move to another node. In the
// meantime the record stays with the receiver, which retries it. If the result is false, the run must stop.
func (h *linkHealth) awaitOwnerChange(seq uint64) bool {
	if h.sender.link.Stage(seq) == link.Absent {
		return false
	}
	entry := h.sender.link.At(seq)
	entry.failure = h.recordFailure(wire.Nack{Code: wire.CodeStop, After: 1}, entry.failure) // a nonzero After marks a local error
	switch h.Standing {
	case health.Unrated: // the node's health is not assessed, because no peer could take over its slots
		return false
	case health.FailingLikePeers:
		return h.edge.hasPendingLinks() && entry.failure.localErrors < maxLocalErrorTries
	case health.Healthy:
		return entry.failure.localErrors < maxLocalErrorTries
	case health.Suspect:
		return entry.failure.localErrors < maxSuspectOwnerTries
	}
	return true
}

// retryRank orders nodes by how likely they are to succeed with a record that has failed. Lower is better.
type retryRank int

const (
	rankHealthy      retryRank = iota // has not tried the record, and its last call succeeded
	rankUnused                        // has not had any record yet
	rankRecovered                     // has failed the record, but has succeeded with another since
	rankFailing                       // has not tried the record, and its last call failed
	rankFailedRecord                  // has failed the record, and its last call failed
	rankLocalError                    // has hit a local error with the record
	rankUnavailable                   // is unhealthy, or its link is draining
)

// rankNode returns the rank of the peer of s for the record whose failure list starts at f.
func (f *deliveryFailure) rankNode(s *Sender) retryRank {
	failed, hadLocalError := f.historyOn(s)
	h := &s.health
	switch {
	case s.health.isUnhealthy() || s.draining:
		return rankUnavailable
	case hadLocalError:
		return rankLocalError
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
		return rankFilter{} // crashes of nodes have used up its attempts, so no handler will get it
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
	if !u.failure.nextIsLast && u.failure.localErrors == 0 && u.failure.deferredBackoff == 0 && !neverSucceeded {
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
