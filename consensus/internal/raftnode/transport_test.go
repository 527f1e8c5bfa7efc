package raftnode

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"weir/consensus/internal/wire"
	"weir/topology"
)

// A hanging RPC with entries does not delay heartbeats, which use other streams.
func TestRPCsDoNotBlockEachOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		peers := &pipeNet{served: make(chan net.Conn, 10)}
		tr := newRaftTransport(t.Context(), testConfig(t, peers.dial), newMemoryStorage("n1/a", nil))
		call := func(entries ...*raft.Log) chan error {
			done := make(chan error, 1)
			go func() {
				done <- tr.AppendEntries("n2/b", "n2/b", &raft.AppendEntriesRequest{Entries: entries}, new(raft.AppendEntriesResponse))
			}()
			return done
		}
		stuck := call(&raft.Log{})
		stream := <-peers.served
		synctest.Wait()
		beat := call()
		other := <-peers.served
		var in Request
		if err := wire.ReadFrame(other, wire.MaxFrameBytes, &in); err != nil {
			t.Fatal(err)
		}
		if err := wire.WriteFrame(other, Response{Append: &raft.AppendEntriesResponse{Success: true}}); err != nil {
			t.Fatal(err)
		}
		if err := <-beat; err != nil {
			t.Errorf("heartbeat: %v", err)
		}
		start := time.Now()
		if err := <-stuck; err == nil || time.Since(start) > AppendTimeout {
			t.Errorf("call without an answer: %v after %v", err, time.Since(start))
		}
		// The idle stream to an unresponsive server is closed too.
		if tr.mu.Lock(); len(tr.pooledStreams["n2/b"]) != 0 || len(tr.openStreams) != 0 {
			t.Errorf("%d idle, %d open streams, want none", len(tr.pooledStreams["n2/b"]), len(tr.openStreams))
		}
		tr.mu.Unlock()
		last := call()
		synctest.Wait()
		tr.Close()
		if err := <-last; err == nil {
			t.Error("a call outlives its transport")
		}
		stream.Close()
	})
}

// pipeNet hands the remote end of every stream to the test.
type pipeNet struct{ served chan net.Conn }

func (p *pipeNet) dial(context.Context, topology.NodeID) (net.Conn, error) {
	ours, theirs := net.Pipe()
	p.served <- theirs
	return ours, nil
}

// Of two equally good pre-votes that cross, exactly one is granted.
func TestCrossedPreVotes(t *testing.T) {
	request := func(id string, lastIndex uint64) *raft.RequestPreVoteRequest {
		return &raft.RequestPreVoteRequest{RPCHeader: raft.RPCHeader{ID: []byte(id)}, Term: 3, LastLogTerm: 2, LastLogIndex: lastIndex}
	}
	for _, test := range []struct {
		rival     string
		lastIndex uint64
		wins      bool
	}{{"n3/c", 10, true}, {"n1/a", 10, false}, {"n3/c", 11, false}} {
		synctest.Test(t, func(t *testing.T) {
			peers := &pipeNet{served: make(chan net.Conn, 1)}
			tr := newRaftTransport(t.Context(), testConfig(t, peers.dial), newMemoryStorage("n2/b", nil))
			go tr.RequestPreVote(raft.ServerID(test.rival), "", request("n2/b", 10), new(raft.RequestPreVoteResponse))
			synctest.Wait()
			theirs := request(test.rival, test.lastIndex)
			if got := tr.winsPreVoteTie(theirs); got != test.wins {
				t.Errorf("%+v: got %t while the own request is pending", test, got)
			}
			tr.Close()
			synctest.Wait()
			if tr.winsPreVoteTie(theirs) {
				t.Errorf("%+v: the rival loses although the own request has ended", test)
			}
		})
	}
}

// The path to n3 carries raft's own batches within the timeout, but no larger ones.
func TestFollowerOnANarrowPathCatchesUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var stored atomic.Uint64
		lead := startScriptedLeader(t, func(req Request) Response {
			if a := req.Append; req.To == "n3/a" && a != nil && len(a.Entries) > 0 {
				if len(a.Entries) > maxAppendEntries {
					time.Sleep(2 * AppendTimeout)
					return unreachablePeers(req)
				}
				time.Sleep(time.Second)
				stored.Store(a.Entries[len(a.Entries)-1].Index)
			}
			return agreeablePeers(req)
		})
		for range 3 * maxAppendEntries {
			if err := lead.Flush(); err != nil { // appends an empty entry
				t.Fatal(err)
			}
		}
		time.Sleep(30 * time.Second) // virtual time
		if got, want := stored.Load(), lead.LastIndex(); got != want {
			t.Errorf("n3 has stored %d of %d entries", got, want)
		}
	})
}
