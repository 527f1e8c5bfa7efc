package receive

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"weir/internal/base/wait"
	"weir/internal/failure/health"
	"weir/stream"
	"weir/stream/internal/meter"
	"weir/stream/sinkhandler"
	"weir/stream/wire"
	"weir/topology"
)

// An inlet counts the successes and failures of its handler, and reports these health stats to its senders in VITALS
// frames. The senders compare them across nodes (package send), and reply with the node's health status in STANDING
// frames. Senders cannot collect the stats themselves: dead letters and tombstones are acked like any other record, and
// a keyed record, one that arrives over a keyed edge, is retried on the same node without a nack.
//
// The statuses are, in order of severity: Unrated (there is no peer to compare with), Healthy, FailingLikePeers (the
// node fails, but no peer does better), Suspect and Ejected. Reports are sent by a link's ack writer, the goroutine
// that writes all frames from the receiver to the sender.

const (
	// failureRateWindow is the number of calls over which the failure rate is averaged.
	failureRateWindow = 64
	// ejectedRetryDelay is how long an ejected node waits before it retries a keyed record.
	ejectedRetryDelay = time.Second
	// A keyed record becomes a dead letter if its last attempt fails, so that attempt is delayed while the node itself may
	// be at fault. It waits until minLastAttemptGrace after the first of a run of failures, so that other keys are tried
	// first. If those fail too, it waits for the senders to decide on the node's health, until maxLastAttemptGrace.
	minLastAttemptGrace = 300 * time.Millisecond
	maxLastAttemptGrace = 30 * time.Second
)

// healthTracker maintains the health stats of an inlet's handler. A streak is a run of consecutive failed calls.
// healthTracker is safe for concurrent use.
type healthTracker struct {
	sink        *sinkhandler.Handler // nil unless the role is a sink
	worstStatus atomic.Uint32        // the result of status
	// finishedLines counts the lines of the records that the handler has handled without an error.
	finishedLines atomic.Uint64

	mu sync.Mutex
	// stats has the counters. Passed and Failed count successful and failed calls, and Streak is the length of the current
	// streak. Later is set if the last failure asked for a later retry, which does not count against the record's attempts.
	stats                health.Vitals
	streakStartedAt      time.Time
	lastSuccessStartedAt time.Time // start of the most recently started call that succeeded
	isFailing            bool      // a call has failed since the last streak ended, even if it has not counted yet

	// On a keyed edge, the retries of a few bad records must not look like a broken node. A slot therefore extends the
	// streak only once (slotCounted), and only if one of its records had its first attempt during the streak
	// (sawFirstAttempt). Once the streak reaches health.MinFailureStreak, a slot can count again after one of its records
	// has used its last attempt.
	sawFirstAttempt, slotCounted [topology.Slots]bool
	// Counting by slot works only on a node that owns many keys. That is assumed if records of health.MinFailedKeys
	// different slots have succeeded recently. succeededSlots collects such slots, and the assumption holds until the
	// number of successful calls reaches manyKeysUntil.
	succeededSlots []int
	manyKeysUntil  uint64
}

// FinishedLines returns how many lines the role has finished. The lines of a block count when all of them are finished.
func (in *Inlet) FinishedLines() uint64 { return in.health.finishedLines.Load() }

func (h *healthTracker) countFinishedLines(b *handlerBatch) {
	var lines uint64
	for i := range b.Records {
		if b.Err(i) == nil {
			lines += b.Records[i].LineCount()
		}
	}
	h.finishedLines.Add(lines)
}

