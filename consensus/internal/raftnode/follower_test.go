package raftnode

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"net"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"weir/consensus/internal/logstore"
	"weir/consensus/internal/wire"
	"weir/consensus/state"
	"weir/internal/base/wait"
	"weir/topology"
)

// testFollower is the voter n2, for which the test plays the part of the other voters.
type testFollower struct {
	*Voter
	t           *testing.T
	config      Config
	afterCommit func(path string) error // if set, called after each transaction of the store
	beforeRead  func(index uint64)      // if set, called before raft reads an entry
}

// withFollower runs f in virtual time, once with a log on disk and once with a log in memory.
func withFollower(t *testing.T, f func(*testFollower)) {
	for where, path := range map[string]string{"disk": filepath.Join(t.TempDir(), "log"), "memory": ""} {
		t.Run(where, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { f(startScriptedVoter(t, path, unreachablePeers, nil)) })
		})
	}
}

func testConfig(t *testing.T, dial DialFunc) Config {
	return Config{
		Dial: dial, Slack: func() time.Duration { return 0 }, ApplyLock: wait.NewMutex(), Log: slog.New(slog.DiscardHandler),
		Publish: func(*state.State, *state.Entry) {}, OnFatal: func(err error) { t.Error(err) },
		Latencies: NewLatencies(nil, func(topology.NodeID) time.Duration { return 0 }),
	}
}

// startScriptedVoter starts n2 from the store at path, or in memory if path is empty.
func startScriptedVoter(t *testing.T, path string, peers scriptedPeers, beforeRead func(index uint64)) *testFollower {
	t.Helper()
	f := &testFollower{t: t, beforeRead: beforeRead, config: testConfig(t, peers.dial)}
	if path != "" {
		store, err := logstore.Open(logstore.StoreConfig{Path: path, NoSync: true, Commit: f.commit})
		if err != nil {
			t.Fatal(err)
		}
		f.config.Store = store
		t.Cleanup(func() { store.Close() })
	}
	if err := f.start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := f.Close(); err != nil {
			t.Error(err)
		}
	})
	return f
}

func (f *testFollower) commit(path string, next func() error) error {
	if err := next(); err != nil || f.afterCommit == nil {
		return err
	}
	return f.afterCommit(path)
}

func (f *testFollower) start() error {
	storage, err := openStorage(f.config.Store, Origin{NewID: "n2/a"})
	if err != nil {
		return err
	}
	if f.beforeRead != nil {
		storage.logs = interceptedLog{storage.logs, f.beforeRead}
	}
	v, err := startWithStorage(f.t.Context(), f.config, storage, Origin{})
	if err == nil {
		f.Voter = v
	}
	return err
}

func (f *testFollower) call(in Request) Response {
	in.To = f.ID()
	return f.Serve(in)
}

// agreeablePeers grant every vote, and ack every entry.
func agreeablePeers(req Request) Response {
	switch {
	case req.PreVote != nil:
		return Response{PreVote: &raft.RequestPreVoteResponse{Term: req.PreVote.Term, Granted: true}}
	case req.Vote != nil:
		return Response{Vote: &raft.RequestVoteResponse{Term: req.Vote.Term, Granted: true}}
	case req.Append != nil:
		return Response{Append: &raft.AppendEntriesResponse{Term: req.Append.Term, Success: true}}
	}
	return unreachablePeers(req)
}

// startScriptedLeader makes n2 the leader of n1 and n3 in term 2.
func startScriptedLeader(t *testing.T, peers scriptedPeers) *testFollower {
	f := startScriptedVoter(t, "", peers, nil)
	f.appendThreeVoters()
	f.campaign()
	<-f.LeadershipChanged()
	synctest.Wait()
	return f
}

// scriptedPeers is a network on which one function responds to the requests for all other nodes.
type scriptedPeers func(Request) Response

func (respond scriptedPeers) dial(context.Context, topology.NodeID) (net.Conn, error) {
	ours, theirs := net.Pipe()
	go func() { // returns when the transport closes the stream
		for {
			var req Request
			if wire.ReadFrame(theirs, wire.MaxFrameBytes, &req) != nil || wire.WriteFrame(theirs, respond(req)) != nil {
				return
			}
		}
	}()
	return ours, nil
}

func unreachablePeers(Request) Response { return Response{Err: "lost"} }

type interceptedLog struct {
	raft.LogStore
	beforeRead func(index uint64)
}

func (l interceptedLog) GetLog(index uint64, out *raft.Log) error {
	l.beforeRead(index)
	return l.LogStore.GetLog(index, out)
}

// appendThreeVoters sends the first entry of term 1, which makes n1, n2 and n3 the voters.
func (f *testFollower) appendThreeVoters() {
	var voters raft.Configuration
	for _, id := range []raft.ServerID{"n1/a", f.id, "n3/a"} {
		voters.Servers = append(voters.Servers, raft.Server{ID: id, Address: raft.ServerAddress(id)})
	}
	entry := &raft.Log{Index: 1, Term: 1, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(voters)}
	f.call(Request{Append: &raft.AppendEntriesRequest{RPCHeader: leaderHeader, Term: 1, Entries: []*raft.Log{entry}}})
}

// heartbeat sends a heartbeat from n1, and reports whether it was acked.
func (f *testFollower) heartbeat(term uint64) bool {
	out := f.call(Request{Append: &raft.AppendEntriesRequest{RPCHeader: leaderHeader, Term: term}})
	return out.Err == "" && out.Append.Success
}

// grantsVote requests a vote for a candidate whose log ends at lastIndex, in lastTerm.
func (f *testFollower) grantsVote(candidate state.Server, term, lastTerm, lastIndex uint64) bool {
	return f.call(Request{Vote: &raft.RequestVoteRequest{
		RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(candidate), Addr: []byte(candidate)},
		Term:      term, LastLogTerm: lastTerm, LastLogIndex: lastIndex, LeadershipTransfer: true,
	}}).Vote.Granted
}

var leaderHeader = raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte("n1/a"), Addr: []byte("n1/a")}

// restart restarts raft from its store, if it has one.
func (f *testFollower) restart() {
	f.t.Helper()
	if f.config.Store == nil {
		return
	}
	if err := errors.Join(f.Close(), f.start()); err != nil {
		f.t.Fatal(err)
	}
}

// append sends the entries from first to last, all in the leader's term. prevTerm is the term of the preceding entry.
func (f *testFollower) append(term, prevTerm, first, last, commit uint64) {
	f.t.Helper()
	command, _ := json.Marshal(state.Admit(topology.Node{ID: "n1", Boot: 1}))
	in := &raft.AppendEntriesRequest{RPCHeader: leaderHeader, Term: term, PrevLogEntry: first - 1, PrevLogTerm: prevTerm, LeaderCommitIndex: commit}
	for i := first; i <= last; i++ {
		in.Entries = append(in.Entries, &raft.Log{Index: i, Term: term, Data: command})
	}
	if out := f.call(Request{Append: in}); out.Err != "" || !out.Append.Success {
		f.t.Errorf("entries %d to %d are refused: %q", first, last, out.Err)
	}
	synctest.Wait()
}
