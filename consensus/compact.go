package consensus

import (
	"fmt"
	"math"
	"sync/atomic"

	"github.com/hashicorp/raft"
)

// When a voter makes a snapshot, and which entries it deletes then. Raft only counts entries, but a snapshot costs as much as its backlogs.

const (
	// entryCost is added to the bytes of an entry, since each takes time to send and to apply.
	entryCost = 2 << 10
	// logBytes is the cost of entries that justifies a snapshot however few they are, and the most that snapshotTrail keeps.
	logBytes = 16 << 20
	// A snapshot waits until the log has grown by 1/snapshotShare of the backlogs. Entries for 1/trailShare of them stay.
	snapshotShare = 4
	trailShare    = 16
	// deleteMax is how many entries one write deletes. New entries wait for it.
	deleteMax = 256
)

// growth counts what a voter has applied since its last snapshot.
type growth struct{ entries, cost atomic.Int64 }

func (g *growth) add(bytes int) {
	g.entries.Add(1)
	g.cost.Add(int64(bytes) + entryCost)
}

func (g *growth) reset() {
	g.entries.Store(0)
	g.cost.Store(0)
}

// compaction is raft's SnapshotThreshold and TrailingLogs.
type compaction struct{ every, trail uint64 }

// scaled returns the settings for a log that has grown by entries of that cost, beside backlogs of that size.
func (c compaction) scaled(entries, cost, backlogs int64) compaction {
	switch {
	case cost < backlogs/snapshotShare:
		c.every = math.MaxUint64
	case cost > logBytes:
		c.every = 1
	}
	each := max(cost/max(entries, 1), entryCost)
	c.trail = max(min(c.trail, uint64(logBytes/each)), uint64(backlogs/trailShare/each))
	return c
}

// setCompaction adapts raft's settings to the backlogs of s.
func (v *voter) setCompaction(s *State) error {
	conf := v.raft.ReloadableConfig()
	next := v.compaction.scaled(v.fsm.grown.entries.Load(), v.fsm.grown.cost.Load(), s.BacklogBytes())
	if latest := v.snaps.latest.Load(); latest != nil && latest.state.BacklogBytes() > 2*s.BacklogBytes()+largeBytes {
		next.every = 1 // The snapshot keeps jobs that have gone, in memory and on the disk.
	}
	if next.every == math.MaxUint64 {
		next.trail = conf.TrailingLogs // A snapshot may be under way, and its entries are no longer counted.
	}
	if next == (compaction{conf.SnapshotThreshold, conf.TrailingLogs}) {
		return nil
	}
	conf.SnapshotThreshold, conf.TrailingLogs = next.every, next.trail
	if err := v.raft.ReloadConfig(conf); err != nil {
		return fmt.Errorf("set when raft makes snapshots: %w", err)
	}
	return nil
}

// compactedLog deletes old entries in short writes, and keeps those that the receiver of a snapshot needs next.
type compactedLog struct {
	raft.LogStore
	snaps *snapshots
}

func (l compactedLog) DeleteRange(from, to uint64) error {
	if to > l.snaps.index() { // These are the entries of a deposed leader.
		return l.LogStore.DeleteRange(from, to)
	}
	to = min(to, l.snaps.oldestSent()-1)
	for {
		first, err := l.FirstIndex()
		if err != nil || first == 0 || first > to {
			return err
		}
		if err := l.LogStore.DeleteRange(first, min(to, first+deleteMax-1)); err != nil {
			return err
		}
	}
}
