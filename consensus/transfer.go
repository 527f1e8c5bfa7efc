package consensus

import (
	"io"
	"net"
	"sync"
	"time"

	"weir/consensus/state"
	"weir/internal/base/gctune"
)

// A State may have gigabytes, so its transfer has no time limit. It only must not stall.

const (
	// stallWait is how long a transfer may make no progress.
	stallWait = 10 * time.Second
	// largeBytes is the size above which backlogs are stored in a file, and are worth an effort not to send them twice.
	largeBytes = 1 << 20
	// tightBytes is the size above which backlogs are most of the heap.
	tightBytes = 64 << 20
	// storeRate is how many bytes a slow disk writes in a second.
	storeRate = 8 << 20
)

func isLarge(s *State) bool { return s.BacklogBytes() > largeBytes }

// StoreTime returns how long a slow disk takes for the backlogs of s. Callers of Recover and Restore add it to their time limits.
func StoreTime(s *State) time.Duration {
	return time.Duration(s.BacklogBytes()/storeRate) * time.Second
}

// boundHeap keeps the collector from doubling the memory of backlogs of that size.
func boundHeap(bytes int64) {
	if bytes > tightBytes {
		gctune.LimitHeapGrowth()
	}
}

// transfer is a stream whose deadline moves with each read and write.
type transfer struct {
	conn  net.Conn
	check func() error // Its error ends the reading; nil = none
}

func (t transfer) Read(p []byte) (int, error) {
	if t.check != nil {
		if err := t.check(); err != nil {
			return 0, err
		}
	}
	if err := t.conn.SetReadDeadline(time.Now().Add(stallWait)); err != nil {
		return 0, err
	}
	return t.conn.Read(p)
}

func (t transfer) Write(p []byte) (int, error) {
	if err := t.conn.SetWriteDeadline(time.Now().Add(stallWait)); err != nil {
		return 0, err
	}
	return t.conn.Write(p)
}

// receive reads an encoded State of that size.
func (c *Consensus) receive(from transfer, size int64) (*State, error) {
	c.receiving.Add(1)
	defer c.receiving.Add(-1)
	boundHeap(size)
	return state.Decode(io.LimitReader(from, min(size, state.EncodedBytesLimit())), c.State())
}

// Receiving reports whether a snapshot or a State with a backlog is arriving.
func (c *Consensus) Receiving() bool { return c.receiving.Load() > 0 }

// sendFrame writes a frame of a watch. A State that may exceed a frame, by its backlogs or by its rules, follows it.
func sendFrame(conn net.Conn, f watchFrame) error {
	if err := conn.SetWriteDeadline(time.Now().Add(watchWriteWait)); err != nil {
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
	return encoded.Stream(transfer{conn: conn})
}

// catchUp knows whether a voter is getting a large snapshot, or the entries after it. Its methods may be called concurrently.
type catchUp struct {
	mu        sync.Mutex
	snapshots int       // that are arriving or being stored
	until     time.Time // It has stalled unless entries arrive before this.
}

func (c *catchUp) beginSnapshot() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.snapshots++
}

func (c *catchUp) endSnapshot(installed bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.snapshots--
	if installed {
		c.until = time.Now().Add(stallWait)
	}
}

// appended notes a call that the voter has accepted. With all, it has every committed entry.
func (c *catchUp) appended(all bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if now := time.Now(); all {
		c.until = time.Time{}
	} else if now.Before(c.until) {
		c.until = now.Add(stallWait)
	}
}

func (c *catchUp) underWay() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.snapshots > 0 || time.Now().Before(c.until)
}
