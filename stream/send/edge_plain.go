package send

import (
	"context"
	"slices"
	"time"

	"weir/stream/internal/link"
	"weir/stream/wire"
	"weir/topology"
)

// maxFailedNackedSends is how many nacked records sendNacked tries in vain before it skips the rest. It keeps
// the processing of an ack cheap while no link has credit.
const maxFailedNackedSends = 16

// plainEdge decides which link gets a record on an edge without a key, where any downstream node may receive any
// record. Keyed and lossy edges have their own implementations of the same interface, edgeKind.
//
// plainEdge sends each record, or each stickyRun, to the least loaded link: the one with the fewest records that no
// handler has taken yet. While unassigned is not empty, the edge accepts no new records. Protected by Outlet.mu.
type plainEdge struct {
	edge         *outboundEdge
	nextIndex    int // round-robin position among equally loaded links
	run          stickyRun
	chosenSender *Sender // the link that canAccept found for sendAccepted

	unassigned []unassignedRecord         // records whose link has closed, or that have had no link yet
	nacked     []unassignedRecord         // records that should go to a node other than the one that nacked them
	retries    []unassignedRecord         // records in backoff, which move to nacked or the quarantine when they are due
	jobs       jobQueue[unassignedRecord] // new records that wait for their job's turn
}

// emitRecord sends r, and waits if no link has capacity. It reports false if the edge closes first. parent is the input
// record whose ack depends on r.
func (p *plainEdge) emitRecord(ctx context.Context, r wire.Record, parent ackParent) (bool, error) {
	size := wire.RecordBytes(&r)
	for !p.edge.closed {
		s, releaseSeq := p.senderFor(&r, size), uint64(0)
		if s == nil {
			// The budget counts how often memory has been released. Read that count before the second check, so that the wait below
			// notices any release that happens after it.
			releaseSeq = p.edge.outlet.cfg.Budget.Memory.ReleaseCount()
			s = p.senderFor(&r, size) // memory may have been released in the meantime
		}
		if s != nil {
			s.sendNew(&r, parent, size)
			return true, nil
		}
		if p.canQueueJob(size) {
			p.queueJob(&r, parent)
			return true, nil
		}
		if err := p.edge.waitForCapacity(ctx, size, releaseSeq); err != nil {
			return false, err
		}
	}
	return false, nil
}

// canAccept reports whether a link can take a record of size bytes now, and remembers that link for sendAccepted. The
// caller must hold Outlet.mu across both calls.
func (p *plainEdge) canAccept(size int, _ bool) bool {
	p.chosenSender = p.bestSender(size)
	return p.chosenSender != nil || p.canQueueJob(size)
}

func (p *plainEdge) sendAccepted(r wire.Record, parent ackParent) {
	if p.chosenSender == nil {
		p.queueJob(&r, parent)
		return
	}
	p.chosenSender.sendNew(&r, parent, wire.RecordBytes(&r))
}

// senderFor is bestSender, except that a large document stays on this node if it can.
func (p *plainEdge) senderFor(r *wire.Record, size int) *Sender {
	if len(p.edge.senders) < 2 || !prefersLocalLink(r, size) || len(p.unassigned)+p.jobs.Len() > 0 || p.edge.requeuedCount() > 0 {
		return p.bestSender(size)
	}
	switch local := p.localLinkWithCapacity(size); {
	case local == nil:
		return p.bestSender(size)
	case local.canSend(size):
		return local
	}
	return nil
}

// bestSender returns the least loaded link that can take a new record of size bytes now, or nil.
//
// Normally only the links of this edge are candidates. If the role has "send: split", each record goes on only one edge
// of its port. The links of all those edges are then candidates, unless the record's ID must select the edge.
//
// An edge is skipped while it has unassigned or queued records, or too many that wait to be resent.
func (p *plainEdge) bestSender(size int) *Sender {
	e, o := p.edge, p.edge.outlet
	var best *Sender
	for _, candidate := range o.edges {
		if candidate != e && (!o.isSplit() || e.splitByID || candidate.closed || candidate.spec.Port != e.spec.Port) ||
			len(candidate.plain.unassigned)+candidate.plain.jobs.Len() > 0 || candidate.requeuedCount() > 0 && candidate.plain.isOverloaded(size) {
			continue
		}
		if s := candidate.plain.senderForNewRecord(size); s != nil && (best == nil || s.link.Untaken() < best.link.Untaken()) {
			best = s
		}
	}
	return best
}

// isOverloaded reports whether so many records wait to be resent, after a nack or a crash, that the edge must not
// accept new ones. Those records are in no send window, so they need a bound of their own. New records would also delay
// those in quarantine, which are suspected of crashing nodes, while an ordered role is waiting for them.
func (p *plainEdge) isOverloaded(size int) bool {
	e := p.edge
	switch {
	case e.requeuedCount() >= link.MaxWindowRecords || e.quarantine.blocksOrderedRole():
		return true
	case e.inflight == 0:
		return !e.outlet.hasMemoryFor(newBufferBytes(size))
	}
	// A link packs several records into one buffer, and may exceed the memory budget to allocate one for a retry. New
	// records must not fill the rest of that buffer: if they were nacked too, their retries could exceed the budget further.
	// The edge therefore accepts none while it is over budget, unless all records in flight are parked. A parked record is
	// already handled, but its ack waits at a merge or an ordered role for other records, which the edge must not hold back.
	return e.inflight > e.parked && !e.outlet.hasMemoryFor(0)
}

