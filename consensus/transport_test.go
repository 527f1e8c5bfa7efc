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

func TestRaftCallsThatAreRefused(t *testing.T) {
	bubble(t, func(t *testing.T, net *fabric) {
		ms := net.cluster(3, 2)
		to := ms[1]
		id := to.vote().id
		from := raft.RPCHeader{ID: []byte("n1/whatever"), Addr: []byte("n1/whatever")}
		vote := func() *raft.RequestVoteRequest { return &raft.RequestVoteRequest{RPCHeader: from} }
		appendOf := func(l *raft.Log) *raft.AppendEntriesRequest {
			return &raft.AppendEntriesRequest{RPCHeader: from, Entries: []*raft.Log{l}}
		}
		badVoters := []byte{0xc1}
		for _, tt := range []struct {
			name string
			from topology.NodeID
			in   request
			want string
		}{
			{"to a store that is gone", "n1", request{To: "n2/gone", Vote: vote()}, "does not have that vote"},
			{"in another's name", "n3", request{To: id, Vote: vote()}, "node n3 calls as server n1/whatever"},
			{"without a name", "n1", request{To: id, Vote: &raft.RequestVoteRequest{}}, "node n1 calls as server "},
			{"of a newer program", "n1", request{To: id}, "node n1 calls as server "},
			{"with an empty entry", "n1", request{To: id, Append: appendOf(nil)}, "an empty entry"},
			{"with bad voters", "n1", request{To: id, Append: appendOf(&raft.Log{Type: raft.LogConfiguration, Data: badVoters})},
				"voters that cannot be read"},
			{"with bad voters in a snapshot", "n1",
				request{To: id, Snapshot: &raft.InstallSnapshotRequest{RPCHeader: from, Configuration: badVoters}},
				"voters that cannot be read"},
			{"start raft, by no voter", "n3", request{Start: true}, "n3 is no voter as far as this node knows"},
		} {
			if got := to.serveRaft(to.ctx, tt.from, tt.in); !strings.Contains(got.Err, tt.want) || got.Err == "" {
				t.Errorf("%s: %+v, want %q", tt.name, got, tt.want)
			}
		}
		if got := ms[2].serveRaft(to.ctx, "n1", request{To: "n3/x", Vote: vote()}); got.Err != errNoVote.Error() {
			t.Errorf("a watcher answers %+v", got)
		}
	})
}

func TestHugeSnapshotEndsTheStream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFabric(t)
		defer f.stopAll()
		m := f.start(1)
		awaitLeader(t, 2*time.Second, m)
		ours, theirs := net.Pipe()
		done := make(chan struct{})
		go func() { m.HandleRaft(t.Context(), "n2", theirs); close(done) }()
		if err := writeFrame(ours, request{To: m.vote().id, Snapshot: &raft.InstallSnapshotRequest{Size: 1 << 60}}); err != nil {
			t.Fatal(err)
		}
		<-done
	})
}

// A call with entries that hangs does not delay heartbeats, which use other streams.
func TestCallsDoNotWaitForEachOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		peers := &pipes{served: make(chan net.Conn, 10)}
		tr := newTransport(t.Context(), peers, "n1/a", func() time.Duration { return 0 })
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
		var in request
		if err := readFrame(other, frameBytesMax, &in); err != nil {
			t.Fatal(err)
		}
		if err := writeFrame(other, response{Append: &raft.AppendEntriesResponse{Success: true}}); err != nil {
			t.Fatal(err)
		}
		if err := <-beat; err != nil {
			t.Errorf("heartbeat: %v", err)
		}
		start := time.Now()
		if err := <-stuck; err == nil || time.Since(start) > appendWait {
			t.Errorf("call without an answer: %v after %v", err, time.Since(start))
		}
		// The idle stream to a server that does not answer is closed, too.
		if tr.mu.Lock(); len(tr.idle["n2/b"]) != 0 || len(tr.open) != 0 {
			t.Errorf("%d idle, %d open streams, want none", len(tr.idle["n2/b"]), len(tr.open))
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

// pipes is a Net that returns the far end of every stream.
type pipes struct{ served chan net.Conn }

func (p *pipes) Open(context.Context, topology.NodeID, string, Stream) (net.Conn, error) {
	ours, theirs := net.Pipe()
	p.served <- theirs
	return ours, nil
}

// Raft handles a heartbeat on the caller's goroutine, and panics if it cannot store its term. So the store must stay open for it.
func TestCloseWaitsForHeartbeats(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tr := newTransport(t.Context(), new(pipes), "n1/a", func() time.Duration { return 0 })
		beats, stored, closed := 0, make(chan struct{}), make(chan error, 1)
		tr.SetHeartbeatHandler(func(raft.RPC) { beats++; <-stored })
		beat := request{To: "n1/a", Append: &raft.AppendEntriesRequest{Term: 3}}
		go tr.serve(beat) // ended by Close
		synctest.Wait()
		go func() { closed <- tr.Close() }()
		if synctest.Wait(); len(closed) > 0 {
			t.Error("Close has returned while raft handles a heartbeat")
		}
		close(stored)
		if <-closed; tr.serve(beat).Err != errClosed.Error() || beats != 1 {
			t.Errorf("raft got %d heartbeats, want only the one before Close", beats)
		}
	})
}
