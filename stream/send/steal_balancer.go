package send

import (
	"fmt"
	"slices"
	"time"

	"weir/internal/base/wait"
	"weir/internal/failure/health"
	"weir/stream/internal/link"
	"weir/stream/wire"
)

// This file is the sender's side of work stealing, which moves work from backlogged nodes of a role to idle ones.
// Receivers report their state in SHARE frames (wire.Share). A backlogged receiver offers work, which means that it
// reports what others could take over, as a set of bit flags:
//
//   - wire.OfferQueued: records that no handler has taken.
//   - wire.OfferLines: lines of a block that its handler has not started.
//   - wire.OfferSpeculative: running work that another node may repeat, in case it finishes sooner.
//
// On an edge that is neither keyed nor lossy, the sender reacts in one of three ways:
//
//  1. It recalls half of the records that no handler has taken yet, and sends them to the idle node.
//  2. It creates a stolen task for work that a handler has already taken. The node that has the record remains its
//     owner. The sender relays the input to a helper node, and relays the outputs back.
//  3. It throttles a node, which means that it sends the node no new records for a while. That happens after a recall,
//     and during the cool-down period of a lagging node, one that is much slower than its peers.
//
// The sender acts only on messages from its receivers, so it needs no timer of its own. All state is protected by Outlet.mu.

const (
	// recallAfterRecordsPerHandler is how many records each handler of the role must finish, while one node takes none,
	// before that node's queued records are recalled.
	recallAfterRecordsPerHandler = 4
	// maxRecallThrottle is how long a node gets no new records after a recall, unless one of its handlers returns earlier.
	maxRecallThrottle = time.Minute
	// burstIdleGap is how long an edge must be idle for its next work to count as a new burst, a period of continuous work.
	// Cool-downs get shorter as a burst goes on, because one slow record at its end adds relatively little to a long burst.
	burstIdleGap = time.Second
	// helperFailurePenalty is how long a node gets no stolen task after it has failed one. On top of that, it waits
	// probeBackoffFactor times as long as it spent on the failed task, as it would after a failed health probe.
	helperFailurePenalty = time.Second
	// maxStolenTasks limits the concurrent stolen tasks of an edge.
	maxStolenTasks = 64
	// maxComparedPeers limits the number of peers with which a node's speed is compared.
	maxComparedPeers = 15
)

// edgeBalancer is the state that all linkBalancers of an edge share.
type edgeBalancer struct {
	burstStartedAt time.Time             // start of the current burst of work
	lastWorkAt     time.Time             // when a node last finished work
	tasks          map[uint64]stolenTask // stolen tasks in progress, by ID
	lastTaskID     uint64                // ID of the newest stolen task
}

// stolenTask is work that a helper node performs for the owner, which is the node that received the record.
type stolenTask struct {
	owner, helper *linkBalancer
	startedAt     time.Time
	reservedBytes int64 // bytes reserved with Budget.ReserveForStolenTask
}

// linkBalancer is the work stealing state of one link. It finds work for the link's node, and offloads that node's work
// to others. It tracks the node's speed, the work it offers and the tasks it helps with. Records stay in the Sender's
// window throughout; only Sender.reassignRecalled moves them.
type linkBalancer struct {
	sender    *Sender
	edgeState *edgeBalancer

	reader          wire.ShareReader // used without the lock, but only by the goroutine that reads the link
	pendingFrames   []byte           // encoded SHARE frames that the goroutine which writes the link has yet to send
	speed           health.SpeedTracker
	idleRequestedAt time.Time // zero unless the node was asked to report when it is idle, and has not yet
	offerKinds      uint64    // work on offer: wire.OfferQueued, wire.OfferLines, wire.OfferSpeculative
	offeredAt       time.Time // when the node last offered work
	helpingCount    int       // stolen tasks that the node is working on
	penaltyBaseTime time.Time // no stolen task until helperFailurePenalty after this time, which may be in the future

	// takenAtOffer and handledAtOffer show how far the node falls behind. They are set when it offers queued records, and
	// stay unchanged until it takes another record. takenAtOffer is how many records the node had taken by then, and
	// handledAtOffer is how many all nodes together had handled.
	takenAtOffer, handledAtOffer uint64

	recallTarget      *linkBalancer // gets the first of the recalled records; may be nil
	recallTargetLimit uint64        // maximum number of records for recallTarget

	batch linkBatch

	maybeThrottled      bool      // recallThrottleUntil or coolDownUntil may be in the future
	recallThrottleUntil time.Time // after a recall, the node gets no new records until this time
	coolDownUntil       time.Time // a lagging node gets no new records until this time
}

// queueMessage queues a SHARE message for the link's writer.
func (b *linkBalancer) queueMessage(m wire.Share) {
	b.pendingFrames = m.Append(b.pendingFrames)
	if m.Kind != wire.ShareAsk {
		wait.Notify(b.sender.urgentWrite)
	}
	wait.Notify(b.sender.wakeWriter)
}

