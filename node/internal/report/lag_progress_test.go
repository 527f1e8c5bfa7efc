package report

import (
	"testing"
	"time"

	"weir/consensus/state"
	"weir/node/api"
	"weir/stream/datapath"
	"weir/topology"
)

// The input has 1,000 rows. In 30 s a slow role has finished a quarter of them, whose results wait in an open Parquet file.
func TestProgressCountsBufferedLines(t *testing.T) {
	graph, _ := topology.Parse("in -> work -> out\nwork.dead -> rejects")
	p := state.Pipeline{Pipeline: topology.Pipeline{Name: "p", Graph: graph, Roles: []topology.Role{
		{Name: "in", Kind: topology.KindTap}, {Name: "work", Kind: topology.KindFrame},
		{Name: "out", Kind: topology.KindSink}, {Name: "rejects", Kind: topology.KindSink},
	}}}
	s := &state.State{Roster: []topology.Node{{ID: "a", Roles: graph.Roles()}}}
	for name, c := range map[string]struct {
		acked    int64
		buffered uint64
	}{
		"a result for each row":    {0, 250},
		"ten results for each row": {0, 2500},
		"a filter":                 {200, 50},
	} {
		roles := []Role{
			{
				Pipeline: "p", Role: "in", Tap: true, Lines: 800, Blocks: Blocks{InFlight: 800 - c.acked, Read: 800, Lines: 800},
				Taps: []api.Tap{{Lag: api.Lag{Unit: "rows", Behind: 1000 - c.acked, Total: 1000}}},
			},
			{Pipeline: "p", Role: "work", FinishedLines: 250},
			{Pipeline: "p", Role: "out", BufferedLines: c.buffered, Times: datapath.Times{Handlers: 1, Idle: 30 * time.Second}},
			{Pipeline: "p", Role: "rejects"},
		}
		got := Survey{Last: map[topology.NodeID]Node{"a": {Roles: roles}}, Answered: map[topology.NodeID]bool{"a": true}}.Pipeline(s, p, nil)
		if want := "the tap in is 25 % done with 1,000 rows, 1m30s left"; got.RoleLags[0].Text != want {
			t.Errorf("%s: got %q, want %q", name, got.RoleLags[0].Text, want)
		}
	}
}
