package stream

import (
	"slices"
	"time"

	"weir/internal/health"
	"weir/stream/wire"
)

// A sender remembers where a record has failed. That decides which node tries it next, and is evidence if it succeeds there.

const (
	// localPause is the pause after an error that stops the run unless another node can do the work.
	localPause = 500 * time.Millisecond
	// localTries is how often a record may meet such an error while the links to other nodes are opened, or the owner of its key is judged.
	localTries = 10
	// doubtedTries takes its place while that owner is doubted. They last about 30 s.
	doubtedTries = 60
	// freshTries is how many attempts a record gains while no node that has tried it has ever handled a record.
	freshTries = 3
)

// failure is an element of the list of a record's failures, the newest first.
type failure struct {
	before  *failure
	node    *nodeHealth
	passed  uint64 // The node had passed so many calls by then.
	alone   bool   // No other record can have caused it.
	counted bool   // It has used an attempt.
	stops   int    // So often the node has asked to stop the run for this record.
	last    bool   // The attempt after it is the record's last.

	skipped time.Duration // The record has yet to wait this part of its backoffs.
}

// isLocalStop reports whether a nack stops the run unless another node can do the work.
func isLocalStop(n wire.Nack) bool { return n.Code == wire.CodeStop && n.After > 0 }

// failed adds a nack to the failures of its record. It replaces the node's earlier failure that used no attempt, so the list stays short.
func (h *linkHealth) failed(n wire.Nack, before *failure) *failure {
	probe := !h.probeSent.IsZero() && n.Seq == h.probeSeq
	f := &failure{before: before, node: h.nodeHealth, passed: h.Passed, alone: probe || h.Passed == 0}
	if before != nil {
		f.skipped = before.skipped
	}
	if isLocalStop(n) {
		f.stops = 1
	}
	for at := &f.before; *at != nil; at = &(*at).before {
		if old := *at; old.node == f.node && !old.counted {
			f.stops += old.stops
			*at = old.before
			break
		}
	}
	return f
}

// on reports whether the record has failed on the peer of a link, and whether that asked to stop the run.
func (f *failure) on(s *Sender) (failed, stopped bool) {
	for ; f != nil; f = f.before {
		if f.node == s.health.nodeHealth {
			failed = true
			stopped = stopped || f.stops > 0
		}
	}
	return failed, stopped
}

// rescued counts a record that the peer has handled against the nodes that failed it, and have handled none since.
func (h *linkHealth) rescued(f *failure, now time.Time) {
	if f.last && (h.Rate > 0 || h.Passed == 0) {
		return // It may have become a dead letter. An older node reports no vitals that would tell.
	}
	for ; f != nil; f = f.before {
		if f.alone && f.node != h.nodeHealth && f.node.Passed == f.passed {
			f.alone = false
			f.node.Rescued++
			h.edge.reviewAt(now, now)
		}
	}
}

// backOff has a failed record wait, unless its node seems broken and a better one is there. A skipped pause is added to the next, and the
// last is never skipped, so the attempts still outlast an outage that all nodes share.
func (h *edgeHealth) backOff(u *unassigned, pause time.Duration) {
	f := u.failure
	f.skipped = min(f.skipped+pause, retryAfterMax)
	broken := f.node.Streak >= health.MinFailureStreak || f.node.Streak > 0 && f.node.Passed == 0
	better := func(s *Sender) bool { return f.rank(s) <= rankFresh }
	if f.skipped == 0 || broken && u.rec.Attempt < h.e.quarantine.attempts && slices.ContainsFunc(h.e.senders, better) {
		return
	}
	h.e.plain.retryAfter(u, f.skipped)
	f.skipped = 0
}

// excuse handles a record that has failed on a node which is out. If there is no other node, it lets another record be the next probe.
func (h *edgeHealth) excuse(u *unassigned) {
	if !h.anyWell() {
		h.e.plain.retryAfter(u, health.NextProbeDelay(u.failure.node.pause, h.kind())+2*reviewEvery)
	}
}

