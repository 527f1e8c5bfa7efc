package stream

import (
	"bufio"
	"fmt"
	"time"

	"weir/internal/base/wait"
	"weir/stream/internal/linkio"
	"weir/stream/wire"
)

// readAckLoop reads and dispatches all frames that the receiver sends back over a link: acks and credit, nacks, flow
// control, health stats and work stealing. It never waits for a write, so acks are processed even while the goroutine that
// writes to the link (the writer) is blocked.
func (s *Sender) readAckLoop(r *bufio.Reader) error {
	var buf []byte
	var ack wire.Ack
	var trackers []*ackTracker // reused for every ACK frame
	for {
		t, body, err := linkio.ReadFrame(r, buf, 0)
		if err != nil {
			return fmt.Errorf("read acks: %w", err)
		}
		buf = body
		s.gotFrame.Store(true)
		switch t {
		case wire.TypeAck:
			if err := ack.Parse(body); err != nil {
				return fmt.Errorf("ack: %w", err)
			}
			if trackers, err = s.handleAck(&ack, trackers[:0]); err != nil {
				return err
			}
		case wire.TypeWindow: // flow control; the frame also reports the receiver's round-trip time to the sinks
			w, err := wire.ParseWindow(body)
			if err != nil {
				return fmt.Errorf("window: %w", err)
			}
			s.writer.UpdateWindow(w)
			s.updateDistance(w) // A longer round trip needs more unacked records in flight, so resize the send window.
		case wire.TypeHighWater: // the high-water mark, which says how far a tap has read; it is encoded like a low-water mark
			m, err := wire.ParseLowWater(body)
			if err != nil {
				return fmt.Errorf("high-water: %w", err)
			}
			s.outlet.highWaters.advance(m)
		case wire.TypeTrial: // the start or end of an isolation run, in which a record that may have crashed a node is handled alone
			if err := s.handleTrialFrame(body); err != nil {
				return err
			}
		case wire.TypeVitals: // the receiver's health stats
			stats, err := wire.ParseVitals(body)
			if err != nil {
				return fmt.Errorf("vitals: %w", err)
			}
			s.health.applyStats(stats)
		case wire.TypePause:
			if err := s.relayPause(body); err != nil {
				return err
			}
		case wire.TypeInputEnd:
			s.handleInputEndRequest()
		case wire.TypeShare: // work stealing
			if err := s.balancer.handleShareFrame(body); err != nil {
				return err
			}
		case wire.TypeNack:
			n, err := wire.ParseNack(body)
			if err != nil {
				return fmt.Errorf("nack: %w", err)
			}
			if err := s.handleNack(n); err != nil {
				return err
			}
		default:
			if !t.Skippable() {
				return fmt.Errorf("frame of type %d on the ack direction: %w", t, wire.ErrBad)
			}
		}
	}
}

// handleAck applies an ACK frame. The frame reports three stages of progress: records that a handler has taken from the
// queue, which frees credit; records that are handled, meaning that the handler has returned; and records that are acked
// end to end, which leave the send window.
//
// Each sent record is an output of some input of this role. That input has an ackTracker, a reference count of its unacked
// outputs. After releasing Outlet.mu, handleAck releases one reference for each acked record, which may in turn ack the
// input. trackers is scratch space, and is returned for reuse.
func (s *Sender) handleAck(ack *wire.Ack, trackers []*ackTracker) ([]*ackTracker, error) {
	o := s.outlet
	o.mu.Lock()
	sent := s.sentBelow()
	if n := len(ack.Acked); ack.Taken > sent || n > 0 && ack.Acked[n-1].Hi > sent || ack.Limit > ack.Taken+maxOutstandingCredit {
		o.mu.Unlock()
		return nil, fmt.Errorf("ack of records that were never sent: %w", wire.ErrBad)
	}
	s.gotAck, s.peerOverBudget = true, ack.Overdrawn           // Overdrawn: the peer or a node downstream is over its memory budget
	if ack.Taken > s.takenBelow || ack.Limit > s.creditLimit { // otherwise the frame is a keepalive, or only has acks
		s.takenBelow, s.creditLimit = max(s.takenBelow, ack.Taken), max(s.creditLimit, ack.Limit)
		s.traceEvent(EventGrant, s.takenBelow, s.creditLimit)
	}
	now := time.Now()
	for _, r := range ack.Handled {
		s.markHandled(r, now)
	}
	for _, r := range ack.Acked {
		s.traceEvent(EventFreed, r.Lo, r.Hi)
		before := len(trackers)
		trackers = s.releaseAcked(r, now, trackers)
		s.scansSinceAck = 0 // The link is making progress, so restart the periodic checks that look for stuck records.
		s.edge.acks += uint64(len(trackers) - before)
	}
	s.edge.plain.run.recordAcks(s.edge.acks, now)
	s.edge.resume() // send queued records, and wake blocked emitters
	// Wake the writer if it may have something to do:
	//
	//   - The receiver has taken records that are suspected of crashing nodes. It handles them only after the writer has
	//     confirmed that the sender knows this.
	//   - The link is draining, and all its remaining records are parked, which may complete the drain. A record is parked if
	//     it is handled, but waits for others at a merge or an ordered role.
	//   - A sink downstream buffers its records, and the writer may have to ask it to flush.
	if s.suspects.needsTakenAck(s.takenBelow) || s.draining && s.window.records == s.window.parked || s.feedsBufferedSink() {
		wait.Notify(s.wakeWriter)
	}
	o.mu.Unlock()

	acks := ackBatch{slabs: &o.cfg.Budget.slabs} // coalesces the acks of consecutive inputs
	for _, t := range trackers {
		acks.release(t)
	}
	acks.flush()
	return trackers, nil
}

