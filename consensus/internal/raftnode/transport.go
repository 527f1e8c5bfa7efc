package raftnode

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"weir/consensus/internal/logstore"
	"weir/consensus/internal/wire"
	"weir/consensus/state"
	"weir/internal/base/rto"
)

// These timeouts are those of quick machines. timeouts.go extends them.
const (
	// RPCTimeout is the timeout of an RPC without entries. After three election timeouts its response is useless.
	RPCTimeout = 3 * ElectionTimeout
	// AppendTimeout is the timeout of an RPC with entries. The largest message, of 16 MiB, takes 1.6 s at 10 MiB/s.
	AppendTimeout = 5 * time.Second
	// SnapshotAckTimeout is how long a voter may take to respond after the last byte of a snapshot. StoreTime, the
	// estimated time to write the snapshot to disk, is added.
	SnapshotAckTimeout = 30 * time.Second
	// leaderTransferTimeout is how long the next leader may take to receive the log, and then again to win the
	// election. It equals the time for which voters wait for a dead leader.
	leaderTransferTimeout = ElectionTimeout
	// extendedBatchBytes is the cost up to which entries are added to an RPC. That allows about 250 small ones.
	extendedBatchBytes = 512 << 10
	// maxPooledStreams is the number of unused streams kept open to each server: one each for heartbeats, entries and
	// votes.
	maxPooledStreams = 3
)

// raftTransport implements raft.Transport on top of streams to other nodes. It keeps a small pool
// of streams to each server. A stream carries one RPC at a time, so a heartbeat never queues behind entries.
//
// The addresses that raft sees are simply server IDs, and name the node to dial. The raft configuration therefore
// stays valid when network addresses change.
//
// To save CPU, a leader whose log has been unchanged for IdleDelay enters idle mode, in which it sends almost no
// heartbeats. When the transport sees that heartbeats are needed, it calls markBusy, which ends idle mode and prevents
// it for a given duration.
type raftTransport struct {
	dial         DialFunc
	id           raft.ServerID
	logs         raft.LogStore
	latencies    *Latencies
	extraTimeout func() time.Duration // returns the extra time to add to timeouts while a voter is overloaded

	// probation tracks a newly promoted voter. If that voter fails before its promotion has committed, the leader removes
	// it again.
	probation    voterProbation
	preVotes     sync.Map                                   // by raft.ServerID: the latest *raft.RequestPreVoteRequest to it, while that awaits its response
	preVoteRound atomic.Pointer[raft.RequestPreVoteRequest] // the latest, which raft sends to all voters
	overloaded   atomic.Bool                                // the timeouts of overloaded voters are in force
	raft         atomic.Pointer[raft.Raft]                  // the raft instance that uses this transport; nil until it has started

	// needsMaintenance is the channel of Voter.NeedsMaintenance. It has capacity 1.
	needsMaintenance chan struct{}

	incoming chan raft.RPC   // RPCs for the local raft server
	done     <-chan struct{} // closed by Close
	cancel   context.CancelFunc

	// withTimeout returns a context for opening a stream, since raft passes none. Close cancels it.
	withTimeout func(time.Duration) (context.Context, context.CancelFunc)

	mu             sync.Mutex
	busyUntil      time.Time // idle mode is not allowed before this time
	lastResponses  map[raft.ServerID]responseInfo
	leaseEnds      map[raft.ServerID]time.Time     // until when each follower has confirmed this server as its leader
	followerMeters map[raft.ServerID]*latencyMeter // write latency of each follower
	pooledStreams  map[raft.ServerID][]net.Conn
	openStreams    []net.Conn
	closed         bool
}

// responseInfo describes the last response from a server.
type responseInfo struct {
	receivedAt time.Time
	storeLost  bool // the node does not have the server that was called, as after losing its disk
}

// If the transport did not implement WithPreVote, raft would silently disable pre-vote.
var (
	_ raft.Transport   = (*raftTransport)(nil)
	_ raft.WithPreVote = (*raftTransport)(nil)
	_ raft.WithClose   = (*raftTransport)(nil)
)

