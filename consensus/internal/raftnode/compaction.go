package raftnode

import (
	"fmt"
	"math"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"weir/consensus/internal/logstore"
	"weir/consensus/state"
)

// This file decides when a voter takes a snapshot of the State, the replicated state machine, and which log entries it
// deletes afterwards. hashicorp/raft decides both by counting entries. But the time that a snapshot takes depends mostly
// on the State's backlogs, its queues of waiting jobs, which can reach gigabytes. Raft's settings are therefore adjusted
// continually to the size of the backlogs.

const (
	// EntryOverheadBytes accounts for the time that even a small entry takes to send and to apply. The cost of an entry is
	// its size plus this overhead.
	EntryOverheadBytes = 2 << 10
	// maxLogBytes limits the log when its entries are few but large. Once the new entries cost more than this, a snapshot is
	// due regardless of their number, unless large backlogs delay it. maxLogBytes also caps the cost of the trailing
	// entries, which raft retains after a snapshot for voters that lag slightly.
	maxLogBytes = 16 << 20
	// A snapshot is delayed until the log has grown by 1/snapshotGrowthDivisor of the size of the backlogs. After a
	// snapshot, entries that cost at least 1/TrailingDivisor of that size are retained, even if that exceeds maxLogBytes.
	snapshotGrowthDivisor = 4
	TrailingDivisor       = 16
	// minExitSnapshotBytes is the cost of new entries from which a voter takes a snapshot when it exits: at most 64 entries.
	// exitTrailingEntries remain, for the voters that have exited a moment earlier.
	minExitSnapshotBytes = 64 * EntryOverheadBytes
	exitTrailingEntries  = 8
	// maxDeleteBatch is the maximum number of entries deleted in one write. Appends have to wait for that write.
	maxDeleteBatch = 256
)

// logGrowth counts the entries that a voter has applied since its last snapshot, and their total cost in bytes.
type logGrowth struct{ entries, cost atomic.Int64 }

func (g *logGrowth) add(bytes int) {
	g.entries.Add(1)
	g.cost.Add(int64(bytes) + EntryOverheadBytes)
}

func (g *logGrowth) reset() {
	g.entries.Store(0)
	g.cost.Store(0)
}

// compactionPolicy holds raft's SnapshotThreshold and TrailingLogs, both in entries.
type compactionPolicy struct{ threshold, trailing uint64 }

// scaledFor adapts the policy to a log that has grown by the given number of entries with the given total cost, and to
// backlogs of the given size. A threshold of math.MaxUint64 postpones the snapshot.
func (c compactionPolicy) scaledFor(entries, cost, backlogBytes int64) compactionPolicy {
	switch {
	case cost < backlogBytes/snapshotGrowthDivisor:
		c.threshold = math.MaxUint64
	case cost > maxLogBytes:
		c.threshold = 1
	}
	avgCost := max(cost/max(entries, 1), EntryOverheadBytes)
	c.trailing = max(min(c.trailing, uint64(maxLogBytes/avgCost)), uint64(backlogBytes/TrailingDivisor/avgCost))
	return c
}

// tuneCompaction adapts raft's snapshot settings to the size of the backlogs in s.
func (v *Voter) tuneCompaction(s *state.State) error {
	conf := v.raft.ReloadableConfig()
	next := v.compaction.scaledFor(v.fsm.sinceSnapshot.entries.Load(), v.fsm.sinceSnapshot.cost.Load(), s.BacklogBytes())
	if latest := v.snaps.latest.Load(); latest != nil && latest.State.BacklogBytes() > 2*s.BacklogBytes()+logstore.LargeBacklogBytes {
		// The backlogs have shrunk to less than half since the last snapshot, which still holds the deleted jobs in memory and
		// on disk. Replace that snapshot now.
		next.threshold = 1
	}
	if next.threshold == math.MaxUint64 {
		// The log seems to have hardly grown, but that may be because a snapshot in progress has just reset the growth
		// counters. Leave the number of trailing entries unchanged: a value computed from those counters would be wrong for
		// the compaction that follows that snapshot.
		next.trailing = conf.TrailingLogs
	}
	if next == (compactionPolicy{conf.SnapshotThreshold, conf.TrailingLogs}) {
		return nil
	}
	if err := v.setCompaction(next); err != nil {
		return fmt.Errorf("set when raft makes snapshots: %w", err)
	}
	return nil
}

// compactingLogStore wraps a log store to control how raft compacts it. It deletes old entries in small batches, and
// retains the entries that the receiver of a large snapshot will need next.
type compactingLogStore struct {
	raft.LogStore
	snapshots *snapshotStore
}

func (l compactingLogStore) DeleteRange(from, to uint64) error {
	if to > l.snapshots.latestIndex() { // Not a compaction: raft is truncating the entries of a deposed leader.
		return l.LogStore.DeleteRange(from, to)
	}
	// A follower that is receiving a large snapshot pins its index. Keep the entries from that index on.
	to = min(to, l.snapshots.oldestPinnedIndex()-1)
	for {
		first, err := l.FirstIndex()
		if err != nil || first == 0 || first > to {
			return err
		}
		if err := l.LogStore.DeleteRange(first, min(to, first+maxDeleteBatch-1)); err != nil {
			return err
		}
	}
}

// Snapshot takes a snapshot now, and compacts the log.
func (v *Voter) Snapshot() error { return v.raft.Snapshot().Error() }

// CompactBeforeExit takes a last snapshot, unless the log has hardly grown. Raft checks the size of its log only every few
// seconds, so a process that always exits sooner would never compact it, and would copy a longer log at each start.
func (v *Voter) CompactBeforeExit(s *state.State) error {
	if v.snaps.store == nil || v.fsm.sinceSnapshot.cost.Load() < max(minExitSnapshotBytes, s.BacklogBytes()/snapshotGrowthDivisor) {
		return nil
	}
	policy := compactionPolicy{threshold: math.MaxUint64, trailing: exitTrailingEntries}
	if s.BacklogBytes() > logstore.LargeBacklogBytes && len(s.Servers) > 1 {
		policy.trailing = v.raft.ReloadableConfig().TrailingLogs // A voter that lags should not need such a large snapshot.
	}
	if err := v.setCompaction(policy); err != nil {
		return err
	}
	return v.Snapshot()
}
