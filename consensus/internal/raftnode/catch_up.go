package raftnode

import (
	"sync"
	"time"

	"weir/consensus/internal/wire"
)

// catchUpTracker tracks whether a voter is catching up: receiving a large snapshot, or the entries that follow it. Its
// methods are safe for concurrent use.
type catchUpTracker struct {
	mu        sync.Mutex
	snapshots int       // number of snapshots that are being received or stored
	deadline  time.Time // after a snapshot, the catch-up counts as in progress until this time, which each append extends
}

func (c *catchUpTracker) beginSnapshot() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.snapshots++
}

func (c *catchUpTracker) endSnapshot(installed bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.snapshots--
	if installed {
		c.deadline = time.Now().Add(wire.StallTimeout)
	}
}

// recordAppend records an AppendEntries RPC that the voter has accepted. caughtUp means that the voter has every
// committed entry.
func (c *catchUpTracker) recordAppend(caughtUp bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if now := time.Now(); caughtUp {
		c.deadline = time.Time{}
	} else if now.Before(c.deadline) {
		c.deadline = now.Add(wire.StallTimeout)
	}
}

func (c *catchUpTracker) inProgress() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.snapshots > 0 || time.Now().Before(c.deadline)
}

// IsCatchingUp reports whether this server is receiving a large snapshot, or the entries that follow it.
func (v *Voter) IsCatchingUp() bool { return v.catchUp.inProgress() }
