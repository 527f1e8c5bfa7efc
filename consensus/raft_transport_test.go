package consensus

import (
	"context"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"weir/topology"
)

func TestInvalidRaftRequestsAreRejected(t *testing.T) {
	withTestNetwork(t, func(t *testing.T, net *testNetwork) {
		ms := net.startCluster(3, 2)
		to := ms[1]
		id := to.currentVoter().id
		from := raft.RPCHeader{ID: []byte("n1/whatever"), Addr: []byte("n1/whatever")}
		vote := func() *raft.RequestVoteRequest { return &raft.RequestVoteRequest{RPCHeader: from} }
		appendOf := func(l *raft.Log) *raft.AppendEntriesRequest {
			return &raft.AppendEntriesRequest{RPCHeader: from, Entries: []*raft.Log{l}}
		}
		badVoters := []byte{0xc1}
		for _, tt := range []struct {
			name string
			from topology.NodeID
			in   raftRequest
			want string
		}{
			{"to a store that is gone", "n1", raftRequest{To: "n2/gone", Vote: vote()}, "does not have that vote"},
			{"in another's name", "n3", raftRequest{To: id, Vote: vote()}, "node n3 calls as server n1/whatever"},
			{"without a name", "n1", raftRequest{To: id, Vote: &raft.RequestVoteRequest{}}, "node n1 calls as server "},
			{"of a newer program", "n1", raftRequest{To: id}, "node n1 calls as server "},
			{"with an empty entry", "n1", raftRequest{To: id, Append: appendOf(nil)}, "an empty entry"},
			{"with bad voters", "n1", raftRequest{To: id, Append: appendOf(&raft.Log{Type: raft.LogConfiguration, Data: badVoters})},
				"voters that cannot be read"},
			{"with bad voters in a snapshot", "n1",
				raftRequest{To: id, Snapshot: &raft.InstallSnapshotRequest{RPCHeader: from, Configuration: badVoters}},
				"voters that cannot be read"},
			{"start raft, by no voter", "n3", raftRequest{Start: true}, "n3 is not a voter as far as this node knows"},
		} {
			if got := to.dispatchRequest(to.ctx, tt.from, tt.in); !strings.Contains(got.Err, tt.want) || got.Err == "" {
				t.Errorf("%s: %+v, want %q", tt.name, got, tt.want)
			}
		}
		if got := ms[2].dispatchRequest(to.ctx, "n1", raftRequest{To: "n3/x", Vote: vote()}); got.Err != errUnknownServer.Error() {
			t.Errorf("a watcher answers %+v", got)
		}
	})
}

func TestOversizedSnapshotClosesStream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newTestNetwork(t)
		defer f.stopAll()
		m := f.start(1)
		awaitLeader(t, 2*time.Second, m)
		ours, theirs := net.Pipe()
		done := make(chan struct{})
		go func() { m.HandleRaft(t.Context(), "n2", theirs); close(done) }()
		if err := writeFrame(ours, raftRequest{To: m.currentVoter().id, Snapshot: &raft.InstallSnapshotRequest{Size: 1 << 60}}); err != nil {
			t.Fatal(err)
		}
		<-done
	})
}

// A hanging RPC with entries does not delay heartbeats, which use other streams.
func TestRPCsDoNotBlockEachOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		peers := &pipeNet{served: make(chan net.Conn, 10)}
		tr := newRaftTransport(t.Context(), peers, "n1/a", func() time.Duration { return 0 })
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
		var in raftRequest
		if err := readFrame(other, maxFrameBytes, &in); err != nil {
			t.Fatal(err)
		}
		if err := writeFrame(other, raftResponse{Append: &raft.AppendEntriesResponse{Success: true}}); err != nil {
			t.Fatal(err)
		}
		if err := <-beat; err != nil {
			t.Errorf("heartbeat: %v", err)
		}
		start := time.Now()
		if err := <-stuck; err == nil || time.Since(start) > appendTimeout {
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

// pipeNet is a Net that hands the remote end of every stream to the test.
type pipeNet struct{ served chan net.Conn }

func (p *pipeNet) Open(context.Context, topology.NodeID, string, Stream) (net.Conn, error) {
	ours, theirs := net.Pipe()
	p.served <- theirs
	return ours, nil
}
