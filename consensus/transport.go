package consensus

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"weir/consensus/state"
	"weir/topology"
)

const (
	// callWait is how long a call without entries may take. After three election timeouts its answer is of no use.
	callWait = 3 * electionTimeout
	// appendWait is how long a call with entries may take. A full frame takes 1.6 s at 10 MiB/s.
	appendWait = 5 * time.Second
	// snapshotWait is how long a voter may take to answer after the last byte of a snapshot. StoreTime is added.
	snapshotWait = 30 * time.Second
	// idleStreams is how many unused streams to one server stay open: one for heartbeats, one for entries, one for votes.
	idleStreams = 3
)

var (
	errClosed     = errors.New("this node has stopped")
	errNoVote     = errors.New("this node does not have that vote")
	errNotRunning = errors.New("raft does not run on this node at the moment")
	errLosingVote = errors.New("this node is losing that vote")
)

// request is a call of one raft server to another. One of the pointers, Start, TestDisk or Resigns is set.
type request struct {
	To       raft.ServerID                `json:"to,omitempty"`
	Append   *raft.AppendEntriesRequest   `json:"append,omitempty"`
	Vote     *raft.RequestVoteRequest     `json:"vote,omitempty"`
	PreVote  *raft.RequestPreVoteRequest  `json:"pre_vote,omitempty"`
	Timeout  *raft.TimeoutNowRequest      `json:"timeout,omitempty"`
	Snapshot *raft.InstallSnapshotRequest `json:"snapshot,omitempty"` // the data come after the request
	Start    bool                         `json:"stand,omitempty"`    // start raft
	Began    uint64                       `json:"began,omitempty"`    // with Start: State.Began of the caller

	// Releases before 0.4.0 answer these two with an error.
	TestDisk bool   `json:"test_disk,omitempty"` // answer after a test write
	Resigns  string `json:"resigns,omitempty"`   // why the leader is about to hand over

	state *State // of a snapshot that has arrived
}

// response answers a request. With Err the request was not carried out.
type response struct {
	Err      string                        `json:"err,omitempty"`
	Append   *raft.AppendEntriesResponse   `json:"append,omitempty"`
	Vote     *raft.RequestVoteResponse     `json:"vote,omitempty"`
	PreVote  *raft.RequestPreVoteResponse  `json:"pre_vote,omitempty"`
	Timeout  *raft.TimeoutNowResponse      `json:"timeout,omitempty"`
	Snapshot *raft.InstallSnapshotResponse `json:"snapshot,omitempty"`
	Server   raft.ServerID                 `json:"stood,omitempty"`   // after Start
	Applied  uint64                        `json:"applied,omitempty"` // after Start: the last index that was applied
	Behind   bool                          `json:"behind,omitempty"`  // after Start: it is catching up from a large snapshot
}

// transport carries raft's calls over streams of a Net. A stream serves one call at a time, so heartbeats never wait for entries.
//
// The addresses that raft sees are server IDs. Net finds the nodes, so the list of voters stays right when addresses change.
type transport struct {
	net   Net
	id    raft.ServerID
	slack func() time.Duration // as in Config

	trial trial
	raft  atomic.Pointer[raft.Raft] // the user of this transport; nil until it has started

	stirred chan struct{} // a flag: a rest has ended

	calls chan raft.RPC
	done  <-chan struct{} // closed by Close
	close context.CancelFunc
	beats sync.WaitGroup // the heartbeats that raft handles

	// withTimeout returns the context for opening a stream, because raft passes none. Close ends it.
	withTimeout func(time.Duration) (context.Context, context.CancelFunc)

	mu        sync.Mutex
	restless  time.Time // until when this voter does not rest
	heartbeat func(raft.RPC)
	answers   map[raft.ServerID]lastAnswer
	meters    map[raft.ServerID]*meter
	idle      map[raft.ServerID][]net.Conn
	open      map[net.Conn]struct{}
	closed    bool
}

type lastAnswer struct {
	at   time.Time
	lost bool // the node no longer has the store of that server
}

// Without WithPreVote, raft silently works without pre-vote.
var (
	_ raft.Transport   = (*transport)(nil)
	_ raft.WithPreVote = (*transport)(nil)
	_ raft.WithClose   = (*transport)(nil)
)

func newTransport(ctx context.Context, n Net, id raft.ServerID, slack func() time.Duration) *transport {
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx)) // a leader that stops still hands leadership over
	return &transport{
		net: n, id: id, slack: slack, stirred: make(chan struct{}, 1),
		calls: make(chan raft.RPC), done: ctx.Done(), close: cancel,
		withTimeout: func(wait time.Duration) (context.Context, context.CancelFunc) {
			return context.WithTimeout(ctx, wait)
		},
		idle:    make(map[raft.ServerID][]net.Conn),
		open:    make(map[net.Conn]struct{}),
		answers: make(map[raft.ServerID]lastAnswer),
		meters:  make(map[raft.ServerID]*meter),
	}
}

// Close ends all calls. Raft calls it too.
func (t *transport) Close() error {
	t.mu.Lock()
	t.closed = true
	open := t.open
	t.open, t.idle = nil, nil
	t.mu.Unlock()
	t.close()
	for c := range open {
		c.Close()
	}
	t.beats.Wait()
	return nil
}

