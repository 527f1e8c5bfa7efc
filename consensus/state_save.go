package consensus

import (
	"sync"
	"sync/atomic"
	"time"

	"weir/consensus/internal/logstore"
	"weir/consensus/state"
	"weir/internal/base/wait"
)

// minSaveInterval is the minimum time between two writes of the State to disk. If many jobs are waiting, maybeSave adds
// the time that a slow disk needs to write them, which the function StoreTime estimates.
const minSaveInterval = time.Second

// writesBetweenSaves lengthens that interval on a slow disk, which is thus left mostly to raft's log.
const writesBetweenSaves = 8

// saveTracker describes the last State that was saved. It is owned by raftLoop.
type saveTracker struct {
	index           uint64
	logID           uint64
	savedAt         time.Time
	hadLargeBacklog bool   // the waiting jobs exceeded 1 MiB, so they were stored in a separate file
	shardEpoch      uint64 // highest epoch of any shard

	writer     sync.WaitGroup // tracks the background write
	inProgress atomic.Bool
}

// maybeSave writes the current State to the store on disk if a save is due. The saved State lets a restarted node know
// its cluster and its peers immediately, before there is a leader.
//
// A change that affects only checkpoints does not cause a save. On a voter, neither does one that affects only jobs.
// Saves are rate-limited, except in three cases:
//
//   - The ID of the Raft log has changed, as it does after a recovery.
//   - The highest shard epoch has changed, which shows that a shard's replicas have changed.
//   - This node has repaired its State: it differed from the leader's, and was replaced with a copy of the leader's.
//
// The State is written in the background, because raft's timeouts need upkeep while a disk is slow.
func (c *Consensus) maybeSave(now time.Time) {
	last := &c.lastSave
	if c.store == nil || last.inProgress.Load() {
		return
	}
	c.mu.Lock()
	// index is the log index of the last entry worth saving. The two indexes to choose from both ignore entries that only
	// store checkpoints. They differ in that c.movedIndex counts changes to jobs, and c.changedIndex does not.
	s, index, repaired := c.state, c.movedIndex, c.repairUnsaved
	if c.voter != nil {
		index = c.changedIndex // A voter's raft log has the jobs, which change often and can amount to megabytes.
	}
	c.repairUnsaved = false
	c.mu.Unlock()
	// Also save once a large backlog has shrunk, so that its file can be deleted.
	changed := index != last.index || last.hadLargeBacklog && !logstore.HasLargeBacklog(s)
	// A change to a shard is saved without delay, because a recovery may start from the saved State. If that State still
	// named a former owner, the cluster would continue from that node's outdated replica.
	shardEpoch := newestShardEpoch(s)
	interval := minSaveInterval + StoreTime(s) + writesBetweenSaves*c.latencies.OwnWrite()
	tooSoon := s.LogID == last.logID && shardEpoch == last.shardEpoch && now.Sub(last.savedAt) < interval
	if !repaired && (!changed || tooSoon) {
		return
	}
	last.index = index
	last.logID = s.LogID
	last.shardEpoch = shardEpoch
	last.savedAt = now
	last.hadLargeBacklog = logstore.HasLargeBacklog(s)
	last.inProgress.Store(true)
	last.writer.Go(func() { // raftLoop waits for it
		defer wait.Notify(c.saveFinished)
		defer last.inProgress.Store(false)
		if err := c.store.SaveState(s); err != nil {
			c.abort(err)
		}
	})
}

func newestShardEpoch(s *state.State) (epoch uint64) {
	for _, p := range s.Pipelines {
		for _, sh := range p.Shards {
			epoch = max(epoch, sh.Epoch)
		}
	}
	return epoch
}

// Save writes the latest State to the store, including its checkpoints and jobs. A node that shuts down calls it after
// Run has returned, and resumes from that State at its next start.
func (c *Consensus) Save() error {
	if s := c.State(); c.store != nil && s.LogID != 0 {
		return c.store.SaveState(s)
	}
	return nil
}