// recordCall counts one call of the handler. A call is a success if it handled at least one record, or identified one
// as bad.
func (h *healthTracker) recordCall(b *handlerBatch) {
	h.countFinishedLines(b)
	if b.rejectionReason() != nil || b.call.IsSkipped || b.HasUnstarted() { // the handler did not get the batch, or could not finish it
		return
	}
	var failure error
	for i := range b.Records {
		failure = b.HandlerFailure(i)
		if failure == nil {
			break
		}
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	weight := 1 / float64(min(h.stats.Passed+h.stats.Failed+1, failureRateWindow))
	if failure != nil {
		_, h.stats.Later = stream.RetryAfter(failure)
	}
	// Rate is the recent fraction of failed calls, and BlameRate that of calls which used up an attempt.
	h.stats.Rate = updateMovingRate(h.stats.Rate, weight, failure != nil)
	h.stats.BlameRate = updateMovingRate(h.stats.BlameRate, weight, failure != nil && !h.stats.Later)
	// Senders excuse a node's failures if its peers fail as often. An ejected node is known to be broken, so its failures
	// must not excuse a peer, and it reports rates of zero.
	if h.status() == health.Ejected {
		h.stats.Rate = 0
		h.stats.BlameRate = 0
	}
	if failure == nil {
		h.stats.Passed++
		h.recordSucceededSlots(b)
		if b.StartedAt.After(h.lastSuccessStartedAt) {
			h.lastSuccessStartedAt = b.StartedAt
		}
		if !b.HasKeyed || !b.StartedAt.Before(h.streakStartedAt) { // an earlier call may have started before the node broke
			h.stats.Streak = 0
			h.stats.Reason = ""
			h.isFailing = false
		}
		return
	}
	if h.stats.Streak == 0 {
		h.streakStartedAt = time.Now()
	}
	if !h.isFailing {
		h.isFailing = true
		clear(h.sawFirstAttempt[:])
		clear(h.slotCounted[:])
	}
	h.stats.Failed++
	h.stats.Reason = meter.ShortErrorText(failure)
	// IsLocal means that the error is known to lie with this node.
	if !b.HasKeyed || h.countNewSlot(b) || h.stats.Passed == 0 || health.IsLocal(failure) {
		h.stats.Streak++
	}
	// Wake the ack writer of each record's link, so that the failure is reported promptly.
	for i, t := range b.Trackers {
		if !b.Emitter(i).IsFinished() {
			r, _ := inboundLink(t)
			wait.Notify(r.wakeWriter)
		}
	}
}

// updateMovingRate adds one observation to an exponential moving average of a rate.
func updateMovingRate(rate, weight float64, hit bool) float64 {
	switch {
	case hit:
		return rate + weight*(1-rate)
	case rate < 1e-6: // avoid subnormal numbers, which are slow
		return 0
	}
	return rate - weight*rate
}

// recordSucceededSlots adds the slots of a successful batch to succeededSlots.
func (h *healthTracker) recordSucceededSlots(b *handlerBatch) {
	for i := 0; b.HasKeyed && i < len(b.Records) && len(h.succeededSlots) < health.MinFailedKeys; i++ {
		if slot := int(b.Emitter(i).Slot); !slices.Contains(h.succeededSlots, slot) {
			h.succeededSlots = append(h.succeededSlots, slot)
		}
	}
	if len(h.succeededSlots) == health.MinFailedKeys {
		h.succeededSlots = h.succeededSlots[:0]
		h.manyKeysUntil = h.stats.Passed + failureRateWindow/2
	}
}

// countNewSlot reports whether a failed keyed batch extends the streak. It does if it has a slot that has not counted
// yet, which is then marked as counted.
func (h *healthTracker) countNewSlot(b *handlerBatch) (found bool) {
	// Slots are tracked under both ways of counting, because a late success can switch between them during a streak.
	for i := range b.Records {
		e := b.Emitter(i)
		h.sawFirstAttempt[e.Slot] = h.sawFirstAttempt[e.Slot] || b.Records[i].Attempt == 1
	}
	gather := b.inlet.cfg.Assembly // the configuration of a merge or an ordered role, or nil
	ordered := gather != nil && gather.Order
	// Counting by slot does not work for an ordered role, which has a single slot, or on a node that owns too few slots. In
	// those cases each record counts, the first time that it fails in a batch of its own. That is its second attempt, if
	// it gets more than one.
	if ordered || h.stats.Passed >= h.manyKeysUntil && !h.stats.Later {
		found = h.stats.Later || b.Records[0].Attempt == min(2, b.inlet.cfg.Attempts)
		if found {
			h.slotCounted[b.Emitter(0).Slot] = true
		}
		return found
	}
	for i := range b.Records {
		e := b.Emitter(i)
		if !found && h.sawFirstAttempt[e.Slot] && !h.slotCounted[e.Slot] {
			h.slotCounted[e.Slot] = true
			found = true
		}
		// After a last attempt, the slot's next record is new evidence, so the slot may count again.
		if h.stats.Streak >= health.MinFailureStreak && b.Records[i].Attempt == b.inlet.cfg.Attempts && !h.stats.Later {
			h.sawFirstAttempt[e.Slot] = false
			h.slotCounted[e.Slot] = false
		}
	}
	return found
}

// snapshot returns the current stats, and the time at which the current streak started.
func (h *healthTracker) snapshot() (health.Vitals, time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.stats, h.streakStartedAt
}

// succeededAfter reports whether a call that started after t has succeeded.
func (h *healthTracker) succeededAfter(t time.Time) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.lastSuccessStartedAt.After(t)
}

func (h *healthTracker) hasManyKeys() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.stats.Passed < h.manyKeysUntil
}

// report returns the health stats of the role on this node, and whether its sink is in a write.
func (h *healthTracker) report() (stats health.Vitals, writing bool) {
	stats, _ = h.snapshot()
	if h.sink != nil {
		writing = h.sink.WriteTimer().FillStats(&stats)
	}
	return stats, writing
}

