package send

import (
	"fmt"
	"time"

	"weir/internal/failure/health"
	"weir/stream/datapath"
	"weir/stream/internal/link"
	"weir/stream/internal/retry"
	"weir/stream/wire"
)

// This file decides what a sender does when a receiver nacks a record. Depending on the nack's code, it sends the
// record to another node, immediately or after a delay, drops the record, or stops the run.

const (
	// minRetryScanInterval limits how often an outlet scans its pending retries. Because of jitter, each of them is due
	// at a different time.
	minRetryScanInterval = 5 * time.Millisecond
)

// handleNack processes a NACK frame. It calls OutletConfig.Fail if the run must stop.
func (s *Sender) handleNack(n wire.Nack) error {
	s.outlet.mu.Lock()
	keyed := s.edge.keyed != nil
	s.outlet.mu.Unlock()
	if keyed && n.Code != wire.CodeStop && n.Code != wire.CodeFenced {
		return fmt.Errorf("a record of a keyed edge came back with code %d: %w", n.Code, wire.ErrBad) // the receiver retries keyed records itself
	}
	if s.requeueNacked(n) && s.outlet.cfg.Fail != nil {
		s.outlet.cfg.Fail(s.edge.spec.To, n.Reason, int(n.Exit))
	}
	return nil
}

// requeueNacked removes a nacked record from the send window, and queues it for another link. It reports whether the
// run must stop, which it does only once per outlet.
func (s *Sender) requeueNacked(n wire.Nack) (stop bool) {
	o := s.outlet
	o.mu.Lock()
	defer o.mu.Unlock()
	// Ignore a nack for a record that has not been sent. If the outlet is closed, the record is freed when its link closes.
	if n.Seq >= s.link.SentBelow() || o.closed {
		return false
	}
	// A "local stop" is a nack for a fatal error that may affect only the peer's node. On a keyed edge it need not stop
	// the run while the record's slot may still move to another node.
	if s.edge.keyed != nil && isLocalStop(n) && s.health.awaitOwnerChange(n.Seq) {
		return false
	}
	entry, stage := s.removeEntry(n.Seq)
	if stage == link.Absent {
		return false
	}
	s.traceEvent(datapath.EventWithdrawn, n.Seq, n.Seq+1)
	o.cfg.Hooks.Sometimes("a record is nacked") // reports branch coverage to the simulator
	s.edge.nacks++
	if stage == link.Unhandled {
		s.edge.quarantine.recordHandled(s, entry.crashes) // the record has not crashed this node
	}
	// Discard the record if its tap partition now belongs to another node (CodeFenced), or if a lossy edge drops it.
	if n.Code == wire.CodeFenced || s.edge.lossy != nil && s.edge.lossy.shouldDropNacked(n.Code) {
		s.releaseRecords(entry.buffer, 1, int(entry.bytes))
		if s.edge.lossy != nil {
			s.edge.lossy.untrackAndCountDropped(1)
		} else {
			// Tell the source that read the record to stop, if it is on this node.
			entry.tracker.Slab.Owner.Fence()
		}
		s.edge.resume() // send queued records, and wake blocked emitters
		return false
	}
	requeued := o.copyFromWindow(entry, stage, n.Seq)
	s.releaseCopied(entry) // frees the record's space in the window's buffer
	requeued.avoidNode = s.peer
	// A record that is only postponed, as by an open breaker, may have had no call. It could still crash the next node.
	if n.Code == wire.CodeRetry {
		requeued.crashes = entry.crashes
	}
	if n.Code == wire.CodeRetry && n.OutputsSent == 0 {
		requeued.isPostponed, requeued.neverSent = true, !entry.redelivered
	}
	requeued.rec.Lineage.OutputsRedelivered = max(requeued.rec.Lineage.OutputsRedelivered, n.OutputsSent)
	isLoading := n.Code == wire.CodeRetry && n.Exit == retry.ExitLoading
	if !isLoading {
		requeued.failure = s.health.recordFailure(n, requeued.failure)
	}
	switch {
	case isLoading: // The record has already waited at the receiver, and nothing has failed.
		requeued.wasReturned = true
		s.balancer.batch.start++
	case isLocalStop(n) && s.edge.keyed == nil && s.edge.health.retryOnOtherNode(&requeued, retry.NackDelay(n)):
	case n.Code == wire.CodeStop:
		stop = !o.failed
		o.failed = true
	case s.health.Standing == health.Ejected: // the peer is unhealthy, so the failure uses no attempt
		s.edge.health.handleEjectedFailure(&requeued)
	case retry.IsHeld(n):
		s.edge.plain.scheduleRetry(&requeued, retry.NackDelay(n))
	case n.Code == wire.CodeRetry:
		o.cfg.Hooks.Sometimes("a record is to be tried later")
		s.edge.plain.scheduleRetry(&requeued, max(retry.NackDelay(n), s.edge.backoff.NextDelay(time.Now())))
	default:
		requeued.failure.usedAttempt = true
		requeued.rec.Attempt++
		s.edge.health.applyBackoff(&requeued, retry.NackDelay(n))
	}
	// Unless a retry is scheduled for later, queue the record immediately. edge.plain routes the records that have no key.
	if requeued.notBefore.IsZero() {
		s.edge.plain.queueNacked(requeued)
	}
	s.edge.resume()
	return stop
}
