package raftnode

import (
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// These tests provoke the safety bugs of hashicorp/raft that DESIGN.md lists. Node n2 is a real voter, with its transport
// and its store. The test plays the voters n1 and n3, and so decides the order of all messages.

// n3 votes for n2 in term 2, but its response is slow. n1 wins term 3, and its heartbeat overtakes that vote.
func TestLateVoteDoesNotWinLaterTerm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		deliverVote := make(chan struct{})
		f := startScriptedVoter(t, filepath.Join(t.TempDir(), "log"), func(req Request) Response {
			if req.Vote == nil || req.To != "n3/a" {
				return unreachablePeers(req)
			}
			<-deliverVote
			return Response{Vote: &raft.RequestVoteResponse{Term: req.Vote.Term, Granted: true}}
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
		f.afterCommit = func(path string) error {
			dir := t.TempDir()
			crashDirs = append(crashDirs, dir)
			return os.CopyFS(dir, os.DirFS(filepath.Dir(path)))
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
		peers := func(req Request) Response {
			switch a := req.Append; {
			case req.Vote != nil:
				return Response{Vote: &raft.RequestVoteResponse{Term: req.Vote.Term, Granted: true}}
			case a != nil && isHeartbeat(a):
				return Response{Append: &raft.AppendEntriesResponse{Term: a.Term, Success: true}}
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
