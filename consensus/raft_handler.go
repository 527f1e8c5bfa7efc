package consensus

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	"github.com/hashicorp/raft"

	"weir/consensus/state"
	"weir/topology"
)

// HandleRaft serves a stream on which another voter sends Raft RPCs to this node. It handles the RPCs one at a time
// until the stream ends, and then closes the stream.
func (c *Consensus) HandleRaft(ctx context.Context, peer topology.NodeID, conn net.Conn) {
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	for {
		var req raftRequest
		if err := readFrame(conn, maxFrameBytes, &req); err != nil {
			if err != io.EOF && ctx.Err() == nil {
				c.log.Debug("raft stream ends", "peer", peer, "err", err)
			}
			return
		}
		var resp raftResponse
		var err error
		if req.Snapshot == nil {
			resp = c.dispatchRequest(ctx, peer, req)
		} else if resp, err = c.receiveSnapshot(ctx, peer, conn, req); err != nil {
			if ctx.Err() == nil {
				c.log.Warn("snapshot rejected", "peer", peer, "bytes", req.Snapshot.Size, "err", err)
			}
			return
		}
		if err := conn.SetWriteDeadline(time.Now().Add(appendTimeout)); err != nil {
			return
		}
		if err := writeFrame(conn, resp); err != nil {
			return
		}
	}
}

// receiveSnapshot reads the encoded State that follows an InstallSnapshot request, and only then passes the request to
// raft, which would otherwise block for the entire transfer. An error ends the stream.
func (c *Consensus) receiveSnapshot(ctx context.Context, peer topology.NodeID, conn net.Conn, req raftRequest) (resp raftResponse, err error) {
	size := req.Snapshot.Size
	if size < 0 || size > state.EncodedBytesLimit() {
		return resp, fmt.Errorf("%d bytes is the most", state.EncodedBytesLimit())
	}
	server := c.currentVoter() // this node's raft server; nil if none is running
	// If dispatchRequest is going to reject the request, skip the State without decoding it.
	if server == nil || server.id != req.To || nodeOfServer(raft.ServerID(req.sender())) != peer || req.validate() != nil {
		_, err = io.CopyN(io.Discard, transferConn{conn: conn}, size)
	} else {
		// A large snapshot takes long to transfer. Record that one is in progress, so that this server counts as catching up
		// with the leader in the meantime.
		if size > largeBacklogBytes {
			server.catchUp.beginSnapshot()
			defer func() { server.catchUp.endSnapshot(resp.Snapshot != nil && resp.Snapshot.Success) }()
		}
		// transferConn extends the connection's deadline before each read.
		if req.state, err = c.receiveState(transferConn{conn: conn}, size); err == nil {
			// If the State has a large job backlog, that is stored in a separate file. Write the file now, so that raft can store
			// the snapshot quickly.
			defer c.store.releaseBacklogFile(req.state)
			err = c.store.prepareBacklogFile(req.state)
		}
	}
	if errors.Is(err, state.ErrCannotApply) { // The State comes from a newer release, so this node must stop.
		c.abort(err)
	}
	if err != nil {
		return resp, err
	}
	return c.dispatchRequest(ctx, peer, req), conn.SetReadDeadline(time.Time{})
}

// dispatchRequest handles one request from peer. Raft RPCs are validated, and then passed to the local raft server. The
// stream also carries three requests that are not part of Raft, which are served here: Start, TestDisk and Resigns.
func (c *Consensus) dispatchRequest(ctx context.Context, peer topology.NodeID, req raftRequest) raftResponse {
	if req.Start {
		return c.serveStart(ctx, peer, req.Began)
	}
	// A leader that suspects its own health sends TestDisk to have this node test its disk, before it decides whether to
	// step down. If it does step down, it announces that with the reason in Resigns.
	if req.TestDisk || req.Resigns != "" {
		return c.serveStepDownRequest(peer, req)
	}
	if nodeOfServer(raft.ServerID(req.sender())) != peer {
		return raftResponse{Err: fmt.Sprintf("node %s calls as server %s", peer, req.sender())}
	}
	if err := req.validate(); err != nil {
		return raftResponse{Err: err.Error()}
	}
	server := c.currentVoter()
	switch {
	case server != nil:
		return server.serve(req)
	case c.Server() == Server(req.To): // The request is addressed to this node's raft server ID.
		return raftResponse{Err: errNotRunning.Error()} // The node is starting or stopping.
	}
	return raftResponse{Err: errUnknownServer.Error()}
}

// serveStart handles a leader's request to start raft on this node, which the leader is about to make a voter. The
// requester must be a voter.
//
// logStart is the first log index after the last recovery, as the requester knows it. It must match this node's, which
// is State.Began. Otherwise one of the two is still on a log that a recovery has replaced.
func (c *Consensus) serveStart(ctx context.Context, peer topology.NodeID, logStart uint64) raftResponse {
	if s := c.State(); !s.Votes(peer) || s.Began != logStart {
		return raftResponse{Err: fmt.Sprintf("%s is not a voter as far as this node knows", peer)}
	}
	ctx, cancel := context.WithTimeout(ctx, rpcTimeout)
	defer cancel()
	reply := make(chan raftResponse, 1)
	select {
	case c.startRequests <- reply:
		return <-reply // raftLoop responds immediately
	case <-ctx.Done():
		return raftResponse{Err: "this node is busy or stopped"}
	}
}
