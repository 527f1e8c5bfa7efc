package consensus

import (
	"io"
	"net"
	"sync"
	"time"

	"weir/consensus/state"
	"weir/internal/base/gctune"
)

// This file sends and receives complete copies of the State, the result of applying the Raft log. A State's backlogs, its
// queues of waiting jobs, can reach gigabytes, so a transfer has no overall timeout. It fails only if it stalls.

const (
	// transferStallTimeout is how long a transfer may make no progress.
	transferStallTimeout = 10 * time.Second
	// largeBacklogBytes is the size above which backlogs are stored in a separate file. Above it, the transfer of a State also
	// counts as slow, and is protected from having to be repeated. For example, the log is not compacted past it meanwhile.
	largeBacklogBytes = 1 << 20
	// hugeBacklogBytes is the size above which backlogs make up most of the heap.
	hugeBacklogBytes = 64 << 20
	// slowDiskBytesPerSec is the write throughput assumed for a slow disk.
	slowDiskBytesPerSec = 8 << 20
)

func hasLargeBacklog(s *State) bool { return s.BacklogBytes() > largeBacklogBytes }

// StoreTime estimates how long a slow disk takes to write the backlogs of s. A caller that waits for s to be stored, as in
// a recovery or a restore from a backup, adds this to its timeout.
func StoreTime(s *State) time.Duration {
	return time.Duration(s.BacklogBytes()/slowDiskBytesPerSec) * time.Second
}

// limitHeapForBacklog makes the garbage collector run more often if the backlogs, whose size is given, are huge. By
// default, Go lets the heap grow to twice its live data, which would double the memory that the backlogs cost.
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
	// To save memory, the result shares its unchanged waiting jobs with the current State.
	return state.Decode(io.LimitReader(from, min(size, state.EncodedBytesLimit())), c.State())
}

// Receiving reports whether this node is in the middle of receiving a State, either as a Raft snapshot or streamed after
// a frame as sendWatchFrame describes.
func (c *Consensus) Receiving() bool { return c.incomingStates.Load() > 0 }

// sendWatchFrame writes a frame to a watch stream, by which an observer follows the log. If the frame's State could
// exceed the frame size limit, the State is streamed after the frame instead. That applies if the State has backlogs.
// It also applies if its feature version, the field Rules, is newer than RulesQueue, the version that introduced backlogs,
// because newer versions store large amounts of job data outside the backlogs too.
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
