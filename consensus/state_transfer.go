package consensus

import (
	"io"
	"net"
	"time"

	"weir/consensus/internal/logstore"
	"weir/consensus/internal/wire"
	"weir/consensus/state"
	"weir/internal/formatversion"
)

// This file sends and receives complete copies of the State, the result of applying the Raft log. A State's backlogs, its
// queues of waiting jobs, can reach gigabytes, so a transfer has no overall timeout. It fails only if it stalls.

// StoreTime estimates how long a slow disk takes to write the backlogs of s. A caller that waits for s to be stored, as in
// a recovery or a restore from a backup, adds this to its timeout.
func StoreTime(s *state.State) time.Duration { return logstore.StoreTime(s) }

// receiveState reads and decodes a State of the given encoded size.
func (c *Consensus) receiveState(from wire.TransferConn, size int64) (*state.State, error) {
	c.incomingStates.Add(1)
	defer c.incomingStates.Add(-1)
	logstore.LimitHeapForBacklog(size)
	// To save memory, the result shares its unchanged waiting jobs with the current State.
	return state.Decode(io.LimitReader(from, min(size, state.EncodedBytesLimit())), c.State())
}

// Receiving reports whether this node is in the middle of receiving a State, either as a Raft snapshot or streamed after
// a frame as sendWatchFrame describes.
func (c *Consensus) Receiving() bool { return c.incomingStates.Load() > 0 }

// sendWatchFrame writes a frame to a watch stream, by which an observer follows the log. If the frame's State could exceed
// the frame size limit, the State is streamed after the frame instead. That applies if the State has backlogs. It also
// applies if its feature version is newer than the one that introduced backlogs, because newer versions store large amounts
// of job data outside the backlogs too.
func sendWatchFrame(conn net.Conn, f watchFrame) error {
	if err := conn.SetWriteDeadline(time.Now().Add(watchWriteTimeout)); err != nil {
		return err
	}
	if f.State == nil || f.State.BacklogBytes() == 0 && f.State.FeatureVersion <= formatversion.Backlogs {
		return wire.WriteFrame(conn, f)
	}
	encoded, err := state.Encode(f.State)
	if err != nil {
		return err
	}
	f.State, f.StateBytes = nil, encoded.Size()
	if err := wire.WriteFrame(conn, f); err != nil {
		return err
	}
	return encoded.Stream(wire.TransferConn{Conn: conn})
}