func newRaftTransport(ctx context.Context, c Config, st raftStorage) *raftTransport {
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx)) // A leader that is shutting down still has to transfer leadership.
	return &raftTransport{
		dial: c.Dial, id: st.id, logs: st.logs, latencies: c.Latencies, extraTimeout: c.Slack, needsMaintenance: make(chan struct{}, 1),
		incoming: make(chan raft.RPC), done: ctx.Done(), cancel: cancel,
		withTimeout: func(timeout time.Duration) (context.Context, context.CancelFunc) {
			return context.WithTimeout(ctx, timeout)
		},
		pooledStreams:  make(map[raft.ServerID][]net.Conn),
		lastResponses:  make(map[raft.ServerID]responseInfo),
		followerMeters: make(map[raft.ServerID]*latencyMeter),
		leaseEnds:      make(map[raft.ServerID]time.Time),
	}
}

// timeoutFor returns how long to wait for an RPC to a server.
func (t *raftTransport) timeoutFor(id raft.ServerID, op rto.Operation) time.Duration {
	return op.Timeout(t.latencies.Slowest(nodeOfServer(id)), 0) + t.extraTimeout()
}

// Close aborts all RPCs. Raft calls it too.
func (t *raftTransport) Close() error {
	t.mu.Lock()
	t.closed = true
	open := t.openStreams
	t.openStreams, t.pooledStreams = nil, nil
	t.mu.Unlock()
	t.cancel()
	for _, c := range open {
		c.Close()
	}
	return nil
}

func (t *raftTransport) Consumer() <-chan raft.RPC     { return t.incoming }
func (t *raftTransport) LocalAddr() raft.ServerAddress { return raft.ServerAddress(t.id) }

func (t *raftTransport) EncodePeer(_ raft.ServerID, a raft.ServerAddress) []byte { return []byte(a) }
func (t *raftTransport) DecodePeer(b []byte) raft.ServerAddress                  { return raft.ServerAddress(b) }

// SetHeartbeatHandler ignores the library's fast path for heartbeats, which is unsafe (see heartbeat.go).
func (t *raftTransport) SetHeartbeatHandler(func(raft.RPC)) {}

// AppendEntriesPipeline is not supported. Entries are few and small, so one RPC at a time is fast enough.
func (t *raftTransport) AppendEntriesPipeline(raft.ServerID, raft.ServerAddress) (raft.AppendPipeline, error) {
	return nil, raft.ErrPipelineReplicationNotSupported
}

// AppendEntries sends entries or a heartbeat. If entries cannot be delivered, it returns the error only once the voter
// responds again or is no longer replicated to. Raft doubles its retry delay after each error, so returning fewer
// errors keeps that delay short, and a restarted voter catches up quickly.
func (t *raftTransport) AppendEntries(
	id raft.ServerID, _ raft.ServerAddress, in *raft.AppendEntriesRequest, out *raft.AppendEntriesResponse,
) error {
	if timedOut := t.followerMeter(id).stats().last >= AppendTimeout; !timedOut { // The path may be too narrow for more.
		t.extendBatch(in)
	}
	// Raft may have read these entries while a later leader was replacing them, so that they are a mixture of two logs.
	if r := t.raft.Load(); r != nil && r.CurrentTerm() != in.Term {
		return raft.ErrLeadershipLost
	}
	err := t.sendAppend(id, in, out)
	if err != nil && !isHeartbeat(in) {
		t.awaitVoterReturn(id, in.Term)
	}
	return err
}

// extendBatch adds the following entries to a request that raft has filled. Raft limits their number as if all had the
// maximum size, and each request costs a round trip and a write, so a slow follower would never catch up. Raft learns from
// the request itself which entries were sent.
func (t *raftTransport) extendBatch(in *raft.AppendEntriesRequest) {
	r := t.raft.Load()
	if r == nil || len(in.Entries) < maxAppendEntries {
		return
	}
	cost := 0
	for _, entry := range in.Entries {
		cost += len(entry.Data) + EntryOverheadBytes
	}
	for index := in.Entries[len(in.Entries)-1].Index + 1; index <= r.LastIndex() && cost < extendedBatchBytes; index++ {
		entry := new(raft.Log)
		if t.logs.GetLog(index, entry) != nil {
			return // Raft meets the same error when it builds the next request.
		}
		in.Entries = append(in.Entries, entry)
		cost += len(entry.Data) + EntryOverheadBytes
	}
}