// triesElsewhere reports whether a record goes on although a node has asked to stop the run.
func (h *edgeHealth) triesElsewhere(u *unassigned, pause time.Duration) bool {
	if u.failure.node.Standing == health.Ejected {
		h.excuse(u)
		return true
	}
	if slices.ContainsFunc(h.e.senders, func(s *Sender) bool { return u.failure.rank(s) < rankStopped }) {
		return true
	}
	if !h.awaitsLinks() || u.failure.stops >= localTries {
		return false
	}
	h.e.plain.retryAfter(u, pause)
	return true
}

// ownerMayMove is triesElsewhere for a keyed edge. The record stays with the receiver, which retries it.
func (h *linkHealth) ownerMayMove(seq uint64) bool {
	if seq < h.link.win.base || h.link.win.at(seq).t == nil {
		return false
	}
	en := h.link.win.at(seq)
	en.failure = h.failed(wire.Nack{Code: wire.CodeStop, After: 1}, en.failure)
	switch h.Standing {
	case health.Unrated:
		return false
	case health.FailingLikePeers:
		return h.edge.awaitsLinks() && en.failure.stops < localTries
	case health.Healthy:
		return en.failure.stops < localTries
	case health.Suspect:
		return en.failure.stops < doubtedTries
	}
	return true
}

// rank is how likely a node is to handle a record that has failed, the best first.
type rank int

const (
	rankWorks   rank = iota // It has not tried the record, and its last call passed.
	rankFresh               // It has had no record yet.
	rankTried               // It has failed the record, and passed another since.
	rankFails               // It has not tried the record, and its last call failed.
	rankFailed              // It has failed the record, and its last call.
	rankStopped             // It has asked to stop the run for the record.
	rankNone                // It is sick, or its link drains.
)

func (f *failure) rank(s *Sender) rank {
	failed, stopped := f.on(s)
	h := &s.health
	switch {
	case s.health.sick() || s.draining:
		return rankNone
	case stopped:
		return rankStopped
	case failed && h.Streak > 0:
		return rankFailed
	case h.Streak > 0:
		return rankFails
	case failed:
		return rankTried
	case h.Passed == 0:
		return rankFresh
	}
	return rankWorks
}

// ranking keeps a record from all links but those of the best rank. The zero value excludes none.
type ranking struct {
	of   *failure
	best rank
}

func (r ranking) excludes(s *Sender) bool { return r.of != nil && r.of.rank(s) > r.best }

// prepareRetry gives a record back the attempts that it has used on nodes which are out. If the next failure could be its end, it
// returns the ranking that saves it for the best nodes.
func (h *edgeHealth) prepareRetry(u *unassigned) ranking {
	attempts := h.e.quarantine.attempts
	if u.rec.Attempt > attempts {
		return ranking{} // It is condemned.
	}
	tries := uint64(0)
	onlyFresh := true
	for f := u.failure; f != nil; f = f.before {
		tries++
		onlyFresh = onlyFresh && f.node.Passed == 0 && f.node.Streak > 0
		if f.node.Standing == health.Ejected {
			u.refund(f)
		}
	}
	r := ranking{of: u.failure, best: rankNone}
	fresh := 0
	for _, s := range h.e.senders {
		rank := u.failure.rank(s)
		r.best = min(r.best, rank)
		if rank == rankFresh {
			fresh++
		}
	}
	if u.rec.Attempt == attempts && onlyFresh && r.best == rankFresh && fresh > 1 && tries < attempts+freshTries {
		u.refund(u.failure)
	}
	u.failure.last = u.rec.Attempt == attempts
	if !u.failure.last && u.failure.stops == 0 && u.failure.skipped == 0 && !onlyFresh {
		return ranking{}
	}
	return r
}

func (u *unassigned) refund(f *failure) {
	if f.counted && u.rec.Attempt > 1 {
		f.counted = false
		u.rec.Attempt--
	}
}
