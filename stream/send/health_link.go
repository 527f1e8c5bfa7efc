package send

import (
	"fmt"
	"time"

	"weir/internal/base/wait"
	"weir/internal/failure/health"
	"weir/stream/internal/link"
	"weir/stream/internal/meter"
	"weir/stream/wire"
)

// probeBackoffFactor lengthens the delay between the probes of an ejected node that fails slowly. The delay is at least
// this many times as long as the last probe took, so that a record is tied up in a probe only about a tenth of the time.
const probeBackoffFactor = 10

// linkHealth applies the health status of a downstream node to the link that leads to it. The status comes from
// edgeHealth, which compares all nodes of the edge. linkHealth works like a circuit breaker. A healthy node receives
// records normally. A suspect or ejected node receives only probes, which are single records with a growing delay
// between them. A node is hung if a write of its sink does not return, and the link to it is then closed.
//
// linkHealth reads the Sender's window, but never adds or removes a record. Protected by Outlet.mu.
type linkHealth struct {
	// nodeHealth is what is known about the node, and outlives the link. Its fields include:
	//
	//   - Standing: the health status.
	//   - Passed, Failed: the numbers of successful and failed calls.
	//   - Stored: the number of writes that a sink has completed.
	//   - Hung: the age of a sink's current write. writeHung is set if that write counts as hung.
	//   - finding: the health problem that is shown to the user, if any.
	*nodeHealth
	sender *Sender // immutable, so HandleFrame may read it before it has the lock
	edge   *edgeHealth

	sentStatus   health.Standing // the status that the receiver was last sent
	handledBelow uint64          // no record below this link sequence number awaits a handler
	probeState
}

// probeState is the part of linkHealth that decides when an unhealthy node gets records. On an edge without a key,
// applyStatus clears it whenever the node is healthy.
type probeState struct {
	gotStats bool // the node's stats come from this link, and no longer from an earlier link to the same node
	blocked  bool // the link accepts no records

	// Probing applies only to edges without a key.
	probeAt     time.Time // when the current probe delay ends; zero if none is running
	probeDue    bool      // the link's next record is a probe
	probeSeq    uint64    // link sequence number of the last probe
	probeSentAt time.Time // zero unless a probe is in flight

	failuresWhenIdle uint64    // on a keyed edge: the node's failure count when it last had no records
	lastWindowBase   uint64    // the oldest sequence number in the send window when requestClose last checked
	lastWindowBaseAt time.Time // when requestClose first saw that number
}

// isUnhealthy reports whether the node is suspect or ejected, and therefore receives only probes.
func (h *linkHealth) isUnhealthy() bool { return h.Standing >= health.Suspect }

// reportSlowness reports to the user that the node is much slower than its peers. evidence describes by how much, and is
// empty if the node is no longer slow.
func (h *linkHealth) reportSlowness(evidence string) {
	n := h.nodeHealth
	switch {
	case n.finding.Out: // the node is ejected, which takes precedence
	case evidence == "":
		h.edge.markRecovered(n, time.Now())
	case n.finding.Cause == health.CauseSlow && !n.finding.Over: // already reported, and not yet resolved
		n.finding.Evidence = evidence
	default:
		n.finding = health.Finding{Node: n.Name, Cause: health.CauseSlow, Evidence: evidence, Since: time.Now(), Times: n.finding.Times}
		h.edge.reportFinding(n)
	}
}

func (*linkHealth) Handles(t wire.Type) bool { return t == wire.TypeVitals }

// HandleFrame applies the health stats that the link's receiver has sent. It acquires Outlet.mu.
func (h *linkHealth) HandleFrame(_ wire.Type, body []byte) error {
	stats, err := wire.ParseVitals(body)
	if err != nil {
		return fmt.Errorf("vitals: %w", err)
	}
	h.sender.outlet.mu.Lock()
	defer h.sender.outlet.mu.Unlock()
	n := h.nodeHealth
	now := time.Now()
	progressed := stats.Passed > n.Passed
	if n.finding.Cause == health.CauseHung {
		progressed = stats.Stored > n.Stored && !n.writeHung
	}
	// If the age of the current write has dropped, the hung write has ended.
	n.writeHung = n.writeHung && stats.Hung >= n.Hung && stats.Hung > 0
	n.Update(stats, now)
	h.gotStats = true
	if n.Standing == health.Ejected && progressed && !stats.Troubled() { // Troubled: a failure streak or a hung write
		h.edge.markRecovered(n, now)
	}
	h.edge.evaluateNodes(now)
	h.sender.edge.resume() // Let the edge send again, in case a link has been unblocked.
	return nil
}

// updateHandledThrough sets h.Through, the time before which the node has handled everything that it was sent. That is when
// the oldest unhandled record was sent, or now if there is none.
func (h *linkHealth) updateHandledThrough(now time.Time) {
	h.Through = now
	for h.handledBelow = max(h.handledBelow, h.sender.link.Base()); h.handledBelow < h.sender.link.SentBelow(); h.handledBelow++ {
		if h.sender.link.Stage(h.handledBelow) == link.Unhandled {
			h.Through = h.sender.link.At(h.handledBelow).buffer.SentAt
			return
		}
	}
}