// sendAppend makes one AppendEntries call, and measures the follower's write latency. Unlike AppendEntries, it returns
// a failure without delay. If the follower is on probation and the RPC fails, sendAppend reports success on its behalf,
// so that the leader keeps its quorum and can remove that voter again (see voterProbation).
func (t *raftTransport) sendAppend(id raft.ServerID, in *raft.AppendEntriesRequest, out *raft.AppendEntriesResponse) error {
	latency, slack := t.latencies.Slowest(nodeOfServer(id)), t.extraTimeout()
	timeout := awaitMainLoop.Timeout(latency, 0) + slack
	if isHeartbeat(in) {
		timeout = awaitResponse.Timeout(latency, 0) + slack
	} else if len(in.Entries) > 0 {
		timeout = awaitAppend.Timeout(latency, 0)
		// No other entries or commit index updates reach the follower while this RPC waits for its disk, so it needs heartbeats.
		t.markBusy(IdleDelay)
		meter := t.followerMeter(id)
		meter.startWrite()
		defer meter.finishWrite()
	}
	// A response confirms this leader for as long as that follower would wait for it.
	sentAt, lease := time.Now(), conditions{leader: latency, overloaded: t.overloaded.Load()}.timeouts().silence
	r, err := Response{}, errUnknownServer
	// A timeout of 0 means that the server has failed its probation, and is not called.
	if timeout = t.probation.appendTimeoutFor(id, in, latency, timeout, slack); timeout > 0 {
		r, err = t.call(id, timeout, Request{Append: in}, nil)
	}
	if err != nil {
		t.markBusy(IdleDelay) // Leave idle mode: raft backs off after a failed append, so only heartbeats keep up contact.
	} else if r.Append != nil && r.Append.Term == in.Term {
		t.renewLease(id, sentAt, lease)
	}
	if err != nil && t.probation.ackOnBehalf(id, in) {
		r.Append, err = &raft.AppendEntriesResponse{Term: in.Term, Success: true}, nil
	}
	return copyResponse(out, r.Append, err)
}

func (t *raftTransport) TimeoutNow(id raft.ServerID, _ raft.ServerAddress, in *raft.TimeoutNowRequest, out *raft.TimeoutNowResponse) error {
	r, err := t.call(id, AwaitTransfer.Timeout(t.latencies.Slowest(nodeOfServer(id)), 0), Request{Timeout: in}, nil)
	return copyResponse(out, r.Timeout, err)
}

// header returns the header that identifies this server in an RPC.
func (t *raftTransport) header() raft.RPCHeader {
	return raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(t.id), Addr: []byte(t.id)}
}

func (t *raftTransport) InstallSnapshot(
	id raft.ServerID, _ raft.ServerAddress, in *raft.InstallSnapshotRequest, out *raft.InstallSnapshotResponse, data io.Reader,
) error {
	// data does not hold encoded bytes. It wraps the snapshot's State in memory, which is encoded here.
	snap, err := unwrapSnapshot(data)
	if err != nil {
		return err
	}
	encoded, err := state.Encode(snap.State)
	if err != nil {
		return err
	}
	in.Size = encoded.Size()
	r, err := t.call(id, SnapshotAckTimeout, Request{Snapshot: in}, func(c net.Conn) error {
		if err := snap.send(encoded, wire.TransferConn{Conn: c}); err != nil {
			return err
		}
		return c.SetDeadline(time.Now().Add(SnapshotAckTimeout + logstore.StoreTime(snap.State)))
	})
	return copyResponse(out, r.Snapshot, err)
}

// copyResponse copies got to out, unless the RPC failed or returned a response of another type.
func copyResponse[T any](out, got *T, err error) error {
	if err != nil {
		return err
	}
	if got == nil {
		return errors.New("the response has the wrong type")
	}
	*out = *got
	return nil
}