func (t *transport) Consumer() <-chan raft.RPC     { return t.calls }
func (t *transport) LocalAddr() raft.ServerAddress { return raft.ServerAddress(t.id) }

func (t *transport) EncodePeer(_ raft.ServerID, a raft.ServerAddress) []byte { return []byte(a) }
func (t *transport) DecodePeer(b []byte) raft.ServerAddress                  { return raft.ServerAddress(b) }

func (t *transport) SetHeartbeatHandler(f func(raft.RPC)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.heartbeat = f
}

// AppendEntriesPipeline is not supported. Entries are few and small, so one call at a time is fast enough.
func (t *transport) AppendEntriesPipeline(raft.ServerID, raft.ServerAddress) (raft.AppendPipeline, error) {
	return nil, raft.ErrPipelineReplicationNotSupported
}

func (t *transport) AppendEntries(
	id raft.ServerID, _ raft.ServerAddress, in *raft.AppendEntriesRequest, out *raft.AppendEntriesResponse,
) error {
	err := t.sendAppend(id, in, out)
	if err != nil && !isHeartbeat(in) {
		t.awaitVoterReturn(id, in.Term)
	}
	return err
}

// sendAppend makes one AppendEntries call.
func (t *transport) sendAppend(id raft.ServerID, in *raft.AppendEntriesRequest, out *raft.AppendEntriesResponse) error {
	wait := callWait + t.slack()
	if len(in.Entries) > 0 {
		wait = appendWait
		t.stir(restAfter) // the call waits for the voter's disk, and heartbeats do not
		writes := t.meterOf(id)
		writes.begin()
		defer writes.end()
	}
	r, err := response{}, errNoVote
	if wait = t.trial.limit(id, in, wait, t.slack()); wait > 0 {
		r, err = t.call(id, wait, request{Append: in}, nil)
	}
	if err != nil {
		t.stir(restAfter) // raft makes long pauses between such calls, but not between heartbeats
	}
	if err != nil && t.trial.standsIn(id, in) {
		r.Append, err = &raft.AppendEntriesResponse{Term: in.Term, Success: true}, nil
	}
	return answer(out, r.Append, err)
}

func (t *transport) RequestVote(id raft.ServerID, _ raft.ServerAddress, in *raft.RequestVoteRequest, out *raft.RequestVoteResponse) error {
	r, err := t.call(id, callWait+t.slack(), request{Vote: in}, nil)
	return answer(out, r.Vote, err)
}

func (t *transport) RequestPreVote(
	id raft.ServerID, _ raft.ServerAddress, in *raft.RequestPreVoteRequest, out *raft.RequestPreVoteResponse,
) error {
	r, err := t.call(id, callWait+t.slack(), request{PreVote: in}, nil)
	return answer(out, r.PreVote, err)
}

func (t *transport) TimeoutNow(id raft.ServerID, _ raft.ServerAddress, in *raft.TimeoutNowRequest, out *raft.TimeoutNowResponse) error {
	r, err := t.call(id, handOverWait, request{Timeout: in}, nil)
	return answer(out, r.Timeout, err)
}

// timeoutNow returns the request that makes a voter start an election at once.
func (t *transport) timeoutNow() *raft.TimeoutNowRequest {
	return &raft.TimeoutNowRequest{RPCHeader: raft.RPCHeader{
		ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(t.id), Addr: []byte(t.id),
	}}
}

func (t *transport) InstallSnapshot(
	id raft.ServerID, _ raft.ServerAddress, in *raft.InstallSnapshotRequest, out *raft.InstallSnapshotResponse, data io.Reader,
) error {
	snap, err := opened(data)
	if err != nil {
		return err
	}
	encoded, err := state.Encode(snap.state)
	if err != nil {
		return err
	}
	in.Size = encoded.Size()
	r, err := t.call(id, snapshotWait, request{Snapshot: in}, func(c net.Conn) error {
		if err := snap.send(encoded, transfer{conn: c}); err != nil {
			return err
		}
		return c.SetDeadline(time.Now().Add(snapshotWait + StoreTime(snap.state)))
	})
	return answer(out, r.Snapshot, err)
}

func answer[T any](out, got *T, err error) error {
	if err != nil {
		return err
	}
	if got == nil {
		return errors.New("the answer has the wrong type")
	}
	*out = *got
	return nil
}

// call sends a request and what data writes, and waits for the answer.
func (t *transport) call(id raft.ServerID, wait time.Duration, in request, data func(net.Conn) error) (response, error) {
	c, err := t.stream(id, wait)
	if err != nil {
		return response{}, fmt.Errorf("open raft stream to %s: %w", id, err)
	}
	in.To = id
	out, err := exchange(c, wait, in, data)
	if err != nil {
		t.drop(id, c)
		return response{}, fmt.Errorf("raft call to %s: %w", id, err)
	}
	t.keep(id, c, lastAnswer{at: time.Now(), lost: out.Err == errNoVote.Error()})
	if out.Err != "" {
		return response{}, fmt.Errorf("raft call to %s: %s", id, out.Err)
	}
	return out, nil
}

