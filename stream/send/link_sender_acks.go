package send

import (
	"bufio"
	"fmt"
	"time"

	"weir/internal/base/wait"
	"weir/stream/datapath"
	"weir/stream/internal/acktrack"
	"weir/stream/internal/link"
	"weir/stream/internal/linkio"
	"weir/stream/internal/memory"
	"weir/stream/internal/meter"
	"weir/stream/wire"
)

// readAckLoop reads and dispatches all frames that the receiver sends back over a link. It never waits for a write,
// so acks are processed even while the goroutine that writes to the link (the writer) is blocked.
func (s *Sender) readAckLoop(r *bufio.Reader) error {
	var buf []byte
	var ack wire.Ack
	var trackers []*acktrack.Tracker // reused for every ACK frame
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
		case wire.TypeNack:
			n, err := wire.ParseNack(body)
			if err != nil {
				return fmt.Errorf("nack: %w", err)
			}
			if err := s.handleNack(n); err != nil {
				return err
			}
		default:
			demand := s.outlet.BatchDemand()
			if err := s.attachments.HandleFrame(t, body); err != nil {
				return err
			}
			if in := s.outlet.attachedInlet(); in != nil && s.outlet.BatchDemand() != demand {
				in.AnnounceDownstream()
			}
		}
	}
}

// handleAck applies an ACK frame. The frame reports three stages of progress: records that a handler has taken from the
// queue, which frees credit; records that are handled, meaning that the handler has returned; and records that are acked
// end to end, which leave the send window.
//
// Each sent record is an output of some input of this role. That input has an acktrack.Tracker, a reference count of its unacked
// outputs. After releasing Outlet.mu, handleAck releases one reference for each acked record, which may in turn ack the
// input. trackers is scratch space, and is returned for reuse.
func (s *Sender) handleAck(ack *wire.Ack, trackers []*acktrack.Tracker) ([]*acktrack.Tracker, error) {
	o := s.outlet
	o.mu.Lock()
	advanced, err := s.link.ApplyAck(ack)
	if err != nil {
		o.mu.Unlock()
		return nil, err
	}
	s.gotAck, s.peerOverBudget = true, ack.Overdrawn // Overdrawn: the peer or a node downstream is over its memory budget
	if advanced {                                    // otherwise the frame is a keepalive, or only has acks
		s.traceEvent(datapath.EventGrant, s.link.TakenBelow(), s.link.CreditLimit())
	}
	now := time.Now()
	for _, r := range ack.Handled {
		s.markHandled(r, now)
	}
	for _, r := range ack.Acked {
		s.traceEvent(datapath.EventFreed, r.Lo, r.Hi)
		before := len(trackers)
		trackers = s.releaseAcked(r, now, trackers)
		s.scansSinceAck = 0 // The link is making progress, so restart the periodic checks that look for stuck records.
		s.edge.acks += uint64(len(trackers) - before)
	}
	s.edge.plain.run.recordAcks(s.edge.acks, now)
	s.edge.resume() // send queued records, and wake blocked emitters
	mayBeDrained := s.draining && s.link.Unacked() == s.link.Parked()
	if mayBeDrained || s.attachments.MayHaveFrames() {
		wait.Notify(s.wakeWriter)
	}
	o.mu.Unlock()

	acks := acktrack.Releaser{Slabs: &o.cfg.Budget.Slabs} // coalesces the acks of consecutive inputs
	for _, t := range trackers {
		acks.Release(t)
	}
	acks.Flush()
	return trackers, nil
}

// markHandled marks the records in r as handled, and records their latency from the write to the handler's return. A
// handled record that is bound for a merge or an ordered role (sequenced) counts as parked, because it may be waiting
// there for other records.
func (s *Sender) markHandled(r wire.Range, now time.Time) {
	for seq := max(r.Lo, s.link.Base()); seq < min(r.Hi, s.link.Next()); seq++ {
		if s.link.Stage(seq) == link.Unhandled {
			entry := s.link.At(seq)
			s.link.MarkHandled(seq, entry.sequenced)
			if entry.sequenced {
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
			s.edge.backoff.Reset()
			s.edge.latency.Observe(now.Sub(entry.buffer.SentAt))
		}
	}
}

// releaseAcked removes the acked records in r from the send window, and appends the trackers of their inputs to
// trackers. Records that were sent in one batch share a buffer, which is updated only once for all of them that are
// adjacent.
func (s *Sender) releaseAcked(r wire.Range, now time.Time, trackers []*acktrack.Tracker) []*acktrack.Tracker {
	var buf *memory.Buffer
	var records, bytes, histogramBucket int
	newlyHandled := false // some of the records were not known to be handled
	for seq := max(r.Lo, s.link.Base()); seq < min(r.Hi, s.link.Next()); seq++ {
		entry, stage := s.link.At(seq), s.link.Stage(seq)
		if stage == link.Absent {
			continue
		}
		if entry.buffer != buf {
			s.releaseRecords(buf, records, bytes)
			buf, records, bytes = entry.buffer, 0, 0
			histogramBucket = meter.LatencyBucket(now.Sub(buf.SentAt))
		}
		records++
		bytes += int(entry.bytes)
		if stage == link.Unhandled {
			s.edge.quarantine.recordHandled(s, entry.crashes)
			if entry.failure != nil {
				s.health.recordSuccessElsewhere(entry.failure, now)
			}
			newlyHandled = true
			s.edge.latency.Counts[histogramBucket]++
		}
		if entry.redelivered && s.edge.firstRedeliveryAckedAt.IsZero() {
			s.edge.firstRedeliveryAckedAt = now
		}
		// A bug that the simulator can inject: the ack of a redelivered record counts twice.
		if entry.redelivered && s.outlet.cfg.Hooks.Has(datapath.BugCounter) {
			trackers = append(trackers, entry.tracker)
		}
		trackers = append(trackers, entry.tracker)
		// If an assembling role acks this record together with others, record that it has begun to ack them.
		entry.ackGroup.MarkAcked()
		s.discardEntry(seq, entry, stage)
	}
	s.releaseRecords(buf, records, bytes)
	if newlyHandled {
		s.edge.backoff.Reset()
	}
	return trackers
}
