package consensus

import (
	"time"

	"weir/consensus/internal/raftnode"
)

// Idle mode reduces the CPU cost of a cluster whose log is not changing. Every message wakes threads at both ends, so
// idle nodes send fewer messages and align their timers:
//
//   - Observers, the non-voting nodes that follow the log, get weir's own heartbeat every second instead of every 200 ms.
//   - The leader sends almost none of the raft library's heartbeats to the other voters. The library also sends them its
//     commit index at regular intervals, and those updates are enough to show that the leader is alive.
//
// The followers' election timeout does not change, so failover is no slower.

const (
	// idleTickInterval is the interval of the heartbeats to observers, and of a voter's periodic checks, in idle mode.
	idleTickInterval = time.Second
	// idleLogCheckInterval is how often an idle voter asks another node whether a recovery has started a newer log. Until the
	// voter finds out, entries that are appended to its old log are lost. An idle log gets no entries, so the check can be
	// less frequent than the usual once a second.
	idleLogCheckInterval = 5 * time.Second
)

// isLogIdle reports whether the log has been unchanged for raftnode.IdleDelay and, on a voter, the leader is in contact.
func (c *Consensus) isLogIdle() bool {
	c.mu.Lock()
	// The state is replaced whenever log entries are applied, so stateReplacedAt is when the log last changed.
	isVoter, idle := c.voter != nil, time.Since(c.stateReplacedAt) > raftnode.IdleDelay
	c.mu.Unlock()
	if !idle || !isVoter {
		return idle
	}
	age := c.Age() // time since the last contact with a leader; negative if there was none
	return age >= 0 && age < raftnode.ElectionTimeout
}

// isRaftIdle reports whether raft may be in idle mode too. Fewer messages leave less margin for a late one, so this
// also requires that the machine, the network and the disks are not busy.
func (c *Consensus) isRaftIdle() bool {
	v := c.currentVoter()
	// slack is the extra time that is added to timeouts while this machine is overloaded, so 0 means that it is not.
	return c.isLogIdle() && (v == nil || c.slack() == 0 && v.AllowsIdle())
}

// tickInterval returns how long a periodic loop should sleep: normal, or in idle mode the time until the next multiple
// of idleTickInterval. All idle loops thus share one wake-up.
func (c *Consensus) tickInterval(normal time.Duration, idle bool) time.Duration {
	if !idle {
		return normal
	}
	return c.untilTick(idleTickInterval)
}
