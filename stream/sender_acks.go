package stream

import (
	"bufio"
	"fmt"
	"time"

	"weir/internal/base/wait"
	"weir/stream/wire"
)

// readAcks reads the reverse direction; it never waits for a write.
func (s *Sender) readAcks(r *bufio.Reader) error {
	var buf []byte
	var ack wire.Ack
	var trees []*tree // used again and again
	for {
		t, body, err := readFrame(r, buf, 0)
		if err != nil {
			return fmt.Errorf("read acks: %w", err)
		}
		buf = body
		s.heard.Store(true)
		switch t {
		case wire.TypeAck:
			if err := ack.Parse(body); err != nil {
				return fmt.Errorf("ack: %w", err)
			}
			if trees, err = s.acked(&ack, trees[:0]); err != nil {
				return err
			}
		case wire.TypeWindow:
			w, err := wire.ParseWindow(body)
			if err != nil {
				return fmt.Errorf("window: %w", err)
			}
			s.out.allow(w)
			s.measure(w)
		case wire.TypeHighWater:
			m, err := wire.ParseLowWater(body)
			if err != nil {
				return fmt.Errorf("high-water: %w", err)
			}
			s.o.highWaters.raise(m)
		case wire.TypeTrial:
			if err := s.tried(body); err != nil {
				return err
			}
		case wire.TypeVitals:
			v, err := wire.ParseVitals(body)
			if err != nil {
				return fmt.Errorf("vitals: %w", err)
			}
			s.health.heardVitals(v)
		case wire.TypeShare:
			if err := s.balancer.receive(body); err != nil {
				return err
			}
		case wire.TypeNack:
			n, err := wire.ParseNack(body)
			if err != nil {
				return fmt.Errorf("nack: %w", err)
			}
			if err := s.nacked(n); err != nil {
				return err
			}
		default:
			if !t.Skippable() {
				return fmt.Errorf("frame of type %d on the ack direction: %w", t, wire.ErrBad)
			}
		}
	}
}

// acked applies an ACK. Then it counts the acked outputs off their inputs, which it gathers in trees and returns for the next
// use.
func (s *Sender) acked(a *wire.Ack, trees []*tree) ([]*tree, error) {
	o := s.o
	o.mu.Lock()
	sent := s.sent()
	if n := len(a.Acked); a.Taken > sent || n > 0 && a.Acked[n-1].Hi > sent || a.Limit > a.Taken+creditAheadMax {
		o.mu.Unlock()
		return nil, fmt.Errorf("ack of records that were never sent: %w", wire.ErrBad)
	}
	s.spoke, s.overdrawn = true, a.Overdrawn
	if a.Taken > s.taken || a.Limit > s.limit { // else it is a word, or an ack
		s.taken, s.limit = max(s.taken, a.Taken), max(s.limit, a.Limit)
		s.watch(EventGrant, s.taken, s.limit)
	}
	now := time.Now()
	for _, r := range a.Handled {
		s.noteHandled(r, now)
	}
	for _, r := range a.Acked {
		s.watch(EventFreed, r.Lo, r.Hi)
		before := len(trees)
		trees = s.free(r, now, trees)
		s.quiet = 0
		s.e.acks += uint64(len(trees) - before)
	}
	s.e.resume()
	if s.suspects.clears(s.taken) || s.draining && s.win.records == s.win.parked || s.buffered() {
		wait.Notify(s.wake)
	}
	o.mu.Unlock()

	done := ackBatch{slabs: &o.cfg.Budget.slabs}
	for _, t := range trees {
		done.done(t)
	}
	done.flush()
	return trees, nil
}

// sent is the first link seq that the writer has not taken.
func (s *Sender) sent() uint64 {
	if s.pending != nil {
		return s.pending.seqs[0]
	}
	return s.win.next
}

// noteHandled notes how long the records of a range took from their write to the return of a handler.
func (s *Sender) noteHandled(r wire.Range, now time.Time) {
	for seq := max(r.Lo, s.win.base); seq < min(r.Hi, s.win.next); seq++ {
		if sl := s.win.at(seq); sl.t != nil && !sl.handled {
			sl.handled = true
			if sl.trailed {
				s.win.parked++
				s.e.parked++
				s.o.alarm.scanLater(now)
				if sl.keyed {
					s.e.keyed.slots[sl.slot].inflight--
				}
			}
			s.e.quarantine.handled(s, sl.suspicion)
			if sl.failure != nil {
				s.health.rescued(sl.failure, now)
			}
			s.e.backoff.reset()
			s.e.latency.count(now.Sub(sl.c.at))
		}
	}
}

// free forgets the acked records of a range, and adds their inputs to trees. It updates a chunk once for all its neighbouring
// records.
func (s *Sender) free(r wire.Range, now time.Time, trees []*tree) []*tree {
	var c *chunk
	var records, bytes, latency int
	fresh := false // some were not known to be handled
	for seq := max(r.Lo, s.win.base); seq < min(r.Hi, s.win.next); seq++ {
		sl, ok := s.remove(seq)
		if !ok {
			continue
		}
		if sl.c != c {
			s.drop(c, records, bytes)
			c, records, bytes = sl.c, 0, 0
			latency = bucket(now.Sub(c.at))
		}
		records++
		bytes += int(sl.bytes)
		if !sl.handled {
			s.e.quarantine.handled(s, sl.suspicion)
			if sl.failure != nil {
				s.health.rescued(sl.failure, now)
			}
			fresh = true
			s.e.latency.counts[latency]++
		}
		if sl.again && s.e.firstRedelivered.IsZero() {
			s.e.firstRedelivered = now
		}
		if sl.again && s.o.cfg.Hooks.Has(BugCounter) {
			trees = append(trees, sl.t)
		}
		trees = append(trees, sl.t)
		sl.ackGroup.ack()
	}
	s.drop(c, records, bytes)
	if fresh {
		s.e.backoff.reset()
	}
	return trees
}
