package raftnode

import (
	"maps"
	"slices"
	"time"

	"weir/internal/base/wait"
	"weir/internal/failure/health"
)

// While the log is not changing, a leader is in idle mode, and sends almost none of raft's heartbeats. Raft also sends the
// followers its commit index at regular intervals, and those updates are enough to show that the leader is alive.

const (
	// IdleDelay is how long the log must be unchanged before idle mode starts. An active tap appends a checkpoint every
	// second, so a cluster with such a tap never becomes idle.
	IdleDelay = 2 * time.Second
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

// AllowsIdle reports whether the network and the disks are quick enough for idle mode.
func (v *Voter) AllowsIdle() bool { return v.transport.allowsIdle() && !v.isWaitingForDisk() }

// isWaitingForDisk reports whether a write is in progress on this voter or a follower, or this voter's disk is slow.
// Idle mode is unsafe in these cases. An idle leader relies on the responses to its commit index updates, which, unlike
// heartbeats, queue behind disk writes. If a majority of voters did not respond in time, raft would depose the leader.
func (v *Voter) isWaitingForDisk() bool {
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
		wait.Notify(t.needsMaintenance)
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
