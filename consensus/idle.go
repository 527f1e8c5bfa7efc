package consensus

import (
	"maps"
	"slices"
	"time"

	"weir/internal/base/wait"
	"weir/internal/failure/health"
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
	// idleDelay is how long the log must be unchanged before idle mode starts. An active tap appends a checkpoint every
	// second, so a cluster with such a tap never becomes idle.
	idleDelay = 2 * time.Second
	// idleTickInterval is the interval of the heartbeats to observers, and of a voter's periodic checks, in idle mode.
	idleTickInterval = time.Second
	// idleLogCheckInterval is how often an idle voter asks another node whether a recovery has started a newer log. Until the
	// voter finds out, entries that are appended to its old log are lost. An idle log gets no entries, so the check can be
	// less frequent than the usual once a second.
	idleLogCheckInterval = 5 * time.Second
	// idleHeartbeatTimeout is the raft library's HeartbeatTimeout on an idle leader. A leader waits between a tenth and a
	// fifth of this setting from one heartbeat to the next, which here is 2 to 4 seconds.
	idleHeartbeatTimeout = 20 * time.Second
	// commitInterval is raft's CommitTimeout. A leader without new entries sends each voter its commit index after one
	// to two times this interval.
	commitInterval = 80 * time.Millisecond
	// maxIdleResponseGap is the longest gap between two responses of a voter that still permits idle mode. After a
	// longer gap, the leader stays out of idle mode for idleHoldoff.
	maxIdleResponseGap = 2*commitInterval + 50*time.Millisecond
	idleHoldoff        = 10 * time.Second
)

// isLogIdle reports whether the log has been unchanged for idleDelay and, on a voter, the leader is in contact.
func (c *Consensus) isLogIdle() bool {
	c.mu.Lock()
	// The state is replaced whenever log entries are applied, so stateReplacedAt is when the log last changed.
	isVoter, idle := c.voter != nil, time.Since(c.stateReplacedAt) > idleDelay
	c.mu.Unlock()
	if !idle || !isVoter {
		return idle
	}
	age := c.Age() // time since the last contact with a leader; negative if there was none
	return age >= 0 && age < electionTimeout
}

// isRaftIdle reports whether raft may be in idle mode too. Fewer messages leave less margin for a late one, so this
// also requires that the machine, the network and the disks are not busy.
func (c *Consensus) isRaftIdle() bool {
	v := c.currentVoter()
	// slack is the extra time that is added to timeouts while this machine is overloaded, so 0 means that it is not.
	return c.isLogIdle() && (v == nil || c.slack() == 0 && v.transport.allowsIdle() && !v.isWaitingForDisk())
}

// isWaitingForDisk reports whether a write is in progress on this voter or a follower, or this voter's disk is slow.
// Idle mode is unsafe in these cases. An idle leader relies on the responses to its commit index updates, which, unlike
// heartbeats, queue behind disk writes. If a majority of voters did not respond in time, raft would depose the leader.
func (v *voter) isWaitingForDisk() bool {
	// lowEstimate is a lower bound on how long writes to the local disk currently take.
	if ownWrites := v.writeLatency.stats(); ownWrites.inProgress > 0 || ownWrites.lowEstimate >= health.SlowWriteThreshold {
		return true
	}
	v.transport.mu.Lock()
	// Each meter measures the latency of one follower's writes.
	meters := slices.Collect(maps.Values(v.transport.followerMeters))
	v.transport.mu.Unlock()
	return slices.ContainsFunc(meters, func(m *latencyMeter) bool { return m.stats().inProgress > 0 })
}

// tickInterval returns how long a periodic loop should sleep: normal, or in idle mode the time until the next multiple
// of idleTickInterval. All idle loops thus share one wake-up.
func (c *Consensus) tickInterval(normal time.Duration, idle bool) time.Duration {
	if !idle {
		return normal
	}
	return c.untilTick(idleTickInterval)
}

// allowsIdle reports whether this voter's recent RPCs permit idle mode.
func (t *raftTransport) allowsIdle() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return time.Now().After(t.busyUntil)
}

// markBusyLocked ends idle mode, and prevents it for the next d. The caller holds t.mu.
func (t *raftTransport) markBusyLocked(d time.Duration) {
	now := time.Now()
	if now.After(t.busyUntil) {
		wait.Notify(t.idleEnded)
	}
	if until := now.Add(d); until.After(t.busyUntil) {
		t.busyUntil = until
	}
}

func (t *raftTransport) markBusy(d time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.markBusyLocked(d)
}
