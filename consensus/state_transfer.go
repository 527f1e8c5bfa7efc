package consensus

import (
	"io"
	"net"
	"sync"
	"time"

	"weir/consensus/state"
	"weir/internal/base/gctune"
)

// This file sends and receives complete States. A State's backlogs, its queues of waiting jobs, can reach gigabytes, so
// a transfer has no overall timeout. It fails only if it stalls.

const (
	// transferStallTimeout is how long a transfer may make no progress.
	transferStallTimeout = 10 * time.Second
	// largeBacklogBytes is the size above which backlogs are stored in a separate file, and above which it is worth
	// some effort not to send them twice.
	largeBacklogBytes = 1 << 20
	// hugeBacklogBytes is the size above which backlogs make up most of the heap.
	hugeBacklogBytes = 64 << 20
	// slowDiskBytesPerSec is the write throughput assumed for a slow disk.
	slowDiskBytesPerSec = 8 << 20
)

func hasLargeBacklog(s *State) bool { return s.BacklogBytes() > largeBacklogBytes }

// StoreTime estimates how long a slow disk takes to write the backlogs of s. Callers of Recover and Restore add it to
// their timeouts.
func StoreTime(s *State) time.Duration {
	return time.Duration(s.BacklogBytes()/slowDiskBytesPerSec) * time.Second
}

// limitHeapForBacklog keeps the garbage collector from doubling the memory that backlogs of the given size occupy.
func limitHeapForBacklog(bytes int64) {
	if bytes > hugeBacklogBytes {
		gctune.LimitHeapGrowth()
	}
}

// transferConn wraps a connection, and extends its deadline by transferStallTimeout before each read and write.
type transferConn struct {
	conn       net.Conn
	checkAbort func() error // if not nil, called before each read; an error aborts the transfer
}

func (t transferConn) Read(p []byte) (int, error) {
	if t.checkAbort != nil {
		if err := t.checkAbort(); err != nil {
			return 0, err
		}
	}
	if err := t.conn.SetReadDeadline(time.Now().Add(transferStallTimeout)); err != nil {
		return 0, err
	}
	return t.conn.Read(p)
}

func (t transferConn) Write(p []byte) (int, error) {
	if err := t.conn.SetWriteDeadline(time.Now().Add(transferStallTimeout)); err != nil {
		return 0, err
	}
	return t.conn.Write(p)
}

// receiveState reads and decodes a State of the given encoded size.
func (c *Consensus) receiveState(from transferConn, size int64) (*State, error) {
	c.incomingStates.Add(1)
	defer c.incomingStates.Add(-1)
	limitHeapForBacklog(size)
	return state.Decode(io.LimitReader(from, min(size, state.EncodedBytesLimit())), c.State())
}

// Receiving reports whether this node is receiving a snapshot, or a State with job backlogs.
func (c *Consensus) Receiving() bool { return c.incomingStates.Load() > 0 }

// sendWatchFrame writes a frame to a watch stream, by which an observer follows the log. If the frame's State could
// exceed the frame size limit, the State is streamed after the frame instead. That applies if the State has backlogs,
// or if its feature version, the field Rules, is newer than the version that introduced backlogs, RulesQueue.
func sendWatchFrame(conn net.Conn, f watchFrame) error {
	if err := conn.SetWriteDeadline(time.Now().Add(watchWriteTimeout)); err != nil {
		return err
	}
	if f.State == nil || f.State.BacklogBytes() == 0 && f.State.Rules <= RulesQueue {
		return writeFrame(conn, f)
	}
	encoded, err := state.Encode(f.State)
	if err != nil {
		return err
	}
	f.State, f.StateBytes = nil, encoded.Size()
	if err := writeFrame(conn, f); err != nil {
		return err
	}
	return encoded.Stream(transferConn{conn: conn})
}

// catchUpTracker tracks whether a voter is catching up: receiving a large snapshot, or the entries that follow it. Its
// methods are safe for concurrent use.
type catchUpTracker struct {
	mu        sync.Mutex
	snapshots int       // number of snapshots that are being received or stored
	deadline  time.Time // the catch-up counts as stalled unless more entries arrive before this time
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
		c.deadline = time.Now().Add(transferStallTimeout)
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
		c.deadline = now.Add(transferStallTimeout)
	}
}

func (c *catchUpTracker) inProgress() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.snapshots > 0 || time.Now().Before(c.deadline)
}