// AppendFrames appends the frames that queueMessage has queued, and clears the queue.
func (b *linkBalancer) AppendFrames(frames []byte) []byte {
	frames = append(frames, b.pendingFrames...)
	b.pendingFrames = nil
	return frames
}

func (*linkBalancer) Handles(t wire.Type) bool { return t == wire.TypeShare }

// HandleFrame processes a SHARE frame from the receiver. It acquires Outlet.mu.
func (b *linkBalancer) HandleFrame(_ wire.Type, body []byte) error {
	m, err := b.reader.Read(body)
	if err != nil {
		return fmt.Errorf("share: %w", err)
	}
	e := b.sender.edge
	e.outlet.mu.Lock()
	defer e.outlet.mu.Unlock()
	if e.outlet.closed || e.lossy != nil || e.keyed != nil && m.Kind != wire.ShareBatchDemand {
		return nil
	}
	switch now := time.Now(); m.Kind {
	case wire.ShareBehind: // The node is backlogged.
		b.handleBacklogged(m, now)
	case wire.ShareIdle:
		b.idleRequestedAt = time.Time{}
		b.findWork(m.Count, now) // Count is the number of records that could start
	case wire.ShareBatchDemand:
		b.sender.setBatchDemand(m)
	case wire.SharePrefersFileRefs:
		b.sender.prefersFileRefs = true
	case wire.ShareBatchSize:
		b.batch.size = min(m.Count, link.MaxLANCredit)
	case wire.ShareSpeed:
		b.handleSpeedReport(m, now)
	case wire.ShareReturned: // The node has given back recalled records.
		return b.handleReturned(m, now)
	case wire.ShareLoan, wire.ShareResult, wire.ShareOver: // a stolen task's input, result or cancellation
		b.relayTaskMessage(m, now)
	}
	return nil
}

// isThrottled reports whether the node should currently get no new records.
func (b *linkBalancer) isThrottled(now time.Time) bool {
	b.maybeThrottled = now.Before(b.recallThrottleUntil) || now.Before(b.coolDownUntil)
	return b.maybeThrottled
}

// canHelp reports whether the node may be given the work of another node.
func (b *linkBalancer) canHelp(now time.Time) bool {
	return !b.sender.draining && !b.sender.health.isUnhealthy() && !b.isThrottled(now)
}

// hasAvailablePeer reports whether some other node could take over this node's work.
func (b *linkBalancer) hasAvailablePeer(now time.Time) bool {
	return slices.ContainsFunc(b.sender.edge.senders, func(other *Sender) bool { return other != b.sender && other.balancer.canHelp(now) })
}

// shouldSkip reports whether a record should wait for another node instead of going to this one. That is the case if
// this node is throttled, and another is available that the record's filter does not exclude. During a cool-down,
// shouldSkip also sets the outlet's timer, so that sending resumes when the cool-down ends.
func (b *linkBalancer) shouldSkip(exclude linkFilter) bool {
	now := time.Now()
	if now.Before(b.coolDownUntil) {
		b.sender.outlet.timer.schedule(b.coolDownUntil, now)
	}
	// The filter can exclude the node that had the record before (avoidNode), nodes that are less likely to succeed with it
	// (lowerRanked), and nodes that are testing a record which is suspected of causing crashes (withIsolated).
	return b.isThrottled(now) && slices.ContainsFunc(b.sender.edge.senders, func(other *Sender) bool {
		return other.balancer.canHelp(now) && other.peer != exclude.avoidNode &&
			!exclude.lowerRanked.excludes(other) && !(exclude.withIsolated && other.suspects.count > 0)
	})
}

// handleBacklogged records the work that a backlogged node offers, and asks the nodes to report when they are idle. If
// the node has fallen far behind, its queue is recalled even though its peers are busy. m.Count has the kinds of work
// on offer, and m.Width is the number of the node's handlers.
func (b *linkBalancer) handleBacklogged(m wire.Share, now time.Time) {
	e := b.sender.edge
	var handled uint64
	// The edge's latency histogram has one sample for each handled record.
	for _, n := range e.latency.Counts {
		handled += n
	}
	if b.takenAtOffer != b.sender.link.TakenBelow() || b.offerKinds&wire.OfferQueued == 0 {
		b.takenAtOffer = b.sender.link.TakenBelow()
		b.handledAtOffer = handled
	}
	b.offerKinds = m.Count
	b.offeredAt = now
	farBehind := handled-b.handledAtOffer >= recallAfterRecordsPerHandler*m.Width*uint64(len(e.senders))
	if b.offerKinds&wire.OfferQueued != 0 && (farBehind || now.Before(b.coolDownUntil)) && b.hasAvailablePeer(now) {
		b.recallQueued(nil, 0) // all records, with no preferred target
	}
	for _, other := range e.senders {
		other.balancer.requestIdleReport(now)
		other.balancer.helpLaggingOwner(b, now)
	}
}

