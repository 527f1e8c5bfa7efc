package stream

import (
	"time"

	"weir/internal/base/health"
	"weir/internal/base/wait"
	"weir/stream/wire"
)

// probeShare bounds the time that records spend in failing probes, to about a tenth.
const probeShare = 10

// linkHealth is how a link follows the standing of its node. The outlet's mu guards it.
type linkHealth struct {
	*nodeHealth
	told    health.Standing // The receiver knows this one.
	handled uint64          // No link seq below it waits for a handler.
	heard   bool            // The link has carried vitals, so those of an earlier link are replaced.
	barred  bool            // The link takes no record.

	// A sick node of an edge without a key gets one record after each pause.
	probeAt   time.Time // It is zero while no pause runs.
	probeDue  bool
	probeSeq  uint64
	probeSent time.Time // It is zero while no probe is under way.

	failedIdle uint64 // The node had failed so often when it last had no records of a keyed edge.
	base       uint64 // The window has had this base since baseAt, as far as evict has seen.
	baseAt     time.Time
}

// sick reports whether the peer gets only probes.
func (s *Sender) sick() bool { return s.health.Standing >= health.Doubted }

// noteSlow reports that the peer is far slower than the others, or without evidence that it no longer is.
func (s *Sender) noteSlow(evidence string) {
	n := s.health.nodeHealth
	switch {
	case n.finding.Out:
	case evidence == "":
		s.e.health.bringBack(n, time.Now())
	case n.finding.Cause == health.Slow && !n.finding.Over:
		n.finding.Evidence = evidence
	default:
		n.finding = health.Finding{Node: n.Name, Cause: health.Slow, Evidence: evidence, Since: time.Now(), Times: n.finding.Times}
		s.e.health.report(n)
	}
}

// heardVitals applies a VITALS.
func (s *Sender) heardVitals(v health.Vitals) {
	s.o.mu.Lock()
	defer s.o.mu.Unlock()
	n := s.health.nodeHealth
	now := time.Now()
	works := v.Passed > n.Passed
	if n.finding.Cause == health.Hung {
		works = v.Stored > n.Stored && !n.overdue
	}
	n.overdue = n.overdue && v.Hung >= n.Hung && v.Hung > 0
	n.Hear(v, now)
	s.health.heard = true
	if n.Standing == health.Out && works && !v.Troubled() {
		s.e.health.bringBack(n, now)
	}
	s.e.health.review(now)
	s.e.resume()
}

// noteThrough notes when the oldest record was sent that no handler has finished.
func (s *Sender) noteThrough(now time.Time) {
	h := &s.health
	h.Through = now
	for h.handled = max(h.handled, s.win.base); h.handled < s.sent(); h.handled++ {
		if s.unhandled(h.handled) {
			h.Through = s.win.at(h.handled).c.at
			return
		}
	}
}

func (s *Sender) unhandled(seq uint64) bool {
	return seq >= s.win.base && s.win.at(seq).t != nil && !s.win.at(seq).handled
}

// followStanding decides whether the link takes records, and tells the receiver where it stands.
func (s *Sender) followStanding(now time.Time) {
	h := &s.health
	if h.told != h.Standing {
		wait.Raise(s.wake)
	}
	switch {
	case s.e.keyed != nil:
		h.probeDue = false
		h.barred = h.overdue
		s.followOwners(now)
	case s.sick():
		h.probeDue = s.rested(now)
		h.barred = !h.probeDue
	default:
		*h = linkHealth{nodeHealth: h.nodeHealth, told: h.told, handled: h.handled}
		if now.Sub(h.returned) > forgetAfter {
			h.pause = 0
		}
	}
}

// rested reports whether the pause before the next probe is over. Otherwise it sets the alarm. The pause begins when the node has
// nothing left to take, so that the probe is handled alone.
func (s *Sender) rested(now time.Time) bool {
	h := &s.health
	probing := !h.probeSent.IsZero()
	if s.untaken() > 0 || h.Hung > 0 || probing && s.unhandled(h.probeSeq) {
		s.o.alarm.set(now.Add(reviewEvery), now)
		return false
	}
	if h.probeAt.IsZero() {
		h.pause = health.NextPause(h.pause, s.e.health.kind())
		h.probeAt = now.Add(h.pause)
		if took := now.Sub(h.probeSent); probing && h.Standing == health.Out {
			h.probeAt = now.Add(max(h.pause, probeShare*(took-reviewEvery)))
		}
		h.probeSent = time.Time{}
	}
	if now.Before(h.probeAt) {
		s.o.alarm.set(h.probeAt, now)
		return false
	}
	return true
}

// sendsProbe notes that the link's next record is a probe.
func (s *Sender) sendsProbe() {
	h := &s.health
	now := time.Now()
	h.Probes++
	h.probeSeq = s.win.next
	h.probeSent = now
	h.probeAt = time.Time{}
	h.probeDue = false
	h.barred = true
	s.o.alarm.set(now.Add(reviewEvery), now)
}

// evict ends a link to take its records back. If these have one attempt, they must not run again. So it waits while the node still
// gives them up.
func (s *Sender) evict(now time.Time) {
	h := &s.health
	if s.win.records == 0 {
		return
	}
	if h.base != s.win.base || h.baseAt.IsZero() {
		h.base = s.win.base
		h.baseAt = now
	}
	givesUp := s.e.health.kind().Once && h.Hung == 0 && s.win.at(s.win.base).failure == nil
	if stuck := h.baseAt.Add(health.HungAfter); givesUp && now.Before(stuck) {
		s.o.alarm.set(stuck, now)
		return
	}
	wait.Raise(s.evicted)
}

// followOwners is followStanding on a keyed edge, where only the cluster can move work. A node's probe is the return of its slots.
func (s *Sender) followOwners(now time.Time) {
	h := &s.health
	out := h.Standing == health.Out
	if h.Standing == health.Doubted && s.win.records > 0 {
		s.o.alarm.set(now.Add(reviewEvery), now)
	}
	if !out && !h.FailsKeys() && h.Hung < health.HungAfter {
		return
	}
	owns := s.e.health.ownsSlots(s.peer)
	if !owns && h.Standing != health.Alone { // The new owners would wait for its acks.
		s.evict(now)
	}
	if s.win.records == 0 {
		h.failedIdle = h.Failed
	}
	move := out && owns && (h.finding.Move || h.overdue && h.heard || h.Failed > h.failedIdle)
	again := move && !h.finding.Move
	h.finding.Move = move
	if again {
		h.finding.Times++
		s.e.health.report(h.nodeHealth)
	}
}

// appendStanding appends a STANDING if the receiver does not know the present one.
func (h *linkHealth) appendStanding(frames []byte) []byte {
	if h.told == h.Standing {
		return frames
	}
	h.told = h.Standing
	return wire.AppendStanding(frames, h.told)
}
