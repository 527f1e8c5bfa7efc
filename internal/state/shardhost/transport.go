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

// A stream between two replicas begins with the length of their store's name, in two bytes, and that name.

const (
	// nameWait is how long that name may take to arrive.
	nameWait = 10 * time.Second
	// catchUp is how long a stream waits for this node to learn that it has the replica.
	catchUp = 2 * time.Second
	// lingerMax is how long a node that has left still serves as a backup. weir up kills a node after 5 s.
	lingerMax = 3 * time.Second
)

// dial opens a stream to the replica of a store on another node.
func (h *Host) dial(ctx context.Context, to topology.NodeID, name string) (net.Conn, error) {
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

// Serve hands a stream from another node to its replica, and closes it at the end.
func (h *Host) Serve(ctx context.Context, conn net.Conn) {
	defer conn.Close()
	_ = conn.SetReadDeadline(time.Now().Add(nameWait)) // If the stream has ended, the read fails.
	name, err := readName(conn)
	if err != nil {
		h.cfg.Log.Debug("stream of a replica not read", "err", err)
		return
	}
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	if h.Waits() {
		h.cfg.Log.Debug("stream of a replica refused", "store", name, "err", replica.Reject(conn))
		return
	}
	_ = conn.SetReadDeadline(time.Time{})
	var watcher sync.WaitGroup
	defer watcher.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	watcher.Go(func() { // ended by cancel
		_ = wait.Until(ctx, h.Changed, h.Waits)
		conn.Close() // The owner dials again, and is refused.
	})
	m := h.attach(ctx, name)
	if m == nil {
		return // The owner dials again.
	}
	defer m.users.Done()
	defer h.change(func() { m.streams-- })
	err = m.replica.Serve(m.ctx, conn)
	h.cfg.Log.Debug("stream of a replica ended", "store", name, "err", err)
}

func readName(r io.Reader) (string, error) {
	var length uint16
	if err := binary.Read(r, binary.BigEndian, &length); err != nil {
		return "", err
	}
	name := make([]byte, length)
	_, err := io.ReadFull(r, name)
	return string(name), err
}

// attach counts a stream at the member that has a store. It returns nil if there is none within catchUp.
func (h *Host) attach(ctx context.Context, name string) (found *member) {
	ctx, cancel := context.WithTimeout(ctx, catchUp)
	defer cancel()
	_ = wait.Until(ctx, h.Changed, func() bool { // After the timeout, found is nil.
		h.mu.Lock()
		defer h.mu.Unlock()
		if m := h.members[name]; m != nil && m.replica != nil {
			found = m
			m.streams++
			m.users.Add(1)
		}
		return found != nil
	})
	return found
}

// Linger is the last step of a node that leaves, after its roles have ended. It waits until no owner uses this node as its backup.
// When all nodes stop together, there is no leader to drop a backup, and owners could not commit their last output without it.
func (h *Host) Linger(ctx context.Context) {
	for _, m := range h.all() {
		if m.shard.Load().Backup.Node != h.cfg.Self.ID {
			m.cancel(ErrMoved) // This releases the backups of its own shards.
		}
	}
	ctx, cancel := context.WithTimeout(ctx, lingerMax)
	defer cancel()
	_ = wait.Until(ctx, h.Changed, func() bool { // After the timeout, owners wait for the log.
		h.mu.Lock()
		defer h.mu.Unlock()
		for _, m := range h.members {
			if m.streams > 0 {
				return false
			}
		}
		return true
	})
}