// requestIdleReport asks the node to report when it is idle. The request is repeated after link.KeepaliveInterval if there is
// no report, because the node's role may have been paused, and a paused role does not report itself as idle.
func (b *linkBalancer) requestIdleReport(now time.Time) {
	if now.Sub(b.idleRequestedAt) >= link.KeepaliveInterval && b.canHelp(now) {
		b.idleRequestedAt = now
		b.queueMessage(wire.Share{Kind: wire.ShareAsk})
	}
}

// helpLaggingOwner makes the node process lines of a lagging owner in between its own records.
func (b *linkBalancer) helpLaggingOwner(owner *linkBalancer, now time.Time) {
	speedKnown := b.speed.LatestMean() > 0
	if owner.speed.IsLagging() && speedKnown && b.helpingCount == 0 && b.canHelp(now) {
		b.stealFrom(owner, wire.OfferLines, now)
	}
}

// findWork finds work for a node with freeHandlers idle handlers. It prefers the longest queue of another node, then
// unstarted lines of a block, and finally slow work that can be repeated speculatively.
func (b *linkBalancer) findWork(freeHandlers uint64, now time.Time) {
	if !b.canHelp(now) || b.speed.IsLagging() {
		return
	}
	var mostBacklogged *linkBalancer
	for _, peer := range b.sender.edge.senders {
		other := &peer.balancer
		if now.Sub(other.offeredAt) > 2*link.KeepaliveInterval {
			other.offerKinds = 0
		}
		queued := other != b && other.offerKinds&wire.OfferQueued != 0 && peer.link.Untaken() > 0
		if queued && (mostBacklogged == nil || peer.link.Untaken() > mostBacklogged.sender.link.Untaken()) {
			mostBacklogged = other
		}
	}
	s := b.sender
	if s.link.Untaken() > 0 { // work is already on its way to this node
		return
	}
	if mostBacklogged != nil && s.link.CanSend() {
		mostBacklogged.recallQueued(b, b.batch.roundUp(max(freeHandlers, mostBacklogged.sender.link.Untaken()/2)))
		return
	}
	freeHandlers -= min(freeHandlers, uint64(b.helpingCount))
	for _, kind := range [...]uint64{wire.OfferLines, wire.OfferSpeculative} {
		for k := range s.edge.senders {
			// Start at an index that changes with each task, so that the same owner is not always asked first.
			owner := &s.edge.senders[(k+int(b.edgeState.lastTaskID%maxStolenTasks))%len(s.edge.senders)].balancer
			for freeHandlers > 0 && (owner != b || kind == wire.OfferLines) && b.stealFrom(owner, kind, now) {
				freeHandlers--
			}
		}
	}
}

// recallQueued asks the node to return up to limit records that no handler has taken, which will go to target. If target is
// nil, limit is 0, which means all.
func (b *linkBalancer) recallQueued(target *linkBalancer, limit uint64) {
	b.offerKinds &^= wire.OfferQueued
	b.recallTarget = target
	b.recallTargetLimit = limit
	b.queueMessage(wire.Share{Kind: wire.ShareRecall, Count: limit})
}

// handleReturned sends the records that the node has returned after a recall to other nodes.
func (b *linkBalancer) handleReturned(m wire.Share, now time.Time) error {
	s := b.sender
	// The node has returned m.Count records, starting at the link sequence number m.ID.
	if m.ID > s.link.SentBelow() || m.Count > s.link.SentBelow()-m.ID {
		return fmt.Errorf("return of records that were never sent: %w", wire.ErrBad)
	}
	b.batch.start += m.Count
	b.recallThrottleUntil = now.Add(maxRecallThrottle)
	b.maybeThrottled = true
	var target *Sender
	if b.recallTarget != nil && slices.Contains(s.edge.senders, b.recallTarget.sender) && b.recallTarget.canHelp(now) && !s.outlet.failed {
		target = b.recallTarget.sender
	}
	b.recallTarget = nil
	s.reassignRecalled(wire.Range{Lo: m.ID, Hi: m.ID + m.Count}, target, b.recallTargetLimit)
	return nil
}

