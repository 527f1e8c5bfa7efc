package consensus

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	"weir/consensus/internal/raftnode"
	"weir/consensus/internal/wire"
	"weir/consensus/state"
	"weir/topology"
)

// HandleRaft serves a stream on which another voter sends Raft RPCs to this node. It handles the RPCs one at a time
// until the stream ends, and then closes the stream.
func (c *Consensus) HandleRaft(ctx context.Context, peer topology.NodeID, conn net.Conn) {
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	for {
		var req raftnode.Request
		if err := wire.ReadFrame(conn, wire.MaxFrameBytes, &req); err != nil {
			if err != io.EOF && ctx.Err() == nil {
				c.log.Debug("raft stream ends", "peer", peer, "err", err)
			}
			return
		}
		c.latencies.RecordWrite(peer, req.Write)
		var resp raftnode.Response
		var err error
		if req.Snapshot == nil {
			resp = c.dispatchRequest(ctx, peer, req)
		} else if resp, err = c.receiveSnapshot(ctx, peer, conn, req); err != nil {
			if ctx.Err() == nil {
				c.log.Warn("snapshot rejected", "peer", peer, "bytes", req.Snapshot.Size, "err", err)
			}
			return
		}
		if err := conn.SetWriteDeadline(time.Now().Add(raftnode.AppendTimeout)); err != nil {
			return
		}
		resp.Write = c.latencies.OwnWrite()
		if err := wire.WriteFrame(conn, resp); err != nil {
			return
		}
	}
}

// receiveSnapshot serves an InstallSnapshot request, which the encoded State follows on conn. An error ends the stream.
func (c *Consensus) receiveSnapshot(
	ctx context.Context, peer topology.NodeID, conn net.Conn, req raftnode.Request,
) (resp raftnode.Response, err error) {
	size := req.Snapshot.Size
	if size < 0 || size > state.EncodedBytesLimit() {
		return resp, fmt.Errorf("%d bytes is the most", state.EncodedBytesLimit())
	}
	server := c.currentVoter() // this node's raft server; nil if none is running
	// If dispatchRequest is going to reject the request, skip the State without decoding it.
	if server == nil || server.ID() != req.To || req.Check(peer) != nil {
		_, err = io.CopyN(io.Discard, wire.TransferConn{Conn: conn}, size)
		resp = c.dispatchRequest(ctx, peer, req)
	} else {
		resp, err = server.ReceiveSnapshot(req, func() (*state.State, error) { return c.receiveState(wire.TransferConn{Conn: conn}, size) })
	}
	if errors.Is(err, state.ErrCannotApply) { // The State comes from a newer release, so this node must stop.
		c.abort(err)
	}
	if err != nil {
		return resp, err
	}
	return resp, conn.SetReadDeadline(time.Time{})
}

// dispatchRequest handles one request from peer. Raft RPCs are validated, and then passed to the local raft server. The
// stream also carries three requests that are not part of Raft, which are served here: Start, TestDisk and Resigns.
func (c *Consensus) dispatchRequest(ctx context.Context, peer topology.NodeID, req raftnode.Request) raftnode.Response {
	if req.Start {
		return c.serveStart(ctx, peer, req.StartedAt)
	}
	// A leader that suspects its own health sends TestDisk to have this node test its disk, before it decides whether to
	// step down. If it does step down, it announces that with the reason in Resigns.
	if req.TestDisk || req.Resigns != "" {
		return c.serveStepDownRequest(peer, req)
	}
	if err := req.Check(peer); err != nil {
		return raftnode.Response{Err: err.Error()}
	}
	if server := c.currentVoter(); server != nil {
		return server.Serve(req)
	}
	return req.Reject(c.Server())
}

// serveStart handles a leader's request to start raft on this node, which the leader is about to make a voter. The
// requester must be a voter.
//
// logStart is the first log index after the last recovery, as the requester knows it. It must match this node's, which
// is State.Began. Otherwise one of the two is still on a log that a recovery has replaced.
func (c *Consensus) serveStart(ctx context.Context, peer topology.NodeID, logStart uint64) raftnode.Response {
	if s := c.State(); !s.IsVoter(peer) || s.Began != logStart {
		return raftnode.Response{Err: fmt.Sprintf("%s is not a voter as far as this node knows", peer)}
	}
	ctx, cancel := context.WithTimeout(ctx, raftnode.RPCTimeout)
	defer cancel()
	reply := make(chan raftnode.Response, 1)
	select {
	case c.startRequests <- reply:
		return <-reply // raftLoop responds immediately
	case <-ctx.Done():
		return raftnode.Response{Err: "this node is busy or stopped"}
	}
}
