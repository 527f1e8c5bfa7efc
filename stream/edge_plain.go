package stream

import (
	"context"
	"slices"
	"time"

	"weir/stream/wire"
	"weir/topology"
)

// maxFailedNackedSends is how many nacked records sendNacked tries in vain before it skips the rest. It keeps
// the processing of an ack cheap while no link has credit.
const maxFailedNackedSends = 16

// plainEdge is the edgeKind for edges without a key, on which any downstream node may receive any record. It sends each
// record to the least loaded link, which is the one with the fewest records that no handler has taken yet. While
// unassigned is not empty, the edge accepts no new records. Protected by Outlet.mu.
type plainEdge struct {
	edge      *outboundEdge
	nextIndex int     // round-robin position among equally loaded links
	reserved  *Sender // the link that reserveCapacity found for sendReserved

	unassigned []unassignedRecord // records whose link has closed, or that have had no link yet
	nacked     []unassignedRecord // records that should go to a node other than the one that nacked them
	retries    []unassignedRecord // records in backoff, which move to nacked when they are due
}

// emitRecord sends r, and waits if no link has capacity. It reports false if the edge closes first. parent is the input
// record whose ack depends on r.
func (p *plainEdge) emitRecord(ctx context.Context, r wire.Record, parent ackParent) (bool, error) {
	size := wire.RecordBytes(&r)
	for !p.edge.closed {
		s, releaseSeq := p.bestSender(size), uint64(0)
		if s == nil {
			// The budget counts how often memory has been released. Read that count before the second check, so that the wait below
			// notices any release that happens after it.
			releaseSeq = p.edge.outlet.cfg.Budget.releaseCount()
			s = p.bestSender(size) // memory may have been released in the meantime
		}
		if s != nil {
			s.sendNew(&r, parent, size)
			return true, nil
		}
		if err := p.edge.waitForCapacity(ctx, size, releaseSeq); err != nil {
			return false, err
		}
	}
	return false, nil
}

func (p *plainEdge) reserveCapacity(size int, _ bool) bool {
	p.reserved = p.bestSender(size)
	return p.reserved != nil
}

func (p *plainEdge) sendReserved(r wire.Record, parent ackParent) {
	p.reserved.sendNew(&r, parent, wire.RecordBytes(&r))
}

// bestSender returns the least loaded link that can take a new record of size bytes now, or nil. If the role has
// "send: split", which sends each record on only one edge, the links of all edges of the port are candidates,
// unless the record's ID selects the edge. An edge that has unassigned records takes no new ones.
func (p *plainEdge) bestSender(size int) *Sender {
	e, o := p.edge, p.edge.outlet
	var best *Sender
	for _, other := range o.edges {
		if other != e && (!o.isSplit() || e.splitByID || other.closed || other.spec.Port != e.spec.Port) ||
			len(other.plain.unassigned) > 0 || other.requeuedCount() > 0 && other.plain.isOverloaded(size) {
			continue
		}
		if s := other.plain.pickSender(size, linkFilter{}); s != nil && (best == nil || s.untakenCount() < best.untakenCount()) {
			best = s
		}
	}
	return best
}

// isOverloaded reports whether so many records have come back to the edge that it must not accept new ones.
// Returned records are in no send window, so they need a bound of their own. New records would also delay those
// in quarantine, which are suspected of crashing nodes, while an ordered role is waiting for them.
func (p *plainEdge) isOverloaded(size int) bool {
	e := p.edge
	switch {
	case e.requeuedCount() >= maxWindowRecords || e.quarantine.blocksOrderedRole():
		return true
	case e.inflight == 0:
		return !e.outlet.hasMemoryFor(newBufferBytes(size))
	}
	// A retry may have been given a buffer beyond the memory budget. New records must not fill that buffer, because all of
	// them may come back too. e.parked counts the records in flight that are already handled, and whose acks only wait for
	// other records. Those are left out.
	return e.inflight > e.parked && !e.outlet.hasMemoryFor(0)
}

// linkFilter specifies the links to which a record must not go.
type linkFilter struct {
	avoidNode    topology.NodeID // the link to this node, unless it is the only one
	withSuspect  bool            // links that carry a record suspected of crashing nodes
	withIsolated bool            // links on which such a record is being tested alone
	unhealthy    bool            // links to unhealthy nodes
	lowerRanked  rankFilter      // links to nodes that are less likely than others to succeed with the record
}

