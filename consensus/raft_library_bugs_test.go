package consensus

import (
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"weir/topology"
)

// These tests provoke the safety bugs of hashicorp/raft that DESIGN.md lists. Node n2 is a real voter, with its transport
// and its store. The test plays the voters n1 and n3, and so decides the order of all messages.

// scriptedPeers is a Net on which one function responds to the requests for all other nodes.
type scriptedPeers func(raftRequest) raftResponse

func (respond scriptedPeers) Open(context.Context, topology.NodeID, string, Stream) (net.Conn, error) {
	ours, theirs := net.Pipe()
	go func() { // returns when the transport closes the stream
		for {
			var req raftRequest
			if readFrame(theirs, maxFrameBytes, &req) != nil || writeFrame(theirs, respond(req)) != nil {
				return
			}
		}
	}()
	return ours, nil
}

func unreachablePeers(raftRequest) raftResponse { return raftResponse{Err: "lost"} }

// startScriptedVoter starts n2 from the store at path. beforeRead, unless nil, is called before raft reads an entry.
func startScriptedVoter(t *testing.T, path string, peers scriptedPeers, beforeRead func(index uint64)) *testFollower {
	t.Helper()
	c, err := New(Config{ID: "n2", Net: peers, Seeds: []string{testNode(1).Addr}, Store: openTestStore(t, path)})
	if err != nil {
		t.Fatal(err)
	}
	storage, err := c.openRaftStorage()
	if err != nil {
		t.Fatal(err)
	}
	if beforeRead != nil {
		storage.logs = interceptedLog{storage.logs, beforeRead}
	}
	if err := c.startVoterWith(t.Context(), storage, false); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := errors.Join(c.voter.close(), c.store.Close()); err != nil {
			t.Error(err)
		}
	})
	return &testFollower{c.voter, t, c}
}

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
	f.call(raftRequest{Append: &raft.AppendEntriesRequest{RPCHeader: leaderHeader, Term: 1, Entries: []*raft.Log{entry}}})
}

// heartbeat sends a heartbeat from n1, and reports whether it was acked.
func (f *testFollower) heartbeat(term uint64) bool {
	out := f.call(raftRequest{Append: &raft.AppendEntriesRequest{RPCHeader: leaderHeader, Term: term}})
	return out.Err == "" && out.Append.Success
}

// grantsVote requests a vote for a candidate whose log ends at lastIndex, in lastTerm.
func (f *testFollower) grantsVote(candidate Server, term, lastTerm, lastIndex uint64) bool {
	return f.c.dispatchRequest(f.t.Context(), candidate.Node(), raftRequest{To: f.id, Vote: &raft.RequestVoteRequest{
		RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(candidate), Addr: []byte(candidate)},
		Term:      term, LastLogTerm: lastTerm, LastLogIndex: lastIndex, LeadershipTransfer: true,
	}}).Vote.Granted
}

// n3 votes for n2 in term 2, but its response is slow. n1 wins term 3, and its heartbeat overtakes that vote.
func TestLateVoteDoesNotWinLaterTerm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		deliverVote := make(chan struct{})
		f := startScriptedVoter(t, filepath.Join(t.TempDir(), "log"), func(req raftRequest) raftResponse {
			if req.Vote == nil || req.To != "n3/a" {
				return unreachablePeers(req)
			}
			<-deliverVote
			return raftResponse{Vote: &raft.RequestVoteResponse{Term: req.Vote.Term, Granted: true}}
		}, nil)
		f.appendThreeVoters()
		f.campaign()
		synctest.Wait()
		f.heartbeat(3)
		deliverVote <- struct{}{}
		synctest.Wait()
		if role, term := f.raft.State(), f.raft.CurrentTerm(); role != raft.Follower || term != 3 {
			t.Errorf("n2 is %v in term %d, want a follower in term 3, which n1 has won", role, term)
		}
	})
}

// n2 has voted for n1 in term 2, and stored an entry of term 3. It crashes after any one of the transactions of its vote
// for n3 in term 4. n1 lacks that entry, and so must not get the vote of term 4.
func TestCrashDuringVote(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := startScriptedVoter(t, filepath.Join(t.TempDir(), "log"), unreachablePeers, nil)
		f.appendThreeVoters()
		if !f.grantsVote("n1/a", 2, 1, 1) {
			t.Fatal("n1 does not get the vote of term 2")
		}
		f.append(3, 1, 2, 2, 2)
		var crashDirs []string
		f.c.store.wrapCommit = func(path string, next func() error) error {
			dir := t.TempDir()
			crashDirs = append(crashDirs, dir)
			return errors.Join(next(), os.CopyFS(dir, os.DirFS(filepath.Dir(path))))
		}
		if !f.grantsVote("n3/a", 4, 3, 2) {
			t.Fatal("n3 does not get the vote of term 4")
		}
		var restarted *testFollower
		for i, dir := range crashDirs {
			restarted = startScriptedVoter(t, filepath.Join(dir, "log"), unreachablePeers, nil)
			if restarted.grantsVote("n1/a", 4, 1, 1) {
				t.Errorf("after transaction %d of %d, n2 votes for a candidate that lacks a committed entry", i+1, len(crashDirs))
			}
		}
		if restarted.grantsVote("n1/a", 4, 3, 2) || !restarted.grantsVote("n3/a", 4, 3, 2) {
			t.Error("after the last transaction, n2 does not remember its vote for n3")
		}
	})
}

// n2 leads term 2, and has read its entry 2 for a request. Before it reads entry 3, the leader of term 3 replaces both. A
// follower that stored this mixture would match the new leader at entry 3, and so keep the wrong entry 2.
func TestDeposedLeaderSendsNoMixedEntries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var pausedReads atomic.Int32
		logReplaced := make(chan struct{})
		peers := func(req raftRequest) raftResponse {
			switch a := req.Append; {
			case req.Vote != nil:
				return raftResponse{Vote: &raft.RequestVoteResponse{Term: req.Vote.Term, Granted: true}}
			case a != nil && isHeartbeat(a):
				return raftResponse{Append: &raft.AppendEntriesResponse{Term: a.Term, Success: true}}
			case a != nil && len(a.Entries) == 2:
				t.Errorf("a request of term %d has entries of the terms %d and %d", a.Term, a.Entries[0].Term, a.Entries[1].Term)
			}
			return unreachablePeers(req)
		}
		f := startScriptedVoter(t, filepath.Join(t.TempDir(), "log"), peers, func(index uint64) {
			if index == 3 {
				pausedReads.Add(1)
				<-logReplaced
			}
		})
		f.appendThreeVoters()
		f.campaign()
		synctest.Wait()
		f.raft.Barrier(0)       // entry 3
		time.Sleep(time.Second) // virtual time, in which raft retries entry 2
		if n := pausedReads.Load(); n != 2 {
			t.Errorf("%d requests are being built, want one for each follower", n)
		}
		f.append(3, 1, 2, 3, 0)
		close(logReplaced)
		synctest.Wait()
	})
}
