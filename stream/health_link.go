package stream

import (
	"time"

	"weir/internal/base/wait"
	"weir/internal/health"
	"weir/stream/wire"
)

// probeShare bounds the time that records spend in failing probes, to about a tenth.
const probeShare = 10

// linkHealth decides whether a link takes records, from the standing of its node. It sends probes to a sick node, and ends the link to
// one that hangs. It reads the Sender's window, and never adds or removes a record. The outlet's mu guards it.
type linkHealth struct {
	*nodeHealth
	link *Sender // It never changes, so heardVitals may read it before it has the lock.
	edge *edgeHealth

	told    health.Standing // The receiver knows this standing.
	handled uint64          // No link seq below it waits for a handler.
	treatment
}

// treatment is the part of a linkHealth that is reset while the node of an edge without a key is well.
type treatment struct {
	heard  bool // The link has carried vitals, so those of an earlier link are replaced.
	barred bool // The link takes no record.

	// A sick node of an edge without a key gets one record after each pause.
	probeAt   time.Time // The pause ends then. It is zero while no pause runs.
	probeDue  bool      // The link's next record is a probe.
	probeSeq  uint64    // The last probe has this link seq.
	probeSent time.Time // It is zero while no probe is under way.

	failedIdle uint64    // The node had failed so often when it last had no records of a keyed edge.
	base       uint64    // This was the window's base when evict last looked.
	baseAt     time.Time // evict first saw that base then.
}

// sick reports whether the peer gets only probes.
func (h *linkHealth) sick() bool { return h.Standing >= health.Suspect }

// noteSlow reports that the peer is far slower than the others, or without evidence that it no longer is.
func (h *linkHealth) noteSlow(evidence string) {
	n := h.nodeHealth
	switch {
	case n.finding.Out:
	case evidence == "":
		h.edge.bringBack(n, time.Now())
	case n.finding.Cause == health.CauseSlow && !n.finding.Over:
		n.finding.Evidence = evidence
	default:
		n.finding = health.Finding{Node: n.Name, Cause: health.CauseSlow, Evidence: evidence, Since: time.Now(), Times: n.finding.Times}
		h.edge.report(n)
	}
}

// heardVitals applies a VITALS.
func (h *linkHealth) heardVitals(v health.Vitals) {
	h.link.o.mu.Lock()
	defer h.link.o.mu.Unlock()
	n := h.nodeHealth
	now := time.Now()
	works := v.Passed > n.Passed
	if n.finding.Cause == health.CauseHung {
		works = v.Stored > n.Stored && !n.overdue
	}
	n.overdue = n.overdue && v.Hung >= n.Hung && v.Hung > 0
	n.Update(v, now)
	h.heard = true
	if n.Standing == health.Ejected && works && !v.Troubled() {
		h.edge.bringBack(n, now)
	}
	h.edge.review(now)
	h.link.e.resume()
}

// noteThrough notes when the oldest record was sent that no handler has finished.
func (h *linkHealth) noteThrough(now time.Time) {
	h.Through = now
	for h.handled = max(h.handled, h.link.win.base); h.handled < h.link.sent(); h.handled++ {
		if h.link.unhandled(h.handled) {
			h.Through = h.link.win.at(h.handled).c.at
			return
		}
	}
}

// followStanding decides whether the link takes records, and tells the receiver where it stands.
func (h *linkHealth) followStanding(now time.Time) {
	if h.told != h.Standing {
		wait.Notify(h.link.wake)
	}
	switch {
	case h.link.e.keyed != nil:
		h.probeDue = false
		h.barred = h.overdue
		h.followOwners(now)
	case h.sick():
		h.probeDue = h.rested(now)
		h.barred = !h.probeDue
	default:
		h.treatment = treatment{}
		if now.Sub(h.returned) > forgetAfter {
			h.pause = 0
		}
	}
}

// rested reports whether the pause before the next probe is over. Otherwise it sets the alarm. The pause begins when the node has
// nothing left to take, so that the probe is handled alone.
func (h *linkHealth) rested(now time.Time) bool {
	probing := !h.probeSent.IsZero()
	if h.link.untaken() > 0 || h.Hung > 0 || probing && h.link.unhandled(h.probeSeq) {
		h.edge.reviewAt(now.Add(reviewEvery), now)
		return false
	}
	if h.probeAt.IsZero() {
		h.pause = health.NextProbeDelay(h.pause, h.edge.kind())
		h.probeAt = now.Add(h.pause)
		if took := now.Sub(h.probeSent); probing && h.Standing == health.Ejected {
			h.probeAt = now.Add(max(h.pause, probeShare*(took-reviewEvery)))
		}
		h.probeSent = time.Time{}
	}
	if now.Before(h.probeAt) {
		h.edge.reviewAt(h.probeAt, now)
		return false
	}
	return true
}

// sendsProbe notes that the link's next record is a probe.
func (h *linkHealth) sendsProbe() {
	now := time.Now()
	h.Probes++
	h.probeSeq = h.link.win.next
	h.probeSent = now
	h.probeAt = time.Time{}
	h.probeDue = false
	h.barred = true
	h.edge.reviewAt(now.Add(reviewEvery), now)
}

// evict ends a link to take its records back. If these have one attempt, they must not run again. So it waits while the node still
// gives them up.
func (h *linkHealth) evict(now time.Time) {
	if h.link.win.records == 0 {
		return
	}
	if h.base != h.link.win.base || h.baseAt.IsZero() {
		h.base = h.link.win.base
		h.baseAt = now
	}
	givesUp := h.edge.kind().Once && h.Hung == 0 && h.link.win.at(h.link.win.base).failure == nil
	if stuck := h.baseAt.Add(health.HungWriteTimeout); givesUp && now.Before(stuck) {
		h.edge.reviewAt(stuck, now)
		return
	}
	wait.Notify(h.link.evicted)
}

// followOwners is followStanding on a keyed edge, where only the cluster can move work. A node's probe is the return of its slots.
func (h *linkHealth) followOwners(now time.Time) {
	out := h.Standing == health.Ejected
	if h.Standing == health.Suspect && h.link.win.records > 0 {
		h.edge.reviewAt(now.Add(reviewEvery), now)
	}
	if !out && !h.FailsKeys() && h.Hung < health.HungWriteTimeout {
		return
	}
	owns := h.edge.ownsSlots(h.link.peer)
	if !owns && h.Standing != health.Unrated { // The new owners would wait for its acks.
		h.evict(now)
	}
	if h.link.win.records == 0 {
		h.failedIdle = h.Failed
	}
	move := out && owns && (h.finding.Move || h.overdue && h.heard || h.Failed > h.failedIdle)
	again := move && !h.finding.Move
	h.finding.Move = move
	if again {
		h.finding.Times++
		h.edge.report(h.nodeHealth)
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