// handleSpeedReport records that a handler on the node has returned. If the message has a speed sample, it also
// compares the node with its peers, and updates the node's cool-down. In a sample, m.Width handlers took m.Mean on
// average, and m.Least at best, for a record of m.Count bytes. Without one, m.Width is 0.
func (b *linkBalancer) handleSpeedReport(m wire.Share, now time.Time) {
	b.recallThrottleUntil = time.Time{}
	if m.Width > 0 {
		if startedAt := now.Add(-m.Mean); startedAt.Sub(b.edgeState.lastWorkAt) > burstIdleGap {
			b.edgeState.burstStartedAt = startedAt
		}
		b.edgeState.lastWorkAt = now
		peers := make([]*health.SpeedTracker, 0, maxComparedPeers)
		for _, other := range b.sender.edge.senders {
			if other != b.sender && !other.health.isUnhealthy() && len(peers) < maxComparedPeers {
				peers = append(peers, &other.balancer.speed)
			}
		}
		oldEvidence := b.speed.Evidence() // why the node counts as slow; "" if it does not
		b.speed.AddSample(health.SpeedSample{Mean: m.Mean, Least: m.Least, Bytes: m.Count, Width: m.Width}, peers)
		if evidence := b.speed.Evidence(); evidence != oldEvidence {
			b.sender.health.reportSlowness(evidence)
		}
		b.coolDownUntil = now.Add(b.speed.CoolDown(now.Sub(b.edgeState.burstStartedAt)))
	}
	if !b.isThrottled(now) {
		b.sender.edge.resume()
	}
}

// stealFrom asks owner for work of the given kind on behalf of this node. It reports whether it sent the request.
func (b *linkBalancer) stealFrom(owner *linkBalancer, kind uint64, now time.Time) bool {
	edgeState := b.edgeState
	if owner.offerKinds&kind == 0 || len(edgeState.tasks) == maxStolenTasks || b.speed.IsLagging() || now.Sub(b.penaltyBaseTime) < helperFailurePenalty {
		return false
	}
	if edgeState.tasks == nil {
		edgeState.tasks = make(map[uint64]stolenTask)
	}
	edgeState.lastTaskID++
	edgeState.tasks[edgeState.lastTaskID] = stolenTask{owner: owner, helper: b, startedAt: now}
	b.helpingCount++
	// Ask the owner for a task, and tell it the helper's time per record.
	owner.queueMessage(wire.Share{Kind: wire.ShareBorrow, ID: edgeState.lastTaskID, Count: kind, Mean: b.speed.LatestMean()})
	return true
}

// relayTaskMessage forwards a message about a stolen task from the owner to the helper, or the reverse. The message has
// the task's input (wire.ShareLoan) or its result (wire.ShareResult), or cancels it (wire.ShareOver). Unless the message
// has delivered the input, the task ends.
//
// In a result, m.Width is the number of calls that the helper made to a program or an endpoint. If the result is
// dropped, the cancellation carries that number, so that the statistics count those calls as repeated work.
func (b *linkBalancer) relayTaskMessage(m wire.Share, now time.Time) {
	task, known := b.edgeState.tasks[m.ID]
	budget, size := b.sender.outlet.cfg.Budget, int64(len(m.Data))
	switch {
	case !known:
		if m.Kind == wire.ShareResult && m.Width > 0 {
			b.queueMessage(wire.Share{Kind: wire.ShareOver, ID: m.ID, Width: m.Width})
		}
		return
	case m.Kind == wire.ShareLoan && budget.ReserveForStolenTask(size):
		task.reservedBytes += size
		b.edgeState.tasks[m.ID] = task
		task.helper.queueMessage(m)
		return
	case m.Kind == wire.ShareResult && int64(len(task.owner.pendingFrames)) <= budget.MaxStolenBytes():
		task.owner.queueMessage(m)
	case m.Kind != wire.ShareOver: // no memory to relay it, so the owner does the work itself
		task.owner.queueMessage(wire.Share{Kind: wire.ShareOver, ID: m.ID, Width: m.Width})
		task.helper.penaltyBaseTime = now
	case b == task.owner: // the owner has no work to offload, or no longer needs the result
		task.helper.queueMessage(m)
		b.offerKinds &= wire.OfferQueued // forget all its offers except that of queued records
	default: // the helper has rejected or failed the task
		task.owner.queueMessage(m)
		b.penaltyBaseTime = now.Add(probeBackoffFactor * now.Sub(task.startedAt))
	}
	budget.ReleaseStolenTask(task.reservedBytes)
	delete(b.edgeState.tasks, m.ID)
	task.helper.helpingCount--
	wait.Notify(task.helper.sender.wakeWriter) // the helper's link may have finished draining
	task.helper.helpLaggingOwner(task.owner, now)
	task.helper.requestIdleReport(now)
}

// cancelTasks ends all stolen tasks in which the node of a closed link was the owner or the helper.
func (b *linkBalancer) cancelTasks() {
	b.offerKinds = 0
	for id, task := range b.edgeState.tasks {
		if b == task.owner || b == task.helper {
			b.relayTaskMessage(wire.Share{Kind: wire.ShareOver, ID: id, Count: wire.TaskEndPeerLost}, time.Now())
		}
	}
}