// call sends a request to a server and waits for the response. If writeBody is not nil, it writes the data that follows
// the request.
func (t *raftTransport) call(id raft.ServerID, timeout time.Duration, req Request, writeBody func(net.Conn) error) (Response, error) {
	c, err := t.acquireStream(id, timeout)
	if err != nil {
		return Response{}, fmt.Errorf("open raft stream to %s: %w", id, err)
	}
	req.To, req.Write = state.Server(id), t.latencies.OwnWrite()
	resp, err := RoundTrip(c, timeout, req, writeBody)
	if err != nil {
		t.discardStreams(id, c)
		return Response{}, fmt.Errorf("raft call to %s: %w", id, err)
	}
	t.latencies.RecordWrite(nodeOfServer(id), resp.Write)
	t.releaseStream(id, c, responseInfo{receivedAt: time.Now(), storeLost: resp.Err == errUnknownServer.Error()})
	if resp.Err != "" {
		return Response{}, fmt.Errorf("raft call to %s: %s", id, resp.Err)
	}
	return resp, nil
}

// acquireStream takes an unused stream to the server from the pool, or opens a new one.
func (t *raftTransport) acquireStream(id raft.ServerID, timeout time.Duration) (net.Conn, error) {
	t.mu.Lock()
	if pooled := t.pooledStreams[id]; len(pooled) > 0 {
		c := pooled[len(pooled)-1]
		t.pooledStreams[id] = pooled[:len(pooled)-1]
		t.mu.Unlock()
		return c, nil
	}
	t.mu.Unlock()
	ctx, cancel := t.withTimeout(timeout)
	defer cancel()
	c, err := t.dial(ctx, nodeOfServer(id))
	if err != nil {
		return nil, err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed {
		c.Close()
		return nil, errClosed
	}
	t.openStreams = append(t.openStreams, c)
	return c, nil
}

// releaseStream records a response from the server, and returns the stream to the pool, or closes it if the pool is
// full.
func (t *raftTransport) releaseStream(id raft.ServerID, c net.Conn, info responseInfo) {
	t.mu.Lock()
	// A long gap between responses means that the network or the peer is too slow for idle mode. Prevent that mode for a
	// while.
	if last, ok := t.lastResponses[id]; ok && info.receivedAt.Sub(last.receivedAt) > maxIdleResponseGap {
		t.markBusyLocked(idleHoldoff)
	}
	t.lastResponses[id] = info
	if !t.closed && len(t.pooledStreams[id]) < maxPooledStreams {
		t.pooledStreams[id] = append(t.pooledStreams[id], c)
		t.mu.Unlock()
		return
	}
	t.openStreams = slices.DeleteFunc(t.openStreams, func(open net.Conn) bool { return open == c })
	t.mu.Unlock()
	c.Close()
}

func (t *raftTransport) lastResponse(id raft.ServerID) responseInfo {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.lastResponses[id]
}

// discardStreams closes a stream that failed, along with the pooled streams to the same server, which would probably
// fail too.
func (t *raftTransport) discardStreams(id raft.ServerID, c net.Conn) {
	t.mu.Lock()
	failed := append(t.pooledStreams[id], c)
	if !t.closed {
		t.pooledStreams[id] = nil
	}
	for _, c := range failed {
		t.openStreams = slices.DeleteFunc(t.openStreams, func(open net.Conn) bool { return open == c })
	}
	t.mu.Unlock()
	for _, c := range failed {
		c.Close()
	}
}

// serve passes an incoming request to the local raft server, and returns its response.
func (t *raftTransport) serve(req Request) Response {
	reply := make(chan raft.RPCResponse, 1)
	rpc := raft.RPC{RespChan: reply}
	switch {
	case req.Append != nil:
		rpc.Command = req.Append
	case req.Vote != nil:
		rpc.Command = req.Vote
	case req.PreVote != nil:
		rpc.Command = req.PreVote
	case req.Timeout != nil:
		rpc.Command = req.Timeout
	case req.Snapshot != nil:
		// The caller has already decoded the snapshot and handed it to the snapshot store, so raft is given no bytes to read.
		req.Snapshot.Size = 0
		rpc.Command, rpc.Reader = req.Snapshot, bytes.NewReader(nil)
	default:
		return Response{Err: "unknown call: upgrade weir"}
	}
	select {
	case t.incoming <- rpc:
		return t.awaitResponse(reply)
	case <-t.done:
		return Response{Err: errClosed.Error()}
	}
}

// awaitResponse waits for the response to an RPC that the local raft server has taken.
func (t *raftTransport) awaitResponse(reply <-chan raft.RPCResponse) Response {
	select {
	case r := <-reply:
		return toWireResponse(r)
	case <-t.done:
		return Response{Err: errClosed.Error()}
	}
}