// pickSender returns the least loaded link of this edge that passes the filter and can take a record of size bytes, or
// nil. Equally loaded links are used in round-robin order.
func (p *plainEdge) pickSender(size int, exclude linkFilter) *Sender {
	e := p.edge
	var best *Sender
	bestIndex, hasOtherNode := 0, false
	for k := range e.senders {
		i := (p.nextIndex + k) % len(e.senders)
		s := e.senders[i]
		// The work-stealing balancer may hold records back from a slow link.
		if exclude.unhealthy && s.health.isUnhealthy() || exclude.lowerRanked.excludes(s) || s.balancer.maybeThrottled && s.balancer.shouldSkip(exclude) {
			continue
		}
		hasOtherNode = hasOtherNode || s.peer != exclude.avoidNode && !s.draining
		if s.peer == exclude.avoidNode || exclude.withSuspect && s.suspects.count > 0 || exclude.withIsolated && s.suspects.hasIsolated ||
			!s.canSend(size) || best != nil && !s.isLessLoaded(best) {
			continue
		}
		best, bestIndex = s, i
	}
	if best == nil && exclude.avoidNode != "" && !hasOtherNode {
		// Hooks.Sometimes tells the simulator that this rare branch was reached.
		e.outlet.cfg.Hooks.Sometimes("a nacked record goes back to the only node")
		exclude.avoidNode = ""
		return p.pickSender(size, exclude)
	}
	p.nextIndex = bestIndex + 1
	return best
}

// isLessLoaded reports whether s has fewer records than other that no handler has taken.
//
// In a pipeline of jobs, records seldom queue on a link, so the number of unacked records breaks a tie. The next job then
// goes to a node whose last job has finished. Such a pipeline is recognized by cfg.Stamp, a callback for adding headers
// that no other pipeline sets.
func (s *Sender) isLessLoaded(other *Sender) bool {
	if s.untakenCount() == other.untakenCount() && s.outlet.cfg.Stamp != nil {
		return s.window.records < other.window.records
	}
	return s.untakenCount() < other.untakenCount()
}

func (p *plainEdge) sendQueued() {
	n := 0
	for n < len(p.unassigned) && p.trySend(&p.unassigned[n]) {
		n++
	}
	p.unassigned = slices.Delete(p.unassigned, 0, n)
	p.sendNacked()
}

// sendNacked assigns nacked and quarantined records to links. A record that must avoid a node does not block the
// others.
func (p *plainEdge) sendNacked() {
	e, failedSends := p.edge, 0
	p.nacked = slices.DeleteFunc(p.nacked, func(u unassignedRecord) bool {
		if failedSends < maxFailedNackedSends && p.trySend(&u) {
			return true
		}
		failedSends++
		return false
	})
	if q := &e.quarantine; q.queuedCount() > 0 {
		now := time.Now()
		// Decide which quarantined records may be resent, and send those that are due. Each call returns when to try again.
		e.outlet.timer.schedule(q.resolvePending(now, e.senders), now)
		e.outlet.timer.schedule(q.sendDueSuspects(now, e.senders, p.trySend), now)
	}
}

// trySend assigns a queued record to a link. It reports false if no link can take the record.
func (p *plainEdge) trySend(u *unassignedRecord) bool {
	size := wire.RecordBytes(&u.rec)
	exclude := linkFilter{avoidNode: u.avoidNode, withIsolated: u.crashes.isQuarantined()}
	exclude.withSuspect = exclude.withIsolated && (u.crashes.state == stateIsolated || hasLinkWithoutSuspect(p.edge.senders))
	exclude.unhealthy = (u.failure != nil || exclude.withIsolated) && p.edge.health.hasHealthyNode()
	if u.failure != nil {
		// If the next failure could make the record a dead letter, reserve it for the nodes that are most likely to succeed.
		exclude.lowerRanked = p.edge.health.prepareRetry(u)
	}
	s := p.pickSender(size, exclude)
	if s == nil {
		p.edge.outlet.cfg.Hooks.Sometimes("a record without a link waits for one")
		return false
	}
	p.edge.outlet.cfg.Hooks.Sometimes("a record goes to another link")
	s.sendUnassigned(u, size)
	return true
}

// handleLinkClosed queues the link's unacked records for the other links. Records that may have crashed the peer go
// into quarantine instead.
func (p *plainEdge) handleLinkClosed(s *Sender, peerMayBeDead bool) {
	s.reclaimWindow(peerMayBeDead, func(u unassignedRecord) {
		if !p.edge.quarantine.admitIfSuspect(&u, p.edge.senders) {
			p.unassigned = append(p.unassigned, u)
		}
	})
}

// scheduleRetry queues a record for another attempt after the given delay.
func (p *plainEdge) scheduleRetry(u *unassignedRecord, delay time.Duration) {
	now := time.Now()
	u.notBefore = now.Add(delay)
	p.retries = append(p.retries, *u)
	p.edge.outlet.timer.schedule(u.notBefore, now)
}

// releaseDueRetries moves the retries that are due to nacked, and schedules the outlet's timer for the others.
func (p *plainEdge) releaseDueRetries(now time.Time) {
	p.retries = slices.DeleteFunc(p.retries, func(u unassignedRecord) bool {
		if u.notBefore.After(now) {
			p.edge.outlet.timer.schedule(now.Add(max(u.notBefore.Sub(now), minRetryScanInterval)), now)
			return false
		}
		p.nacked = append(p.nacked, u)
		return true
	})
}