// sentBelow returns the first link sequence number that has not been passed to the writer.
func (s *Sender) sentBelow() uint64 {
	if s.pending != nil {
		return s.pending.seqs[0]
	}
	return s.window.next
}

// markHandled marks the records in r as handled, and records their latency from the write to the handler's return. A
// handled record that is bound for a merge or an ordered role (sequenced) counts as parked, because it may be waiting
// there for other records.
func (s *Sender) markHandled(r wire.Range, now time.Time) {
	for seq := max(r.Lo, s.window.base); seq < min(r.Hi, s.window.next); seq++ {
		if entry := s.window.entryAt(seq); entry.tracker != nil && !entry.handled {
			entry.handled = true
			if entry.sequenced {
				s.window.parked++
				s.edge.parked++
				s.outlet.timer.scheduleScan(now) // checks later whether parked records are stuck
				if entry.keyed {
					s.edge.keyed.slots[entry.slot].inflight-- // A slot's count of records in flight excludes parked ones.
				}
			}
			s.edge.quarantine.recordHandled(s, entry.crashes) // the record has not crashed this node
			if entry.failure != nil {
				s.health.recordSuccessElsewhere(entry.failure, now) // the record failed on another node before, so that node may be at fault
			}
			s.edge.backoff.reset()
			s.edge.latency.observe(now.Sub(entry.buffer.sentAt))
		}
	}
}

// releaseAcked removes the acked records in r from the send window, and appends the trackers of their inputs to
// trackers. Records that were sent in one batch share a buffer, which is updated only once for all of them that are
// adjacent.
func (s *Sender) releaseAcked(r wire.Range, now time.Time, trackers []*ackTracker) []*ackTracker {
	var buf *batchBuffer
	var records, bytes, histogramBucket int
	newlyHandled := false // some of the records were not known to be handled
	for seq := max(r.Lo, s.window.base); seq < min(r.Hi, s.window.next); seq++ {
		entry, ok := s.removeEntry(seq)
		if !ok {
			continue
		}
		if entry.buffer != buf {
			s.releaseRecords(buf, records, bytes)
			buf, records, bytes = entry.buffer, 0, 0
			histogramBucket = latencyBucket(now.Sub(buf.sentAt))
		}
		records++
		bytes += int(entry.bytes)
		if !entry.handled {
			s.edge.quarantine.recordHandled(s, entry.crashes)
			if entry.failure != nil {
				s.health.recordSuccessElsewhere(entry.failure, now)
			}
			newlyHandled = true
			s.edge.latency.counts[histogramBucket]++
		}
		if entry.redelivered && s.edge.firstRedeliveryAckedAt.IsZero() {
			s.edge.firstRedeliveryAckedAt = now
		}
		// A bug that the simulator can inject: the ack of a redelivered record counts twice.
		if entry.redelivered && s.outlet.cfg.Hooks.Has(BugCounter) {
			trackers = append(trackers, entry.tracker)
		}
		trackers = append(trackers, entry.tracker)
		// If an assembling role acks this record together with others, record that it has begun to ack them.
		entry.ackGroup.markAcked()
	}
	s.releaseRecords(buf, records, bytes)
	if newlyHandled {
		s.edge.backoff.reset()
	}
	return trackers
}
