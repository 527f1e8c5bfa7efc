package health

import (
	"fmt"
	"math"
	"slices"
	"time"
)

// Standing is the health status that a sender assigns to a node of the downstream role, by comparing the node with its
// peers, the other nodes of that role. Its values are sent over links, so they must not change.
type Standing uint8

// The health statuses, in order of severity. A probe is an occasional record that tests whether a node works.
const (
	Unrated          Standing = iota // the node has no peer, or its records cannot be sent to another node
	Healthy                          // there is no evidence against it
	FailingLikePeers                 // it fails, but no peer does better
	Suspect                          // it fails while a peer does not; it gets only probes until it is cleared or ejected
	Ejected                          // it is at fault; it gets only probes, and its failures do not count against a record's attempts
)

const (
	// MinFailureStreak is how many consecutive failures, called a streak, a node must have before it can become suspect.
	MinFailureStreak = 2
	// suspectProbability and ejectProbability are how improbable a streak must be, at a peer's failure rate, for the
	// node to become suspect and to be ejected.
	suspectProbability = 1e-4
	ejectProbability   = 1e-8
	// keyedSuspectProbability replaces suspectProbability on a keyed edge, once a node has failed on records of
	// MinFailedKeys different keys. There, a streak counts each key only once, so a node that owns few keys might never
	// reach the stricter threshold.
	keyedSuspectProbability = 1e-2
	// minSucceededElsewhere is how many of a node's failed records must succeed elsewhere to prove that the node is at
	// fault.
	minSucceededElsewhere = 2
	// minFailedProbes is how many probes must fail instead if records have only one attempt, and so cannot be tried
	// elsewhere.
	minFailedProbes = 4
	// Keyed records cannot be tried elsewhere either. To be ejected, their owner must fail on MinFailedKeys different keys
	// while a peer keeps succeeding. If the peers are idle, it must fail on manyFailedKeys keys, or have no success for
	// keyedStallTimeout.
	MinFailedKeys     = 3
	manyFailedKeys    = 8
	keyedStallTimeout = 5 * time.Second
	// peerLagAllowance is how long to wait after a node starts to fail, to see whether its peers fail in the same way.
	peerLagAllowance = time.Second
	// Two streaks count as simultaneous if the peer's ended at most similarStreakPeriod before the node's began.
	similarStreakPeriod = 5 * time.Second
	// A peer's streak suggests that the records are to blame only if the node's own streak is less than
	// similarStreakFactor times as long. Short streaks are common when some records are bad.
	similarStreakFactor = 4

	// A write counts as hung after HungWriteTimeout if a peer has completed a write meanwhile, and after
	// hungTimeoutIfPeersIdle if the peers had nothing to write. For a probe, the limit is hungProbeTimeout. In every
	// case, the write must also have lasted hungFactor times as long as the peer's slowest.
	HungWriteTimeout       = 10 * time.Second
	hungTimeoutIfPeersIdle = 30 * time.Second
	hungProbeTimeout       = 2 * time.Second
	hungFactor             = 4

	// The delay between two probes doubles from minProbeDelay to maxProbeDelay. If records have one attempt, each
	// failed probe costs a dead letter, and the delay grows to maxSingleAttemptProbeDelay.
	minProbeDelay              = 100 * time.Millisecond
	maxProbeDelay              = 30 * time.Second
	maxSingleAttemptProbeDelay = 10 * time.Minute
)

// Vitals are the health stats that a node reports about its work in a role. They count handler calls instead of
// records, because one bad record can fail its entire batch.
type Vitals struct {
	Passed, Failed uint64  // successful and failed handler calls
	Streak         uint64  // failed calls since the last success; on a keyed edge, each key counts once
	Rate           float64 // fraction of recent calls that failed
	// BlameRate is the fraction of recent calls whose failure was blamed on a record, which means that it used up one of the
	// record's attempts.
	BlameRate float64
	// Later is set if the last failed call asked to be retried later. Such a failure does not use up an attempt.
	Later  bool
	Reason string // why the last call failed, or why a write is being retried

	Stored  uint64        // number of writes that a sink has completed
	Slowest time.Duration // duration of the slowest recent write
	Hung    time.Duration // duration of the current write so far; 0 during its first second
	Refused bool          // the current write was rejected and is being retried; the store rather than the node may be at fault
}

// Troubled reports whether the stats show a failure streak or a hung write, which calls for a comparison with the
// peers.
func (v *Vitals) Troubled() bool { return v.Streak >= MinFailureStreak || v.Hung > 0 }

// consumesAttempts reports whether the node has a failure streak that uses up the attempts of records.
func (v *Vitals) consumesAttempts() bool { return v.Streak >= MinFailureStreak && !v.Later }

