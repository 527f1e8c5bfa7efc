package consensus

import (
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"weir/consensus/internal/raftnode"
	"weir/consensus/internal/wire"
	"weir/consensus/state"
	"weir/topology"
)

func TestInvalidRaftRequestsAreRejected(t *testing.T) {
	withTestNetwork(t, func(t *testing.T, net *testNetwork) {
		ms := net.startCluster(3, 2)
		to := ms[1]
		id := to.currentVoter().ID()
		from := raft.RPCHeader{ID: []byte("n1/whatever"), Addr: []byte("n1/whatever")}
		vote := func() *raft.RequestVoteRequest { return &raft.RequestVoteRequest{RPCHeader: from} }
		appendOf := func(l *raft.Log) *raft.AppendEntriesRequest {
			return &raft.AppendEntriesRequest{RPCHeader: from, Entries: []*raft.Log{l}}
		}
		badVoters := []byte{0xc1}
		for _, tt := range []struct {
			name string
			from topology.NodeID
			in   raftnode.Request
			want string
		}{
			{"to a store that is gone", "n1", raftnode.Request{To: "n2/gone", Vote: vote()}, "does not have that vote"},
			{"in another's name", "n3", raftnode.Request{To: id, Vote: vote()}, "node n3 calls as server n1/whatever"},
			{"without a name", "n1", raftnode.Request{To: id, Vote: &raft.RequestVoteRequest{}}, "node n1 calls as server "},
			{"of a newer program", "n1", raftnode.Request{To: id}, "node n1 calls as server "},
			{"with an empty entry", "n1", raftnode.Request{To: id, Append: appendOf(nil)}, "an empty entry"},
			{"with bad voters", "n1", raftnode.Request{To: id, Append: appendOf(&raft.Log{Type: raft.LogConfiguration, Data: badVoters})},
				"voters that cannot be read"},
			{"with bad voters in a snapshot", "n1",
				raftnode.Request{To: id, Snapshot: &raft.InstallSnapshotRequest{RPCHeader: from, Configuration: badVoters}},
				"voters that cannot be read"},
			{"start raft, by no voter", "n3", raftnode.Request{Start: true}, "n3 is not a voter as far as this node knows"},
		} {
			if got := to.dispatchRequest(to.ctx, tt.from, tt.in); !strings.Contains(got.Err, tt.want) || got.Err == "" {
				t.Errorf("%s: %+v, want %q", tt.name, got, tt.want)
			}
		}
		if got := ms[2].dispatchRequest(to.ctx, "n1", raftnode.Request{To: "n3/x", Vote: vote()}); got.Err != "this node does not have that vote" {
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
		if err := wire.WriteFrame(ours, raftnode.Request{To: m.currentVoter().ID(), Snapshot: &raft.InstallSnapshotRequest{Size: 1 << 60}}); err != nil {
			t.Fatal(err)
		}
		<-done
	})
}

func TestSnapshotFromNewerReleaseStopsNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, err := New(Config{ID: "n2", Net: &testMember{}, Seeds: []string{testNode(1).Addr}})
		if err == nil {
			err = c.startVoter(t.Context(), false)
		}
		if err != nil {
			t.Fatal(err)
		}
		defer c.stopRaft()
		stopsNode := func(data string) bool {
			in := raftnode.Request{To: c.Server(), Snapshot: &raft.InstallSnapshotRequest{
				RPCHeader: headerOf("n1/a"), SnapshotVersion: raft.SnapshotVersionMax, Term: 1, LastLogIndex: 100, LastLogTerm: 1,
				Configuration: raft.EncodeConfiguration(raft.Configuration{}), Size: int64(len(data)),
			}}
			ours, theirs := net.Pipe()
			defer ours.Close()
			go io.WriteString(ours, data)
			if out, err := c.receiveSnapshot(t.Context(), "n1", theirs, in); err == nil || c.voter.LastIndex() != 0 {
				t.Fatalf("%s: the response is %+v, and the log ends at %d", data, out, c.voter.LastIndex())
			}
			return len(c.fatalErr) > 0 && errors.Is(<-c.fatalErr, state.ErrCannotApply)
		}
		if stopsNode(`{}`) {
			t.Error("a snapshot without a version stops the node")
		}
		if !stopsNode(fmt.Sprintf(`{"version":%d,"roster":"of another type"}`, state.NewestVersion()+1)) {
			t.Error("a snapshot of a newer program does not stop the node")
		}
	})
}
