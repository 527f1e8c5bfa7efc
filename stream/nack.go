package stream

import (
	"fmt"
	"time"

	"weir/internal/health"
	"weir/stream/wire"
)

// What a sender does with a nacked record: it gives the record to another node, at once or after a pause, or forgets it, or
// the run stops.

const (
	// backoffMin and backoffMax bound the pause of an edge whose records are to be tried again later. The pause doubles
	// while no record is handled.
	backoffMin = 100 * time.Millisecond
	backoffMax = 30 * time.Second
	// retryAfterMax bounds the pause that a handler or a sink may ask for: an HTTP endpoint may say any
	// number of seconds that has 32 bits.
	retryAfterMax = (1<<32 - 1) * time.Second
	// ringEvery is how often at most an outlet goes through the records that wait. With jitter each is due at another time.
	ringEvery = 5 * time.Millisecond
)

// pauseOf is how long a nack asks that its record be kept.
func pauseOf(n wire.Nack) time.Duration {
	return time.Duration(min(n.After, uint64(retryAfterMax/time.Millisecond))) * time.Millisecond
}

// edgePause is how long an edge keeps records after a Retry. Pure: the caller has the clock.
type edgePause struct {
	pause time.Duration // 0: the last record was handled
	until time.Time     // nacks before this do not double the pause
}

// retry notes a Retry, and returns for how long its record is kept.
func (b *edgePause) retry(now time.Time) time.Duration {
	if b.pause == 0 {
		b.pause = backoffMin
		b.until = now.Add(b.pause)
	} else if !now.Before(b.until) {
		b.pause = min(2*b.pause, backoffMax)
		b.until = now.Add(b.pause)
	}
	return b.pause
}

// reset notes that a record was handled.
func (b *edgePause) reset() { b.pause = 0 }

// nacked takes a record back. It calls Fail where the run must stop.
func (s *Sender) nacked(n wire.Nack) error {
	s.o.mu.Lock()
	keyed := s.e.keyed != nil
	s.o.mu.Unlock()
	if keyed && n.Code != wire.CodeStop && n.Code != wire.CodeFenced {
		return fmt.Errorf("a record of a keyed edge came back with code %d: %w", n.Code, wire.ErrBad) // its node tries it again
	}
	if s.giveBack(n) && s.o.cfg.Fail != nil {
		s.o.cfg.Fail(n.Reason, int(n.Exit))
	}
	return nil
}

// giveBack makes a nacked record an unassigned one. It reports whether the run must stop, once.
func (s *Sender) giveBack(n wire.Nack) (stop bool) {
	o := s.o
	o.mu.Lock()
	defer o.mu.Unlock()
	if n.Seq >= s.sent() || o.closed { // the end of its link frees it
		return false
	}
	if s.e.keyed != nil && isLocalStop(n) && s.health.ownerMayMove(n.Seq) {
		return false
	}
	sl, ok := s.remove(n.Seq)
	if !ok {
		return false
	}
	s.watch(EventWithdrawn, n.Seq, n.Seq+1)
	o.cfg.Hooks.Sometimes("a record is nacked")
	s.e.nacks++
	if !sl.handled {
		s.e.quarantine.handled(s, sl.suspicion)
	}
	if n.Code == wire.CodeFenced || s.e.lossy != nil && s.e.lossy.losesNacked(n.Code) {
		s.drop(sl.c, 1, int(sl.bytes))
		if s.e.lossy != nil {
			s.e.lossy.lose(1)
		} else {
			sl.t.slab.owner.fence()
		}
		s.e.resume()
		return false
	}
	u := o.copyOut(sl, n.Seq)
	s.dropCopied(sl)
	u.avoid = s.peer
	u.rec.Lineage.OutputsRedelivered = u.rec.Lineage.OutputsRedelivered || n.OutputsSent
	u.failure = s.health.failed(n, u.failure)
	switch {
	case isLocalStop(n) && s.e.keyed == nil && s.e.health.triesElsewhere(&u, pauseOf(n)):
	case n.Code == wire.CodeStop:
		stop = !o.failed
		o.failed = true
	case s.health.Standing == health.Ejected:
		s.e.health.excuse(&u)
	case n.Code == wire.CodeRetry:
		o.cfg.Hooks.Sometimes("a record is to be tried later")
		s.e.plain.retryAfter(&u, max(pauseOf(n), s.e.backoff.retry(time.Now())))
	default:
		u.failure.counted = true
		u.rec.Attempt++
		s.e.health.backOff(&u, pauseOf(n))
	}
	if u.due.IsZero() {
		s.e.plain.nacked = append(s.e.plain.nacked, u)
	}
	s.e.resume()
	return stop
}
