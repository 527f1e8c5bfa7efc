package report

import (
	"slices"
	"strings"
	"testing"

	"weir/consensus/state"
	"weir/topology"
)

func TestStatusReportsMissingReplicas(t *testing.T) {
	on := func(id topology.NodeID) state.Replica { return state.Replica{Node: id, Store: 1} }
	s := &state.State{Roster: []topology.Node{{ID: "a"}, {ID: "b"}}}
	for _, c := range []struct {
		shard        state.Shard
		copies, want string
	}{
		{state.Shard{}, "", ""},
		{state.Shard{Owner: on("a"), Backup: on("b")}, "", ""},
		{state.Shard{Owner: on("a")}, "1", ""},
		{state.Shard{Owner: on("a")}, "", "role sum has no copy of its state: start another node that serves it"},
		{state.Shard{Owner: on("a"), Candidate: "b"}, "", "role sum has no copy of its state until node b has caught up"},
		{state.Shard{Owner: on("x"), Backup: on("y")}, "", "shard-0 of role sum waits for node x or y"},
	} {
		c.shard.Role = "sum"
		p := state.Pipeline{Shards: []state.Shard{c.shard}}
		p.Roles = []topology.Role{{Name: "sum", Kind: topology.KindWhole, Settings: map[string]string{"copies": c.copies}}}
		if got := strings.Join(slices.Concat(describeUnderReplicated(p, Shards(s, p)), describeUnread(s, p)), "; "); got != c.want {
			t.Errorf("%+v: got %q, want %q", c.shard, got, c.want)
		}
		if taps := (Survey{}).partitionStatus(new(state.State), p); len(taps) != 1 || taps[0].Done {
			t.Errorf("the pipeline would finish without its unclaimed shard: %v", taps)
		}
	}
}
