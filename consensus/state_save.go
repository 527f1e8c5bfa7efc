package consensus

import (
	"sync"
	"sync/atomic"
	"time"
)

// minSaveInterval is the minimum time between two writes of the State to disk. It is extended by StoreTime(s), which
// estimates how long it takes to write the job backlogs of the State s.
const minSaveInterval = time.Second

// saveTracker describes the last State that was saved. It is owned by raftLoop.
type saveTracker struct {
	index      uint64
	logID      uint64
	savedAt    time.Time
	isLarge    bool   // its job backlogs are stored in a separate file
	shardEpoch uint64 // highest epoch of any shard

	writer     sync.WaitGroup // tracks the background write of a large State
	inProgress atomic.Bool
}

// maybeSave writes the current State to the store on disk if a save is due. The saved State lets a restarted node know
// its cluster and its peers immediately, before there is a leader.
//
// Changes that affect only checkpoints are not saved, and on a voter neither are those that affect only jobs. Saves are
// rate-limited, with three exceptions: the log ID has changed, as it does after a recovery; a shard has changed; or this
// node's State differed from the leader's and was repaired by copying that. A large State is written in the background.
func (c *Consensus) maybeSave(now time.Time) error {
	last := &c.lastSave
	if c.store == nil || last.inProgress.Load() {
		return nil
	}
	c.mu.Lock()
	// index is the log index of the last change worth saving. c.movedIndex is that of the last change other than a
	// checkpoint, and c.changedIndex that of the last change other than a checkpoint or a job.
	s, index, repaired := c.state, c.movedIndex, c.repairUnsaved
	if c.voter != nil {
		index = c.changedIndex // A voter's raft log has the jobs, which change often and can amount to megabytes.
	}
	c.repairUnsaved = false
	c.mu.Unlock()
	// Also save once a large backlog has shrunk, so that its file can be deleted.
	changed := index != last.index || last.isLarge && !hasLargeBacklog(s)
	// A shard change is saved without delay. A recovery may start from the saved State, and must not take an outdated
	// replica for the current one.
	shardEpoch := newestShardEpoch(s)
	tooSoon := s.LogID == last.logID && shardEpoch == last.shardEpoch && now.Sub(last.savedAt) < minSaveInterval+StoreTime(s)
	if !repaired && (!changed || tooSoon) {
		return nil
	}
	last.index = index
	last.logID = s.LogID
	last.shardEpoch = shardEpoch
	last.savedAt = now
	last.isLarge = hasLargeBacklog(s)
	if !last.isLarge {
		return c.store.saveState(s)
	}
	last.inProgress.Store(true)
	last.writer.Go(func() { // raftLoop waits for it
		defer last.inProgress.Store(false)
		if err := c.store.saveState(s); err != nil {
			c.abort(err)
		}
	})
	return nil
}

func newestShardEpoch(s *State) (epoch uint64) {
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
		return c.store.saveState(s)
	}
	return nil
}
