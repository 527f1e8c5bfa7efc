package orchestrator

import (
	"testing"

	"weir/consensus/state"
	"weir/gossip"
	"weir/topology"
)

// A node that was partitioned no longer knows an evicted voter from gossip. That must not keep it from ejecting
// unhealthy key owners, which requires a newer feature version.
func TestAllKnowSkipsAnUnseenVoter(t *testing.T) {
	s := &state.State{Roster: []topology.Node{{ID: "a", Boot: 1}}, Voters: []topology.NodeID{"a", "evicted"}}
	members := []gossip.Member{{ID: "a", Boot: 1, State: gossip.StateAlive, Rules: state.RulesQueue}}
	for _, skipUnseen := range []bool{false, true} {
		if got := AllKnow(state.RulesQueue, s, members, skipUnseen); got != skipUnseen {
			t.Errorf("AllKnow with skipUnseen %t = %t", skipUnseen, got)
		}
	}
}
