package shardhost

import (
	"context"
	"encoding/binary"
	"io"
	"net"
	"sync"
	"time"

	"weir/internal/base/wait"
	"weir/internal/state/replica"
	"weir/topology"
)

// This file connects the replicas of a shard across nodes. A Host runs all the replicas on one node. A shard's owner
// opens a replication stream to the backup and to the candidate. The stream begins with the name of the shard's store,
// preceded by its length in two bytes, so that the receiving Host can find the right replica. The rest is the protocol
// of package replica.

const (
	// storeNameTimeout is how long the store name may take to arrive on a new stream.
	storeNameTimeout = 10 * time.Second
	// replicaLookupTimeout is how long a stream waits for this node to see in the Raft log that it has the replica.
	replicaLookupTimeout = 2 * time.Second
	// maxLingerDuration is how long a node that is shutting down continues to serve as a backup. It is shorter than the 5 s
	// after which `weir up` kills a node.
	maxLingerDuration = 3 * time.Second
)

// dialReplica opens a stream to the replica of the named store on another node.
func (h *Host) dialReplica(ctx context.Context, to topology.NodeID, name string) (net.Conn, error) {
	conn, err := h.cfg.Dial(ctx, to)
	if err != nil {
		return nil, err
	}
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	if _, err := conn.Write(append(binary.BigEndian.AppendUint16(nil, uint16(len(name))), name...)); err != nil {
		conn.Close()
		return nil, err
	}
	return conn, nil
}

// Serve passes a replication stream from another node to the local replica, and closes the stream when it is done. It
// rejects the stream while the disk is full or hung, so that the owner need not wait for this node.
func (h *Host) Serve(ctx context.Context, conn net.Conn) {
	defer conn.Close()
	_ = conn.SetReadDeadline(time.Now().Add(storeNameTimeout)) // If the stream is already closed, the read fails too.
	name, err := readStoreName(conn)
	if err != nil {
		h.cfg.Log.Debug("stream of a replica not read", "err", err)
		return
	}
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	if h.Waits() { // Waits reports whether writes to this node's disk are stalled, because it is full or hung.
		h.cfg.Log.Debug("stream of a replica rejected", "store", name, "err", replica.Reject(conn))
		return
	}
	_ = conn.SetReadDeadline(time.Time{})
	var diskWatcher sync.WaitGroup
	defer diskWatcher.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	// Close the stream if the disk becomes full or hung later. The owner then dials again, and the check above rejects it.
	// h.Changed wakes the goroutine to test the disk again, and cancel ends it.
	diskWatcher.Go(func() {
		_ = wait.Until(ctx, h.Changed, h.Waits)
		conn.Close()
	})
	hosted := h.registerStream(ctx, name)
	if hosted == nil {
		return // The owner dials again.
	}
	// Undo what registerStream has counted.
	defer hosted.running.Done()
	defer h.updateAndNotify(func() { hosted.activeStreams-- })
	err = hosted.replica.Serve(hosted.ctx, conn)
	h.cfg.Log.Debug("stream of a replica ended", "store", name, "err", err)
}

func readStoreName(r io.Reader) (string, error) {
	var length uint16
	if err := binary.Read(r, binary.BigEndian, &length); err != nil {
		return "", err
	}
	name := make([]byte, length)
	_, err := io.ReadFull(r, name)
	return string(name), err
}

// registerStream finds the replica of the named store, and counts a new stream on it: in activeStreams, and in the
// WaitGroup running, which tracks the goroutines that use the replica. It returns nil if there is no such replica within
// replicaLookupTimeout.
func (h *Host) registerStream(ctx context.Context, name string) (found *hostedReplica) {
	ctx, cancel := context.WithTimeout(ctx, replicaLookupTimeout)
	defer cancel()
	_ = wait.Until(ctx, h.Changed, func() bool { // After the timeout, found is nil.
		h.mu.Lock()
		defer h.mu.Unlock()
		if hosted := h.replicas[name]; hosted != nil && hosted.replica != nil {
			found = hosted
			hosted.activeStreams++
			hosted.running.Add(1)
		}
		return found != nil
	})
	return found
}

// Linger keeps serving as a backup until no owner uses this node any more, for at most maxLingerDuration. It is the last
// step of a node that is shutting down, after its roles have stopped.
//
// An owner cannot commit without its backup, unless the orchestrator removes that backup from the shard. When all nodes
// stop together there is no orchestrator, so owners could not commit their last output if their backups left first.
func (h *Host) Linger(ctx context.Context) {
	for _, hosted := range h.snapshotReplicas() {
		if hosted.shard.Load().Backup.Node != h.cfg.Self.ID {
			// Stop every replica that is not a backup; ErrMoved says that this node no longer owns the shard. This closes the
			// streams that this node has opened as an owner. The nodes at their other ends may be in Linger too, waiting for that.
			hosted.cancel(ErrMoved)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, maxLingerDuration)
	defer cancel()
	_ = wait.Until(ctx, h.Changed, func() bool { // After the timeout, owners must wait for the Raft log to drop this node.
		h.mu.Lock()
		defer h.mu.Unlock()
		for _, hosted := range h.replicas {
			if hosted.activeStreams > 0 {
				return false
			}
		}
		return true
	})
}
