package raftnode

import (
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/hashicorp/raft"

	"weir/consensus/internal/wire"
	"weir/consensus/state"
	"weir/topology"
)

// The errors with which a node rejects an RPC. Their texts are for users, and say "vote" for the node's Raft server,
// which consists of its identity as a voter and its log on disk. The text of errUnknownServer is wire format: by it, leaders
// recognize a voter that has lost its store.
var (
	errClosed        = errors.New("this node has stopped")
	errUnknownServer = errors.New("this node does not have that vote")
	errNotRunning    = errors.New("raft does not run on this node at the moment")
	errBeingRemoved  = errors.New("this node is losing that vote")
	errAlsoCandidate = errors.New("this node is a candidate too")
)

// Request is the wire format of an RPC between raft servers. Exactly one of the pointers, Start, TestDisk or
// Resigns is set.
type Request struct {
	To       state.Server                 `json:"to,omitempty"`
	Append   *raft.AppendEntriesRequest   `json:"append,omitempty"`
	Vote     *raft.RequestVoteRequest     `json:"vote,omitempty"`
	PreVote  *raft.RequestPreVoteRequest  `json:"pre_vote,omitempty"`
	Timeout  *raft.TimeoutNowRequest      `json:"timeout,omitempty"`
	Snapshot *raft.InstallSnapshotRequest `json:"snapshot,omitempty"` // the encoded State follows the frame
	Start    bool                         `json:"stand,omitempty"`    // asks a node that is to become a voter to start its Raft server
	// StartedAt accompanies Start. A recovery from quorum loss replaces the Raft log with a new one, and StartedAt is the
	// first index of the caller's log, or 0 if there was no recovery. The receiver rejects the request if its own value
	// differs, because one of the two nodes is then still on a log that has been replaced.
	StartedAt uint64 `json:"began,omitempty"`

	// TestDisk asks the node to respond after a test write to its disk. A leader whose own disk hangs sends it, to find a
	// healthy successor.
	TestDisk bool `json:"test_disk,omitempty"`
	// Resigns announces that the leader is about to step down, and holds the reason.
	Resigns string `json:"resigns,omitempty"`

	// Write is the sender's Latencies.OwnWrite.
	Write time.Duration `json:"write,omitempty"`

	state *state.State // with Snapshot, on the receiver: the decoded State
}

// Response is the wire format of the response to a Request. If Err is set, the request failed.
type Response struct {
	Err      string                        `json:"err,omitempty"`
	Append   *raft.AppendEntriesResponse   `json:"append,omitempty"`
	Vote     *raft.RequestVoteResponse     `json:"vote,omitempty"`
	PreVote  *raft.RequestPreVoteResponse  `json:"pre_vote,omitempty"`
	Timeout  *raft.TimeoutNowResponse      `json:"timeout,omitempty"`
	Snapshot *raft.InstallSnapshotResponse `json:"snapshot,omitempty"`
	Server   state.Server                  `json:"stood,omitempty"`   // for Start: the node's server ID
	Applied  uint64                        `json:"applied,omitempty"` // for Start: the last applied index
	Behind   bool                          `json:"behind,omitempty"`  // for Start: the node is catching up from a large snapshot
	Write    time.Duration                 `json:"write,omitempty"`   // as in Request
}

// RoundTrip sends a request on a stream, and reads the response. If writeBody is not nil, it writes the data that follows
// the request.
func RoundTrip(c net.Conn, timeout time.Duration, req Request, writeBody func(net.Conn) error) (Response, error) {
	if err := c.SetDeadline(time.Now().Add(timeout)); err != nil {
		return Response{}, err
	}
	if err := wire.WriteFrame(c, req); err != nil {
		return Response{}, err
	}
	if writeBody != nil {
		if err := writeBody(c); err != nil {
			return Response{}, err
		}
	}
	var resp Response
	err := wire.ReadFrame(c, wire.MaxFrameBytes, &resp)
	return resp, err
}

// validate returns an error for a malformed request that would make raft panic.
func (req Request) validate() (err error) {
	defer func() {
		if recover() != nil {
			err = errors.New("the call has a list of voters that cannot be read")
		}
	}()
	if req.Snapshot != nil {
		raft.DecodeConfiguration(req.Snapshot.Configuration)
	}
	if req.Append == nil {
		return nil
	}
	for _, l := range req.Append.Entries {
		if l == nil {
			return errors.New("the call has an empty entry")
		}
		if l.Type == raft.LogConfiguration {
			raft.DecodeConfiguration(l.Data)
		}
	}
	return nil
}

// isHeartbeat uses the same rule as raft's NetworkTransport.
func isHeartbeat(a *raft.AppendEntriesRequest) bool {
	return a.Term != 0 && a.PrevLogEntry == 0 && a.PrevLogTerm == 0 && len(a.Entries) == 0 && a.LeaderCommitIndex == 0
}

func toWireResponse(r raft.RPCResponse) Response {
	var out Response
	if r.Error != nil {
		out.Err = r.Error.Error()
	}
	switch v := r.Response.(type) {
	case *raft.AppendEntriesResponse:
		out.Append = v
	case *raft.RequestVoteResponse:
		out.Vote = v
	case *raft.RequestPreVoteResponse:
		out.PreVote = v
	case *raft.TimeoutNowResponse:
		out.Timeout = v
	case *raft.InstallSnapshotResponse:
		out.Snapshot = v
	}
	return out
}

// sender returns the server ID that the request claims to come from.
func (req Request) sender() string {
	var h raft.RPCHeader
	switch {
	case req.Append != nil:
		h = req.Append.RPCHeader
	case req.Vote != nil:
		h = req.Vote.RPCHeader
	case req.PreVote != nil:
		h = req.PreVote.RPCHeader
	case req.Timeout != nil:
		h = req.Timeout.RPCHeader
	case req.Snapshot != nil:
		h = req.Snapshot.RPCHeader
	}
	return string(h.ID)
}

func nodeOfServer(id raft.ServerID) topology.NodeID { return state.Server(id).Node() }

// Check returns an error if a Raft RPC is malformed, or claims to come from another node than peer.
func (req Request) Check(peer topology.NodeID) error {
	if state.Server(req.sender()).Node() != peer {
		return fmt.Errorf("node %s calls as server %s", peer, req.sender())
	}
	return req.validate()
}

// Reject returns the response to a Raft RPC of a node on which no Voter runs. stored is the server ID in its store, or "".
func (req Request) Reject(stored state.Server) Response {
	if stored == req.To {
		return Response{Err: errNotRunning.Error()} // The node is starting or stopping.
	}
	return Response{Err: errUnknownServer.Error()}
}
