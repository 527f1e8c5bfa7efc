package health

import (
	"fmt"
	"math"
	"slices"
	"time"
)

// Standing is a sender's verdict on a node of the role downstream. Links carry its values.
type Standing uint8

// The standings.
const (
	Unrated          Standing = iota // The node has no peer to be compared with, or its work cannot move.
	Healthy                          // Nothing speaks against it.
	FailingLikePeers                 // It fails, and no peer does better.
	Suspect                          // It fails, and a peer does not. It gets only probes, until there is evidence.
	Ejected                          // It is at fault. It gets only probes, and its failures use no attempts.
)

const (
	// MinFailureStreak is how many failures in a row raise a doubt.
	MinFailureStreak = 2
	// doubtChance and outChance are how unlikely a streak must be, at a peer's rate of failures, for a doubt and for a verdict.
	doubtChance = 1e-4
	outChance   = 1e-8
	// keysChance takes the place of doubtChance for an owner that fails MinFailedKeys keys. It may have no more, so its streak cannot grow.
	keysChance = 1e-2
	// rescuedMin is how many of a node's failed records must succeed elsewhere.
	rescuedMin = 2
	// probesMin is how many probes must fail where a record has one attempt, so that none can succeed elsewhere.
	probesMin = 4
	// A key's records cannot be tried elsewhere either. Their owner must fail MinFailedKeys keys while a peer works on. Beside idle peers
	// it must fail keysMany, or pass nothing for keysWait.
	MinFailedKeys = 3
	keysMany      = 8
	keysWait      = 5 * time.Second
	// lag is the time that peers get to fail alike, and alikeWithin is how much earlier their streak may have ended.
	lag         = time.Second
	alikeWithin = 5 * time.Second
	// A peer's streak excuses one that is less than alikeFactor times as long. Short ones are common where some records fail.
	alikeFactor = 4

	// A write hangs after HungWriteTimeout if a peer has written meanwhile, and after hungAfterIdle if the peers had nothing to write.
	// A probe gets hungProbe. In each case the write must also have lasted hungFactor times as long as the peer's slowest.
	HungWriteTimeout = 10 * time.Second
	hungAfterIdle    = 30 * time.Second
	hungProbe        = 2 * time.Second
	hungFactor       = 4

	// The pause between two probes doubles from pauseMin to pauseMax. It grows to pauseMaxOnce if each failed probe costs a dead letter.
	pauseMin     = 100 * time.Millisecond
	pauseMax     = 30 * time.Second
	pauseMaxOnce = 10 * time.Minute
)

// Vitals is what a node says about its work in a role. It counts calls of the handler and not records, since one bad record can fail
// its whole batch.
type Vitals struct {
	Passed, Failed uint64
	Streak         uint64  // So many calls have failed since the last one passed. On a keyed edge a key counts once.
	Rate           float64 // This part of the recent calls has failed.
	BlameRate      float64 // This part of them has used an attempt.
	Later          bool    // The last failure asked for a retry, which uses no attempt.
	Reason         string  // This is why the last call failed, or why a write is retried.

	Stored  uint64        // A sink has completed so many writes.
	Slowest time.Duration // The slowest recent one took so long.
	Hung    time.Duration // The present write has lasted so long. It is 0 for the first second.
	Refused bool          // That write is retried, for a reason that may be the store's.
}

// Troubled reports whether the vitals call for a comparison with the peers.
func (v *Vitals) Troubled() bool { return v.Streak >= MinFailureStreak || v.Hung > 0 }

// blames reports whether the node has a streak that uses up the attempts of records.
func (v *Vitals) blames() bool { return v.Streak >= MinFailureStreak && !v.Later }

// FailsKeys reports whether the owner of keys fails so much that it may be taken out.
func (v *Vitals) FailsKeys() bool {
	return v.Streak >= MinFailedKeys || v.Streak >= MinFailureStreak && v.Passed == 0
}

// NodeState is what a sender knows about a node. All times are by the sender's clock.
type NodeState struct {
	Vitals
	Name     string
	Standing Standing
	Probes   int    // So many probes it has had during its streak.
	Rescued  int    // So many records that it failed alone during its streak have succeeded elsewhere.
	Longest  uint64 // This is its longest recent streak. A shorter one replaces it after alikeWithin.

	FailingSince time.Time // Its streak began then.
	StreakAt     time.Time // It was last known to have a streak of MinFailureStreak.
	BlamedAt     time.Time // It was last known to have such a streak, and to use attempts.
	longestAt    time.Time // It was last known to have a streak of Longest.
	PassedAt     time.Time
	StoredAt     time.Time
	Through      time.Time // It has handled all records that were sent before.
}

// Update takes a node's newest vitals.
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
		if streak >= n.Longest || now.Sub(n.longestAt) > alikeWithin {
			n.Longest = streak
			n.longestAt = now
		}
	}
	if v.blames() || n.blames() {
		n.BlamedAt = now
	}
	if v.Stored > n.Stored {
		n.StoredAt = now
	}
	n.Vitals = v
}

// EdgeTraits says which evidence an edge can give.
type EdgeTraits struct {
	Keyed bool // Only the owner of its key gets a record.
	Once  bool // A record has one attempt.
}

// Evaluation is the result of Judge. Only Out has a cause and evidence.
type Evaluation struct {
	Standing Standing
	Cause    Cause
	Evidence string
}