// applyStatus decides from the node's health status whether the link accepts records. If the status has changed, it
// wakes the goroutine that writes to the link, to inform the receiver.
func (h *linkHealth) applyStatus(now time.Time) {
	if h.sentStatus != h.Standing {
		wait.Notify(h.sender.wakeWriter)
	}
	switch {
	case h.sender.edge.keyed != nil:
		h.probeDue = false
		h.blocked = h.writeHung
		h.applyKeyedStatus(now)
	case h.isUnhealthy():
		h.probeDue = h.probeDelayElapsed(now)
		h.blocked = !h.probeDue
	default:
		h.probeState = probeState{}
		if now.Sub(h.recoveredAt) > healthHistoryTTL {
			h.probeDelay = 0
		}
	}
}

// probeDelayElapsed reports whether the next probe may be sent. If not, it schedules another evaluation of the edge's
// nodes. The delay starts only when the node's handlers have dequeued all its records, so that the probe is handled
// alone.
func (h *linkHealth) probeDelayElapsed(now time.Time) bool {
	probing := !h.probeSentAt.IsZero()
	if h.sender.link.Untaken() > 0 || h.Hung > 0 || probing && h.sender.link.Stage(h.probeSeq) == link.Unhandled {
		h.edge.scheduleEvaluation(now.Add(meter.HealthCheckInterval), now)
		return false
	}
	if h.probeAt.IsZero() {
		h.probeDelay = health.NextProbeDelay(h.probeDelay, h.edge.edgeTraits())
		h.probeAt = now.Add(h.probeDelay)
		if took := now.Sub(h.probeSentAt); probing && h.Standing == health.Ejected {
			// The end of the probe may have been noticed up to meter.HealthCheckInterval late, so do not count that time.
			h.probeAt = now.Add(max(h.probeDelay, probeBackoffFactor*(took-meter.HealthCheckInterval)))
		}
		h.probeSentAt = time.Time{}
	}
	if now.Before(h.probeAt) {
		h.edge.scheduleEvaluation(h.probeAt, now)
		return false
	}
	return true
}

// startProbe records that the link's next record is a probe, and blocks the link for further records.
func (h *linkHealth) startProbe() {
	now := time.Now()
	h.Probes++
	h.probeSeq = h.sender.link.Next()
	h.probeSentAt = now
	h.probeAt = time.Time{}
	h.probeDue = false
	h.blocked = true
	h.edge.scheduleEvaluation(now.Add(meter.HealthCheckInterval), now)
}

// requestClose has the link closed, so that its unacked records go to other nodes.
//
// If records get only one attempt (Once), closing is a last resort, because it is then unknown which of them have run. The
// node is first given time to return them with nacks. The link is closed only if the oldest record has stayed in the send
// window for health.HungWriteTimeout, if that record has failed before, or if a write of the node hangs.
func (h *linkHealth) requestClose(now time.Time) {
	if h.sender.link.Unacked() == 0 {
		return
	}
	if h.lastWindowBase != h.sender.link.Base() || h.lastWindowBaseAt.IsZero() {
		h.lastWindowBase = h.sender.link.Base()
		h.lastWindowBaseAt = now
	}
	mayNack := h.edge.edgeTraits().Once && h.Hung == 0 && h.sender.link.At(h.sender.link.Base()).failure == nil
	if giveUpAt := h.lastWindowBaseAt.Add(health.HungWriteTimeout); mayNack && now.Before(giveUpAt) {
		h.edge.scheduleEvaluation(giveUpAt, now)
		return
	}
	wait.Notify(h.sender.ejected) // wakes the goroutine that closes the link
}

// applyKeyedStatus is the part of applyStatus for keyed edges. A keyed record must go to the owner of its slot, so the
// sender can neither avoid a node nor probe it with single records. It asks the cluster to move the slots of an ejected
// node instead. To test whether the node has recovered, the cluster later gives it its slots back.
func (h *linkHealth) applyKeyedStatus(now time.Time) {
	ejected := h.Standing == health.Ejected
	if h.Standing == health.Suspect && h.sender.link.Unacked() > 0 {
		h.edge.scheduleEvaluation(now.Add(meter.HealthCheckInterval), now)
	}
	// The rest concerns only a node that is ejected or could be: it has failed for enough keys (FailsKeys), or a write hangs.
	if !ejected && !h.FailsKeys() && h.Hung < health.HungWriteTimeout {
		return
	}
	ownsSlots := h.edge.ownsSlots(h.sender.peer)
	// Close the link of a node that has lost its slots, or the new owners would wait for its acks. The status Unrated means
	// that the node has no peer to be compared with, or that its work cannot move.
	if !ownsSlots && h.Standing != health.Unrated {
		h.requestClose(now)
	}
	if h.sender.link.Unacked() == 0 {
		h.failuresWhenIdle = h.Failed
	}
	// finding.Move asks the cluster to reassign the node's slots. Ask again if the node has failed since it got them
	// back.
	move := ejected && ownsSlots && (h.finding.Move || h.writeHung && h.gotStats || h.Failed > h.failuresWhenIdle)
	newMove := move && !h.finding.Move
	h.finding.Move = move
	if newMove {
		h.finding.Times++ // counts as a further ejection
		h.edge.reportFinding(h.nodeHealth)
	}
}

// AppendFrames appends a frame that tells the receiver its node's health status, unless it already has that status.
func (h *linkHealth) AppendFrames(frames []byte) []byte {
	if h.sentStatus == h.Standing {
		return frames
	}
	h.sentStatus = h.Standing
	return wire.AppendStanding(frames, h.sentStatus)
}
