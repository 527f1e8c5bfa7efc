package consensus

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"weir/consensus/internal/raftnode"
	"weir/consensus/state"
	"weir/topology"
)

// matchesRejection reports whether err contains want. An empty want matches only a nil error.
func matchesRejection(err error, want string) bool {
	if want == "" {
		return err == nil
	}
	return strings.Contains(fmt.Sprint(err), want)
}

// tapAndSink is the pipeline p: a -> z.
var tapAndSink = topology.Pipeline{
	Name: "p", Version: 1, Graph: topology.Graph{Edges: []topology.Edge{{From: "a", To: "z"}}},
	Roles: []topology.Role{{Name: "a", Kind: topology.KindTap}, {Name: "z", Kind: topology.KindSink}},
}

func testCheckpoint(claim, gen, next uint64, position string) state.Checkpoint {
	return state.Checkpoint{Pipeline: "p", Role: "a", Partition: "x", Claim: claim, Gen: gen, Next: next, Position: []byte(position)}
}

// entriesForSnapshot is enough entries to make a voter take a snapshot and delete the start of its log.
const entriesForSnapshot = 1536

// commitDelay is the longest time for which raft leaves a follower unaware of a commit.
const commitDelay = 160 * time.Millisecond

func headerOf(sender state.Server) raft.RPCHeader {
	return raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(sender), Addr: []byte(sender)}
}

// campaign makes the member start an election.
func (m *testMember) campaign() {
	m.currentVoter().Serve(raftnode.Request{To: m.Server(), Timeout: &raft.TimeoutNowRequest{RPCHeader: headerOf(m.Server())}})
}

// openTestStore opens a store that does not sync. commit may be nil.
func openTestStore(t testing.TB, path string, commit func(string, func() error) error) *Store {
	t.Helper()
	s, err := OpenStore(StoreConfig{Path: path, NoSync: true, Commit: commit})
	if err != nil {
		t.Fatal(err)
	}
	return s
}
