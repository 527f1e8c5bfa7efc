package consensus

import (
	"maps"
	"slices"
	"time"

	"weir/internal/base/wait"
	"weir/internal/health"
)

// A cluster whose log stands still rests: its nodes send each other less, and wake up less often. DESIGN.md has the reasons.

const (
	// restAfter is how long the log must stand still. A tap that reads adds a checkpoint each second.
	restAfter = 2 * time.Second
	// restEvery is the time between two pulses of a watch, and between two checks of the vote, at rest.
	restEvery = time.Second
	// otherLogResting is otherLogEvery at rest, when a log that was replaced has nothing to lose.
	otherLogResting = 5 * time.Second
	// restTimeout is raft's heartbeat timeout on a leader at rest. Raft sends a heartbeat after a tenth or a fifth of it.
	restTimeout = 20 * time.Second
	// commitEvery is raft's CommitTimeout: a leader without new entries calls each voter after once to twice this time. At rest these
	// calls take the place of heartbeats.
	commitEvery = 80 * time.Millisecond
	// restGapMax is the longest time between two answers of a voter that lets its leader rest. After a longer one, the leader does not
	// rest for restShy.
	restGapMax = 2*commitEvery + 50*time.Millisecond
	restShy    = 10 * time.Second
)

// still reports whether the log stands still, and this node, if it votes, hears its leader.
func (c *Consensus) still() bool {
	c.mu.Lock()
	votes, still := c.voter != nil, time.Since(c.advanced) > restAfter
	c.mu.Unlock()
	if !still || !votes {
		return still
	}
	age := c.Age()
	return age >= 0 && age < electionTimeout
}

// resting reports whether the vote may rest too. That leaves less time for a late call, so it needs a machine and a network that are
// not busy.
func (c *Consensus) resting() bool {
	v := c.vote()
	return c.still() && (v == nil || c.slack() == 0 && v.trans.calm() && !v.waitsForDisks())
}

// waitsForDisks reports whether a write is under way, or this voter's disk is slow. The calls that replace heartbeats at rest wait for
// writes, so the leader would lose its lease.
func (v *voter) waitsForDisks() bool {
	if own := v.writes.read(); own.pending > 0 || own.low >= health.SlowWriteThreshold {
		return true
	}
	v.trans.mu.Lock()
	meters := slices.Collect(maps.Values(v.trans.meters))
	v.trans.mu.Unlock()
	return slices.ContainsFunc(meters, func(m *meter) bool { return m.read().pending > 0 })
}

// pause returns usual, or at rest the time until the next multiple of restEvery. So all loops that rest share one wake-up.
func (c *Consensus) pause(usual time.Duration, resting bool) time.Duration {
	if !resting {
		return usual
	}
	return c.untilTick(restEvery)
}

// calm reports whether the calls of this voter let it rest.
func (t *transport) calm() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return time.Now().After(t.restless)
}

// stirLocked ends a rest, and allows none for d.
func (t *transport) stirLocked(d time.Duration) {
	now := time.Now()
	if now.After(t.restless) {
		wait.Notify(t.stirred)
	}
	if until := now.Add(d); until.After(t.restless) {
		t.restless = until
	}
}

func (t *transport) stir(d time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.stirLocked(d)
}
