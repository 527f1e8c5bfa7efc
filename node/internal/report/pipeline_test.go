package report

import (
	"testing"

	"weir/consensus/state"
	"weir/node/api"
	"weir/topology"
)

// Reports are collected after the replicated state is read. So a node may already be reading its tap although that
// state does not have it in the roster yet.
func TestTapOutsideRosterKeepsPipelineUnfinished(t *testing.T) {
	graph, err := topology.Parse("read -> write")
	if err != nil {
		t.Fatal(err)
	}
	p := state.Pipeline{Pipeline: topology.Pipeline{Name: "p", Graph: graph, Roles: []topology.Role{
		{Name: "read", Kind: topology.KindTap}, {Name: "write", Kind: topology.KindSink},
	}}}
	for _, done := range []bool{false, true} {
		v := Survey{Answered: map[topology.NodeID]bool{"a": true}, Last: map[topology.NodeID]Node{"a": {Roles: []Role{
			{Pipeline: "p", Role: "read", Tap: true, Done: done}, {Pipeline: "p", Role: "write", Begun: true},
		}}}}
		if got := v.Pipeline(new(state.State), p, nil).State; (got == "finished") != done {
			t.Errorf("the tap is done: %v; the pipeline is %s", done, got)
		}
	}
}

// A node that replays the Raft log may pass through a state in which it had left. Its tap is done in that state, but
// only for the earlier incarnation.
func TestClaimOfEarlierIncarnationDoesNotFinish(t *testing.T) {
	graph, err := topology.Parse("read -> write")
	if err != nil {
		t.Fatal(err)
	}
	p := state.Pipeline{
		Pipeline: topology.Pipeline{Name: "p", Graph: graph, Roles: []topology.Role{
			{Name: "read", Kind: topology.KindTap}, {Name: "write", Kind: topology.KindSink},
		}},
		Claims: []state.Claim{{Role: "read", Partition: "a:in", Holder: "a", Boot: 1, Done: true}},
	}
	for boot, finished := range map[uint64]bool{1: true, 2: false} {
		v := Survey{Answered: map[topology.NodeID]bool{"b": true}, Last: map[topology.NodeID]Node{
			"a": {Boot: boot, Roles: []Role{{Pipeline: "p", Role: "read", Tap: true}}},
			"b": {Roles: []Role{{Pipeline: "p", Role: "write", Begun: true}}},
		}}
		if got := v.Pipeline(new(state.State), p, nil).State; (got == "finished") != finished {
			t.Errorf("with a report of start %d the pipeline is %s, want finished: %v", boot, got, finished)
		}
	}
}

// The nodes of a shared tap have restarted, but the state is still that from the end of the previous run, so neither
// node is polled for a fresh report. The standby, which never held the partition, must not count as proof that the tap
// is done.
func TestStandbyTapDoesNotFinishPipeline(t *testing.T) {
	graph, err := topology.Parse("read -> write")
	if err != nil {
		t.Fatal(err)
	}
	p := state.Pipeline{
		Pipeline: topology.Pipeline{Name: "p", Graph: graph, Roles: []topology.Role{
			{Name: "read", Kind: topology.KindTap, Shared: true}, {Name: "write", Kind: topology.KindSink},
		}},
		Claims: []state.Claim{{Role: "read", Partition: "in", Shared: true, Holder: "holder", Boot: 1, Done: true}},
	}
	for boot, finished := range map[uint64]bool{1: true, 2: false} {
		reading := Node{Boot: boot, Roles: []Role{{Pipeline: "p", Role: "read", Tap: true, Taps: []api.Tap{{Partition: "in"}}}}}
		v := Survey{Answered: map[topology.NodeID]bool{"sink": true}, Last: map[topology.NodeID]Node{
			"holder": reading, "standby": reading, "sink": {Roles: []Role{{Pipeline: "p", Role: "write", Begun: true}}},
		}}
		if got := v.Pipeline(new(state.State), p, nil).State; (got == "finished") != finished {
			t.Errorf("with reports of start %d the pipeline is %s, want finished: %v", boot, got, finished)
		}
	}
}
