package consensus

import (
	"sync"
	"sync/atomic"
	"time"
)

// saveEvery is the shortest time between two writes of the State to the store. StoreTime is added.
const saveEvery = time.Second

// lastSave describes the last State that was saved. It belongs to voteLoop.
type lastSave struct {
	index uint64
	logID uint64
	at    time.Time
	large bool
	shard uint64 // the newest epoch of any shard

	writer  sync.WaitGroup // of a large State
	writing atomic.Bool
}

// save writes the State to the store, so that a restarted node knows its log and the other nodes at once. It skips
// States that differ only in checkpoints, and on a voter those that differ only in jobs. A large State is written in the background.
func (c *Consensus) save(now time.Time) error {
	last := &c.saved
	if c.store == nil || last.writing.Load() {
		return nil
	}
	c.mu.Lock()
	s, notified, healed := c.state, c.notified, c.healed
	if c.voter != nil {
		notified = c.told // its log has the jobs, which change often and may have megabytes
	}
	c.healed = false
	c.mu.Unlock()
	changed := notified != last.index || last.large && !isLarge(s) // The second frees a file.
	shard := newestShardEpoch(s)                                   // After a recovery, the saved State must tell which copies were outdated.
	early := s.LogID == last.logID && shard == last.shard && now.Sub(last.at) < saveEvery+StoreTime(s)
	if !healed && (!changed || early) {
		return nil
	}
	last.index = notified
	last.logID = s.LogID
	last.shard = shard
	last.at = now
	last.large = isLarge(s)
	if !last.large {
		return c.store.setState(s)
	}
	last.writing.Store(true)
	last.writer.Go(func() { // ended by the end of the write
		defer last.writing.Store(false)
		if err := c.store.setState(s); err != nil {
			c.stop(err)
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

// Save writes the newest State to the store, with its checkpoints and jobs. A node that stops calls it after Run has returned, and
// starts with that State the next time.
func (c *Consensus) Save() error {
	if s := c.State(); c.store != nil && s.LogID != 0 {
		return c.store.setState(s)
	}
	return nil
}
