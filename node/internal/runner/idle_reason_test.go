package runner

import (
	"testing"

	"weir/consensus/state"
	"weir/internal/failure/reasoncode"
	"weir/topology"
)

func TestIdleReasonsAreClassifiedCorrectly(t *testing.T) {
	whole := topology.Role{Name: "r", Kind: topology.KindWhole, Nodes: 1}
	ordered := topology.Role{Name: "r", Assembly: topology.AssemblyOrder}
	sharded := state.Pipeline{Shards: []state.Shard{{Role: "r"}}}
	kept := state.Pipeline{RoleOwners: map[string]topology.NodeID{"r": "other"}}
	claimed := state.Pipeline{Claims: []state.Claim{{Role: "r", Holder: "other"}}}
	for _, c := range []struct {
		why              error
		final, rejection bool
	}{
		{errStillFetching, false, false},
		{errShardsUnplaced, false, false},
		{sharded.MayServe(whole, "self"), false, false},
		{kept.MayServe(ordered, "self"), false, false},
		{claimed.MayServe(whole, "self"), true, false},
		{errStorageMismatch, true, true},
	} {
		why := reasoncode.Of(c.why)
		if reasoncode.IsPermanent(why) != c.final || reasoncode.IsNodeFault(why) != c.rejection {
			t.Errorf("%s: final %t, a refusal %t; want %t, %t", why, reasoncode.IsPermanent(why), reasoncode.IsNodeFault(why), c.final, c.rejection)
		}
	}
}