// Evaluate compares a node with the nodes of its role, which may include it. One peer that works is enough to convict it.
func Evaluate(n *NodeState, role []*NodeState, edge EdgeTraits, now time.Time) Evaluation {
	verdict := Evaluation{Standing: Healthy}
	if !n.Troubled() {
		return verdict
	}
	if n.blames() {
		verdict.Standing = FailingLikePeers
	}
	second := slices.ContainsFunc(role, func(peer *NodeState) bool { return peer != n && peer.Standing == Ejected })
	for _, peer := range role {
		if peer == n || peer.Standing == Ejected {
			continue
		}
		if blamesAlone(n, peer, edge) {
			verdict.Standing = Suspect
		}
		if peer.Streak >= MinFailureStreak {
			continue
		}
		if evidence := hangs(n, peer, second, now); evidence != "" {
			return Evaluation{Ejected, CauseHung, evidence + n.because()}
		}
		chance := math.Pow(peer.Rate, float64(n.Streak))
		if n.Streak < MinFailureStreak || peer.Hung > 0 || chance >= n.doubtBelow(edge) || edge.Keyed && failedAlike(n, peer, peer.StreakAt) {
			continue
		}
		verdict.Standing = Suspect
		if evidence := fails(n, peer, edge, now); evidence != "" && (chance < outChance || n.stuck(edge, now)) {
			return Evaluation{Ejected, CauseFailing, evidence + n.because()}
		}
	}
	return verdict
}

// doubtBelow returns how unlikely the node's streak must be for a doubt.
func (n *NodeState) doubtBelow(edge EdgeTraits) float64 {
	if edge.Keyed && n.Streak >= MinFailedKeys {
		return keysChance
	}
	return doubtChance
}

// stuck reports whether the owner of keys has passed nothing for long. Its records wait for the verdict, so no more evidence will come.
func (n *NodeState) stuck(edge EdgeTraits, now time.Time) bool {
	return edge.Keyed && !n.Later && now.Sub(n.FailingSince) >= keysWait
}

func (n *NodeState) because() string {
	if n.Reason == "" {
		return ""
	}
	return ": " + n.Reason
}

// hangs returns the evidence that a node's write hangs, or "". If it would be the second node to go, an idle peer proves nothing:
// the same records may hang wherever they are written.
func hangs(n, peer *NodeState, second bool, now time.Time) string {
	if n.Hung <= hungFactor*max(peer.Slowest, peer.Hung) {
		return ""
	}
	lasted := n.Hung.Truncate(time.Second)
	switch {
	case n.Hung >= HungWriteTimeout && peer.StoredAt.After(now.Add(lag-n.Hung)):
		return fmt.Sprintf("a write has lasted %v, while %s kept writing", lasted, peer.Name)
	case peer.Hung > 0:
	case n.Hung >= hungAfterIdle && !n.Refused && !second, n.Hung >= hungProbe && n.Standing == Ejected:
		return fmt.Sprintf("a write has lasted %v, while %s had none waiting", lasted, peer.Name)
	}
	return ""
}

// blamesAlone reports whether a node uses up attempts, and a peer does not. A peer that waits for a service proves nothing against the
// node, but neither does it show that the records are bad.
func blamesAlone(n, peer *NodeState, edge EdgeTraits) bool {
	// On a keyed edge, a moment without the doubt would release all last attempts that wait for the verdict.
	excused := peer.blames() && (!edge.Keyed || n.Streak < alikeFactor*peer.Streak)
	if !n.blames() || excused || edge.Keyed && failedAlike(n, peer, peer.BlamedAt) {
		return false
	}
	return math.Pow(peer.BlameRate, float64(n.Streak)) < n.doubtBelow(edge)
}

// failedAlike reports whether a peer's streak lasted until about the same time, as in a run of bad records, and it has not worked long since.
func failedAlike(n, peer *NodeState, until time.Time) bool {
	recent := until.After(n.FailingSince.Add(-alikeWithin)) && !peer.PassedAt.After(until.Add(alikeWithin))
	return recent && n.Streak < alikeFactor*peer.Longest
}

// fails returns the evidence that a node is to blame for its streak, or "".
func fails(n, peer *NodeState, edge EdgeTraits, now time.Time) string {
	if n.Rescued >= rescuedMin {
		return fmt.Sprintf("it failed %d times in a row, on records that then succeeded on other nodes", n.Streak)
	}
	// Without a second opinion on the same record, the peer must have come through the same part of the input.
	later := n.FailingSince.Add(lag)
	if now.Before(later) || peer.Through.Before(later) || peer.Streak > 0 || failedAlike(n, peer, peer.StreakAt) {
		return ""
	}
	worksOn := peer.PassedAt.After(later)
	lasts := n.Passed == 0 || n.Streak >= keysMany || n.stuck(edge, now)
	if edge.Keyed && n.FailsKeys() && (worksOn || lasts) || edge.Once && worksOn && n.Probes >= probesMin {
		return fmt.Sprintf("it failed %d times in a row, while %s did not", n.Streak, peer.Name)
	}
	return ""
}

// NextProbeDelay returns the pause before a node's next probe. last is the pause before, or 0.
func NextProbeDelay(last time.Duration, edge EdgeTraits) time.Duration {
	if edge.Once {
		return min(max(2*last, pauseMin), pauseMaxOnce)
	}
	return min(max(2*last, pauseMin), pauseMax)
}