// status returns the worst health status that any sender has assigned to this node.
func (h *healthTracker) status() health.Standing { return health.Standing(h.worstStatus.Load()) }

// isUnhealthy reports whether some sender finds this node suspect, or has ejected it.
func (h *healthTracker) isUnhealthy() bool { return h.status() >= health.Suspect }

// updateStatus recomputes the worst status over all links. The caller must hold Inlet.mu.
func (h *healthTracker) updateStatus(links map[linkKey]*Receiver) {
	worst := uint32(health.Unrated)
	for _, r := range links {
		worst = max(worst, r.health.status.Load())
	}
	h.worstStatus.Store(worst)
}

// shouldDelayLastAttempt reports whether the last attempt of a keyed record must wait, because this node may be at
// fault.
func (h *healthTracker) shouldDelayLastAttempt() bool {
	stats, streakStartedAt := h.snapshot()
	age := time.Since(streakStartedAt)
	switch h.status() {
	case health.Healthy, health.Suspect:
		// FailsKeys means that enough keys have failed for the node to be ejected.
		return stats.Streak > 0 && age < minLastAttemptGrace || stats.FailsKeys() && age < maxLastAttemptGrace
	// A node that has never succeeded needs more than two failures to become suspect, and the senders' decision on its
	// later failures may still be in transit. Wait briefly for it.
	case health.FailingLikePeers:
		return stats.Passed == 0 && age < failureHoldTimeout
	}
	return false
}

// healthReporter sends the stats in VITALS frames, and receives the sender's assessment in STANDING frames.
type healthReporter struct {
	receiver *Receiver
	status   atomic.Uint32 // the sender's assessment of this node, such as healthy or ejected; a health.Standing

	sent   health.Vitals // the last report; only the ack writer uses it
	sentAt time.Time
}

func (*healthReporter) Handles(t wire.Type) bool { return t == wire.TypeStanding }

// HandleFrame applies the status from a STANDING frame.
func (h *healthReporter) HandleFrame(_ wire.Type, body []byte) error {
	s, err := wire.ParseStanding(body)
	if err != nil {
		return fmt.Errorf("standing: %w", err)
	}
	in := h.receiver.inlet
	h.status.Store(uint32(s))
	wait.Notify(h.receiver.wakeWriter)
	in.mu.Lock()
	in.health.updateStatus(in.links)
	if s == health.Ejected {
		clear(in.failedAttempts)
	}
	in.mu.WakeDispatcher() // The breaker of an unhealthy node no longer blocks the queue.
	in.mu.Unlock()
	h.abandonWriteIfEjected()
	return nil
}

// abandonWriteIfEjected cancels the sink's current Write if the sender has ejected this node. Such a sender closes its
// link and gives the records to other nodes.
func (h *healthReporter) abandonWriteIfEjected() {
	if sink, ok := h.receiver.inlet.cfg.Handler.(*sinkhandler.Handler); ok && h.status.Load() == uint32(health.Ejected) {
		sink.WriteTimer().Abandon()
	}
}

// AppendFrames appends a VITALS frame if a report is due.
func (h *healthReporter) AppendFrames(frames []byte) []byte {
	stats, _ := h.receiver.inlet.health.report()
	if !h.hasStatsUpdate(stats) {
		return frames
	}
	sent := &h.sent
	now := time.Now()
	urgent := stats.Failed != sent.Failed || stats.Streak != sent.Streak || sent.Passed == 0 || h.status.Load() >= uint32(health.Suspect)
	if !urgent && now.Sub(h.sentAt) < meter.HealthReportInterval {
		return frames
	}
	h.sent, h.sentAt = stats, now
	return wire.AppendVitals(frames, stats)
}

// hasStatsUpdate reports whether stats differ from the last report, and are worth sending. A node without peers
// (Unrated) reports only a failure streak or a hung write (Troubled). It reports those because it may have peers
// by now: the STANDING frame that says so can be stuck behind unread records.
func (h *healthReporter) hasStatsUpdate(stats health.Vitals) bool {
	return (h.status.Load() != uint32(health.Unrated) || stats.Troubled() || h.sent.Troubled()) && stats != h.sent
}

// MayHaveFrames reports whether the ack writer must keep its ticker running for health reports. A sender that
// considers the node unhealthy must learn of its recovery, even if the successful records arrive on another link.
func (h *healthReporter) MayHaveFrames() bool {
	stats, writing := h.receiver.inlet.health.report()
	return writing || h.hasStatsUpdate(stats) || h.status.Load() >= uint32(health.FailingLikePeers)
}