// FailsKeys reports whether a node on a keyed edge has failed enough keys that it may be ejected.
func (v *Vitals) FailsKeys() bool {
	return v.Streak >= MinFailedKeys || v.Streak >= MinFailureStreak && v.Passed == 0
}

// NodeState is what a sender tracks about one downstream node. All times are from the sender's clock.
type NodeState struct {
	Vitals
	Name     string
	Standing Standing // the node's health status
	Probes   int      // probes sent to it during its current streak
	// Rescued counts the records that failed on this node during its streak, each in a call of its own, and then succeeded
	// on another node.
	Rescued int
	Longest uint64 // its longest recent streak; a shorter one replaces it after similarStreakPeriod

	FailingSince time.Time // start of the current streak
	StreakAt     time.Time // when it last had a streak of at least MinFailureStreak
	BlamedAt     time.Time // when it last had such a streak that used up attempts
	longestAt    time.Time // when it last had a streak of Longest
	PassedAt     time.Time // time of its last successful call
	StoredAt     time.Time // time of its last completed write
	// Through says how far the node has caught up: it has handled all records that were sent to it before this time.
	Through time.Time
}

// Update records a node's latest health stats.
func (n *NodeState) Update(v Vitals, now time.Time) {
	if v.Passed > n.Passed {
		n.PassedAt = now
		n.Probes = 0
		n.Rescued = 0
	}
	if v.Passed > n.Passed || n.Streak == 0 {
		n.FailingSince = now
	}
	if streak := max(v.Streak, n.Streak); streak >= MinFailureStreak {
		n.StreakAt = now
		if streak >= n.Longest || now.Sub(n.longestAt) > similarStreakPeriod {
			n.Longest = streak
			n.longestAt = now
		}
	}
	if v.consumesAttempts() || n.consumesAttempts() {
		n.BlamedAt = now
	}
	if v.Stored > n.Stored {
		n.StoredAt = now
	}
	n.Vitals = v
}

// EdgeTraits describes the properties of an edge that limit the available evidence.
type EdgeTraits struct {
	Keyed bool // a record goes only to the owner of its key
	Once  bool // each record is tried only once, so one that fails is not retried
}

// Evaluation is the result of Evaluate. Cause and Evidence are set only for Ejected.
type Evaluation struct {
	Standing Standing // the node's health status
	Cause    Cause
	Evidence string
}

// Evaluate determines the health status of n by comparing it with the nodes of its role. peers may include n itself.
//
// Failures alone prove nothing, because the records may be bad. A node becomes Suspect if its failure streak would be
// very improbable at the failure rate of some peer. It is Ejected if there is also direct evidence, such as its records
// succeeding elsewhere, or a write that hangs while the peer's do not. One working peer is enough for either.
func Evaluate(n *NodeState, peers []*NodeState, edge EdgeTraits, now time.Time) Evaluation {
	result := Evaluation{Standing: Healthy}
	if !n.Troubled() {
		return result
	}
	if n.consumesAttempts() {
		result.Standing = FailingLikePeers
	}
	otherEjected := slices.ContainsFunc(peers, func(peer *NodeState) bool { return peer != n && peer.Standing == Ejected })
	for _, peer := range peers {
		if peer == n || peer.Standing == Ejected {
			continue
		}
		if consumesAttemptsUnlikePeer(n, peer, edge) {
			result.Standing = Suspect
		}
		if peer.Streak >= MinFailureStreak {
			continue
		}
		if evidence := hangEvidence(n, peer, otherEjected, now); evidence != "" {
			return Evaluation{Ejected, CauseHung, evidence + n.reasonSuffix()}
		}
		probability := math.Pow(peer.Rate, float64(n.Streak)) // the chance of this streak at the peer's failure rate
		if n.Streak < MinFailureStreak || peer.Hung > 0 || probability >= n.suspectThreshold(edge) ||
			edge.Keyed && peerFailedSimilarly(n, peer, peer.StreakAt) {
			continue
		}
		result.Standing = Suspect
		if evidence := failureEvidence(n, peer, edge, now); evidence != "" && (probability < ejectProbability || n.isStuck(edge, now)) {
			return Evaluation{Ejected, CauseFailing, evidence + n.reasonSuffix()}
		}
	}
	return result
}

// suspectThreshold returns the probability below which the node's streak makes it suspect.
func (n *NodeState) suspectThreshold(edge EdgeTraits) float64 {
	if edge.Keyed && n.Streak >= MinFailedKeys {
		return keyedSuspectProbability
	}
	return suspectProbability
}

