package report

import (
	"testing"

	"weir/consensus"
	"weir/node/api"
	"weir/topology"
)

// The reports come after the State was read. So a node may read its tap already, though that State does not have it in the roster.
func TestNotFinishedByAStateOlderThanTheReports(t *testing.T) {
	graph, err := topology.Parse("read -> write")
	if err != nil {
		t.Fatal(err)
	}
	p := consensus.Pipeline{Pipeline: topology.Pipeline{Name: "p", Graph: graph, Roles: []topology.Role{
		{Name: "read", Kind: topology.KindTap}, {Name: "write", Kind: topology.KindSink},
	}}}
	for _, done := range []bool{false, true} {
		v := Survey{Answered: map[topology.NodeID]bool{"a": true}, Last: map[topology.NodeID]Node{"a": {Roles: []Role{
			{Pipeline: "p", Role: "read", Tap: true, Done: done}, {Pipeline: "p", Role: "write", Begun: true},
		}}}}
		if got := v.Pipeline(new(consensus.State), p, nil).State; (got == "finished") != done {
			t.Errorf("the tap is done: %v; the pipeline is %s", done, got)
		}
	}
}

// A node that catches up with the log may pass a State in which it has left. Its tap is done there, but only as of the earlier start.
func TestNotFinishedByAnEarlierStartOfTheTap(t *testing.T) {
	graph, err := topology.Parse("read -> write")
	if err != nil {
		t.Fatal(err)
	}
	p := consensus.Pipeline{
		Pipeline: topology.Pipeline{Name: "p", Graph: graph, Roles: []topology.Role{
			{Name: "read", Kind: topology.KindTap}, {Name: "write", Kind: topology.KindSink},
		}},
		Claims: []consensus.Claim{{Role: "read", Partition: "a:in", Holder: "a", Boot: 1, Done: true}},
	}
	for boot, finished := range map[uint64]bool{1: true, 2: false} {
		v := Survey{Answered: map[topology.NodeID]bool{"b": true}, Last: map[topology.NodeID]Node{
			"a": {Boot: boot, Roles: []Role{{Pipeline: "p", Role: "read", Tap: true}}},
			"b": {Roles: []Role{{Pipeline: "p", Role: "write", Begun: true}}},
		}}
		if got := v.Pipeline(new(consensus.State), p, nil).State; (got == "finished") != finished {
			t.Errorf("with a report of start %d the pipeline is %s, want finished: %v", boot, got, finished)
		}
	}
}

// The nodes of a shared tap have restarted, and the State is still that of the earlier run's end, so neither is asked for a new report.
// The node that has never held the partition must not stand for the tap's end either.
func TestNotFinishedByAStandbyOfTheTap(t *testing.T) {
	graph, err := topology.Parse("read -> write")
	if err != nil {
		t.Fatal(err)
	}
	p := consensus.Pipeline{
		Pipeline: topology.Pipeline{Name: "p", Graph: graph, Roles: []topology.Role{
			{Name: "read", Kind: topology.KindTap, Shared: true}, {Name: "write", Kind: topology.KindSink},
		}},
		Claims: []consensus.Claim{{Role: "read", Partition: "in", Shared: true, Holder: "holder", Boot: 1, Done: true}},
	}
	for boot, finished := range map[uint64]bool{1: true, 2: false} {
		reading := Node{Boot: boot, Roles: []Role{{Pipeline: "p", Role: "read", Tap: true, Taps: []api.Tap{{Partition: "in"}}}}}
		v := Survey{Answered: map[topology.NodeID]bool{"sink": true}, Last: map[topology.NodeID]Node{
			"holder": reading, "standby": reading, "sink": {Roles: []Role{{Pipeline: "p", Role: "write", Begun: true}}},
		}}
		if got := v.Pipeline(new(consensus.State), p, nil).State; (got == "finished") != finished {
			t.Errorf("with reports of start %d the pipeline is %s, want finished: %v", boot, got, finished)
		}
	}
}