// linkFilter specifies the links to which a record must not go. Each field that is set excludes the links that it
// describes.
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
		i := p.nextIndex + k
		for i >= len(e.senders) { // A division would take longer than the rest of pickSender.
			i -= len(e.senders)
		}
		s := e.senders[i]
		// Work stealing avoids the link to a slow node for a limited time, if another node can take the record. maybeThrottled
		// is a cheap first check: it is set when that time begins, and may still be set after it has ended.
		if exclude.unhealthy && s.health.isUnhealthy() || exclude.lowerRanked.excludes(s) || s.balancer.maybeThrottled && s.balancer.shouldSkip(exclude) {
			continue
		}
		hasOtherNode = hasOtherNode || s.peer != exclude.avoidNode && !s.draining
		if s.peer == exclude.avoidNode || exclude.withSuspect && s.suspects.count > 0 || exclude.withIsolated && s.suspects.hasIsolated ||
			s.lacksCreditForBatch() || !s.canSend(size) || best != nil && !s.isLessLoaded(best) {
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

// isLessLoaded reports whether s has fewer records than other that no handler has taken. Before that, the link whose
// incomplete batch has more records counts as less loaded, so that batches fill one after another.
//
// In a pipeline of jobs, records seldom queue on a link, so the number of unacked records breaks a tie. The next job then
// goes to a node whose last job has finished. Among roles with several receivers, only those of jobs set cfg.Stamp, a
// callback that adds headers to outputs, so it serves to recognize them.
func (s *Sender) isLessLoaded(other *Sender) bool {
	if filled, otherFilled := s.batchRecords(), other.batchRecords(); filled != otherFilled {
		return filled > otherFilled
	}
	if s.link.Untaken() == other.link.Untaken() && s.outlet.cfg.Stamp != nil {
		return s.link.Unacked() < other.link.Unacked()
	}
	return s.link.Untaken() < other.link.Untaken()
}

// sendQueued assigns waiting records to links, starting with the unassigned ones in their order.
func (p *plainEdge) sendQueued() {
	n := 0
	for n < len(p.unassigned) && p.trySend(&p.unassigned[n]) {
		n++
	}
	p.unassigned = dropFirst(p.unassigned, n)
	p.sendNacked()
	p.sendJobs()
}

// dropFirst removes the first n records of a queue without moving the others, because it is called for each ack and nack.
func dropFirst(queue []unassignedRecord, n int) []unassignedRecord {
	if n == len(queue) {
		return nil
	}
	clear(queue[:n])
	return queue[n:]
}

// sendNacked assigns nacked and quarantined records to links. A record that must avoid a node does not block the
// others.
func (p *plainEdge) sendNacked() {
	e, tried, failed := p.edge, 0, 0
	for ; tried < len(p.nacked) && failed < maxFailedNackedSends; tried++ {
		if u := p.nacked[tried]; !p.trySend(&u) {
			p.nacked[failed] = p.nacked[tried]
			failed++
		}
	}
	copy(p.nacked[tried-failed:], p.nacked[:failed]) // Move the failed records up to those that were not tried.
	p.nacked = dropFirst(p.nacked, tried-failed)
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
	// A quarantined record never joins one that is being tested alone. If possible, it also avoids links with other
	// suspects, and it must avoid them if it is to be tested alone itself (stateIsolated). A record that has failed
	// before or is quarantined goes to a healthy node, if there is one.
	exclude := linkFilter{avoidNode: u.avoidNode, withIsolated: u.crashes.isQuarantined()}
	exclude.withSuspect = exclude.withIsolated && (u.crashes.state == stateIsolated || hasLinkWithoutSuspect(p.edge.senders))
	exclude.unhealthy = (u.failure != nil || exclude.withIsolated) && p.edge.health.hasHealthyNode()
	if u.failure != nil {
		// If the next failure could make the record a dead letter, reserve it for the nodes that are most likely to succeed.
		exclude.lowerRanked = p.edge.health.prepareRetry(u)
	}
	s := p.pickSender(size, exclude)
	if s == nil && u.wasReturned { // The node may have a free process before any other has credit.
		exclude.avoidNode = ""
		s = p.pickSender(size, exclude)
	}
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

// queueNacked queues a nacked record whose retry is due. A suspect returns to the quarantine.
func (p *plainEdge) queueNacked(u unassignedRecord) {
	if !p.edge.quarantine.admitIfSuspect(&u, p.edge.senders) {
		p.nacked = append(p.nacked, u)
	}
}

// scheduleRetry queues a record for another attempt after the given delay.
func (p *plainEdge) scheduleRetry(u *unassignedRecord, delay time.Duration) {
	now := time.Now()
	u.notBefore = now.Add(delay)
	p.retries = append(p.retries, *u)
	p.edge.outlet.timer.schedule(u.notBefore, now)
}

// releaseDueRetries queues the retries that are due, and schedules the outlet's timer for the others.
func (p *plainEdge) releaseDueRetries(now time.Time) {
	p.retries = slices.DeleteFunc(p.retries, func(u unassignedRecord) bool {
		if u.notBefore.After(now) {
			p.edge.outlet.timer.schedule(now.Add(max(u.notBefore.Sub(now), minRetryScanInterval)), now)
			return false
		}
		p.queueNacked(u)
		return true
	})
}