func exchange(c net.Conn, wait time.Duration, in request, data func(net.Conn) error) (response, error) {
	if err := c.SetDeadline(time.Now().Add(wait)); err != nil {
		return response{}, err
	}
	if err := writeFrame(c, in); err != nil {
		return response{}, err
	}
	if data != nil {
		if err := data(c); err != nil {
			return response{}, err
		}
	}
	var out response
	err := readFrame(c, frameBytesMax, &out)
	return out, err
}

// stream returns an idle stream to the server, or opens one.
func (t *transport) stream(id raft.ServerID, wait time.Duration) (net.Conn, error) {
	t.mu.Lock()
	if idle := t.idle[id]; len(idle) > 0 {
		c := idle[len(idle)-1]
		t.idle[id] = idle[:len(idle)-1]
		t.mu.Unlock()
		return c, nil
	}
	t.mu.Unlock()
	ctx, cancel := t.withTimeout(wait)
	defer cancel()
	c, err := t.net.Open(ctx, nodeOf(id), "", StreamRaft)
	if err != nil {
		return nil, err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed {
		c.Close()
		return nil, errClosed
	}
	t.open[c] = struct{}{}
	return c, nil
}

// keep notes an answer, and keeps the stream for the next call.
func (t *transport) keep(id raft.ServerID, c net.Conn, a lastAnswer) {
	t.mu.Lock()
	if last, ok := t.answers[id]; ok && a.at.Sub(last.at) > restGapMax {
		t.stirLocked(restShy)
	}
	t.answers[id] = a
	if !t.closed && len(t.idle[id]) < idleStreams {
		t.idle[id] = append(t.idle[id], c)
		t.mu.Unlock()
		return
	}
	delete(t.open, c)
	t.mu.Unlock()
	c.Close()
}

func (t *transport) answered(id raft.ServerID) lastAnswer {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.answers[id]
}

// drop closes a stream that failed, and the idle streams to the same server, because they probably fail too.
func (t *transport) drop(id raft.ServerID, c net.Conn) {
	t.mu.Lock()
	gone := append(t.idle[id], c)
	if !t.closed {
		t.idle[id] = nil
	}
	for _, c := range gone {
		delete(t.open, c)
	}
	t.mu.Unlock()
	for _, c := range gone {
		c.Close()
	}
}

// serve passes a request to raft and returns the answer.
func (t *transport) serve(in request) response {
	reply := make(chan raft.RPCResponse, 1)
	call := raft.RPC{RespChan: reply}
	isBeat := false
	switch {
	case in.To != t.id:
		return response{Err: errNoVote.Error()}
	case in.Append != nil:
		call.Command = in.Append
		isBeat = isHeartbeat(in.Append)
	case in.Vote != nil:
		call.Command = in.Vote
	case in.PreVote != nil:
		call.Command = in.PreVote
	case in.Timeout != nil:
		call.Command = in.Timeout
	case in.Snapshot != nil:
		in.Snapshot.Size = 0 // snapshots.arrived has the State
		call.Command, call.Reader = in.Snapshot, bytes.NewReader(nil)
	default:
		return response{Err: "unknown call: run a newer program"}
	}
	if !isBeat || !t.beat(call) {
		select {
		case t.calls <- call:
		case <-t.done:
			return response{Err: errClosed.Error()}
		}
	}
	select {
	case r := <-reply:
		return toResponse(r)
	case <-t.done:
		return response{Err: errClosed.Error()}
	}
}

// beat has raft handle a heartbeat on this goroutine, and reports whether it did. Raft's Shutdown does not wait for that, and raft panics
// if the store is closed meanwhile. So Close waits.
func (t *transport) beat(call raft.RPC) bool {
	t.mu.Lock()
	heartbeat := t.heartbeat
	if heartbeat == nil || t.closed {
		t.mu.Unlock()
		return false
	}
	t.beats.Add(1)
	t.mu.Unlock()
	defer t.beats.Done()
	heartbeat(call)
	return true
}

// check returns an error for a request that would make raft panic.
func (in request) check() (err error) {
	defer func() {
		if recover() != nil {
			err = errors.New("the call has a list of voters that cannot be read")
		}
	}()
	if in.Snapshot != nil {
		raft.DecodeConfiguration(in.Snapshot.Configuration)
	}
	if in.Append == nil {
		return nil
	}
	for _, l := range in.Append.Entries {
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

func toResponse(r raft.RPCResponse) response {
	var out response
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

// sender returns the ID of the server that sent the request, by its own account.
func (in request) sender() string {
	var h raft.RPCHeader
	switch {
	case in.Append != nil:
		h = in.Append.RPCHeader
	case in.Vote != nil:
		h = in.Vote.RPCHeader
	case in.PreVote != nil:
		h = in.PreVote.RPCHeader
	case in.Timeout != nil:
		h = in.Timeout.RPCHeader
	case in.Snapshot != nil:
		h = in.Snapshot.RPCHeader
	}
	return string(h.ID)
}

func nodeOf(id raft.ServerID) topology.NodeID { return Server(id).Node() }
