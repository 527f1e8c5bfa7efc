package consensus

import "time"

// saveEvery is the shortest time between two writes of the State to the store.
const saveEvery = time.Second

// save writes the State to the store, so that a restarted node knows its log and the other nodes at once. It skips
// States that differ only in checkpoints, and on a voter those that differ only in jobs.
func (c *Consensus) save(now time.Time) error {
	c.mu.Lock()
	s, notified, healed := c.state, c.notified, c.healed
	if c.voter != nil {
		notified = c.told // its log has the jobs, which change often and may have megabytes
	}
	c.healed = false
	c.mu.Unlock()
	if c.store == nil || !healed && (notified == c.saved || s.LogID == c.savedLog && now.Sub(c.savedAt) < saveEvery) {
		return nil
	}
	if err := c.store.setState(s); err != nil {
		return err
	}
	c.saved, c.savedLog, c.savedAt = notified, s.LogID, now
	return nil
}

// Save writes the newest State to the store, with its checkpoints and jobs. A node that stops calls it after Run has returned, and
// starts with that State the next time.
func (c *Consensus) Save() error {
	if s := c.State(); c.store != nil && s.LogID != 0 {
		return c.store.setState(s)
	}
	return nil
}