// isStuck reports whether a node on a keyed edge has had no success for keyedStallTimeout. The records for its keys are
// then waiting to see whether it is ejected. The node makes no more calls meanwhile, so no further evidence will arrive.
func (n *NodeState) isStuck(edge EdgeTraits, now time.Time) bool {
	return edge.Keyed && !n.Later && now.Sub(n.FailingSince) >= keyedStallTimeout
}

func (n *NodeState) reasonSuffix() string {
	if n.Reason == "" {
		return ""
	}
	return ": " + n.Reason
}

// hangEvidence describes the evidence that a node's write is hung, or returns "". If another node is already ejected,
// an idle peer proves nothing: the same records may hang wherever they are written.
func hangEvidence(n, peer *NodeState, otherEjected bool, now time.Time) string {
	if n.Hung <= hungFactor*max(peer.Slowest, peer.Hung) {
		return ""
	}
	lasted := n.Hung.Truncate(time.Second)
	switch {
	case n.Hung >= HungWriteTimeout && peer.StoredAt.After(now.Add(peerLagAllowance-n.Hung)):
		return fmt.Sprintf("a write has lasted %v, while %s kept writing", lasted, peer.Name)
	case peer.Hung > 0:
	case n.Hung >= hungTimeoutIfPeersIdle && !n.Refused && !otherEjected, n.Hung >= hungProbeTimeout && n.Standing == Ejected:
		return fmt.Sprintf("a write has lasted %v, while %s had none waiting", lasted, peer.Name)
	}
	return ""
}

// consumesAttemptsUnlikePeer reports whether a node's failures use up the attempts of records while the peer's do not.
// Such a peer may be failing too, but asking for later retries because a service is down. That is no evidence against
// the node, but it does not show that the records are bad either.
func consumesAttemptsUnlikePeer(n, peer *NodeState, edge EdgeTraits) bool {
	// On a keyed edge, the sender holds back a suspect node's records that are on their last attempt. If the suspicion
	// lapsed even briefly, they would all be sent and might become dead letters. A much shorter streak of the peer
	// therefore does not clear the node.
	peerFailsToo := peer.consumesAttempts() && (!edge.Keyed || n.Streak < similarStreakFactor*peer.Streak)
	if !n.consumesAttempts() || peerFailsToo || edge.Keyed && peerFailedSimilarly(n, peer, peer.BlamedAt) {
		return false
	}
	return math.Pow(peer.BlameRate, float64(n.Streak)) < n.suspectThreshold(edge)
}

// peerFailedSimilarly reports whether the peer had a streak of comparable length at about the same time as n, as happens
// in a run of bad records. until is when the peer's streak was last seen. That streak no longer counts once the peer has
// had a success more than similarStreakPeriod after it.
func peerFailedSimilarly(n, peer *NodeState, until time.Time) bool {
	recent := until.After(n.FailingSince.Add(-similarStreakPeriod)) && !peer.PassedAt.After(until.Add(similarStreakPeriod))
	return recent && n.Streak < similarStreakFactor*peer.Longest
}

// failureEvidence describes the evidence that the node itself is the cause of its streak, or returns "".
func failureEvidence(n, peer *NodeState, edge EdgeTraits, now time.Time) string {
	if n.Rescued >= minSucceededElsewhere {
		return fmt.Sprintf("it failed %d times in a row, on records that then succeeded on other nodes", n.Streak)
	}
	// Too few records have succeeded elsewhere, so the only evidence left is that the peer does not fail. That means
	// something only if the peer has reached the part of the input at which n began to fail.
	peerCaughtUpAt := n.FailingSince.Add(peerLagAllowance)
	if now.Before(peerCaughtUpAt) || peer.Through.Before(peerCaughtUpAt) || peer.Streak > 0 || peerFailedSimilarly(n, peer, peer.StreakAt) {
		return ""
	}
	peerWorks := peer.PassedAt.After(peerCaughtUpAt)
	persistent := n.Passed == 0 || n.Streak >= manyFailedKeys || n.isStuck(edge, now)
	if edge.Keyed && n.FailsKeys() && (peerWorks || persistent) || edge.Once && peerWorks && n.Probes >= minFailedProbes {
		return fmt.Sprintf("it failed %d times in a row, while %s did not", n.Streak, peer.Name)
	}
	return ""
}

// NextProbeDelay returns the delay before a node's next probe. last is the previous delay, or 0.
func NextProbeDelay(last time.Duration, edge EdgeTraits) time.Duration {
	if edge.Once {
		return min(max(2*last, minProbeDelay), maxSingleAttemptProbeDelay)
	}
	return min(max(2*last, minProbeDelay), maxProbeDelay)
}
