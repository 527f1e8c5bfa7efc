package runner

import (
	"testing"

	"weir/consensus"
	"weir/internal/failure/idlereason"
	"weir/topology"
)

// Package idlereason classifies reasons by their text, so it must agree with the errors that produce that text.
func TestIdleReasonsAreClassifiedCorrectly(t *testing.T) {
	whole := topology.Role{Name: "r", Kind: topology.KindWhole, Nodes: 1}
	ordered := topology.Role{Name: "r", Gather: topology.GatherOrder}
	sharded := consensus.Pipeline{Shards: []consensus.Shard{{Role: "r"}}}
	kept := consensus.Pipeline{Keepers: map[string]topology.NodeID{"r": "other"}}
	claimed := consensus.Pipeline{Claims: []consensus.Claim{{Role: "r", Holder: "other"}}}
	for _, c := range []struct {
		why              error
		final, rejection bool
	}{
		{errStillFetching, false, false},
		{errShardsUnplaced, false, false},
		{sharded.MayServe(whole, "self"), false, false},
		{kept.MayServe(ordered, "self"), false, false},
		{claimed.MayServe(whole, "self"), true, false},
		{errOldRelease, true, false},
		{errStorageMismatch, true, true},
	} {
		why := c.why.Error()
		if idlereason.IsPermanent(why) != c.final || idlereason.IsNodeFault(why) != c.rejection {
			t.Errorf("%s: final %t, a refusal %t; want %t, %t", why, idlereason.IsPermanent(why), idlereason.IsNodeFault(why), c.final, c.rejection)
		}
	}
}
