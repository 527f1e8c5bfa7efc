package report

import (
	"testing"
	"time"

	"weir/consensus/state"
	"weir/node/api"
	"weir/stream/datapath"
	"weir/topology"
)

// Node a reads partition 0 of a shared tap, and node b reads partition 1.
func TestLagIsSummedOverPartitions(t *testing.T) {
	graph, _ := topology.Parse("in -> out")
	own := api.Lag{Unit: "rows", Behind: 300, Total: 1000, AckedPerSecond: 10, Far: true}
	for name, c := range map[string]struct {
		other        api.Tap // partition 1, as node b reports it
		dead, paused bool
		want         string
		total        int64
	}{
		"both":        {other: api.Tap{Lag: own}, want: "70 % done with 2,000 rows, 30s left", total: 2000},
		"paused":      {other: api.Tap{Lag: own}, paused: true, want: "70 % done with 2,000 rows", total: 2000},
		"done":        {other: api.Tap{Lag: own, Done: true}, want: "85 % done with 2,000 rows, 30s left", total: 2000},
		"old release": {want: "at least 300 rows behind"},
		"frozen":      {other: api.Tap{LagError: "no answer"}, want: "at least 300 rows behind: no answer"},
		"dead":        {other: api.Tap{Lag: own}, dead: true, want: "70 % done with 2,000 rows, as last measured: node b does not respond", total: 2000},
	} {
		p := state.Pipeline{
			Pipeline: topology.Pipeline{Name: "p", Graph: graph, Roles: []topology.Role{
				{Name: "in", Kind: topology.KindTap}, {Name: "out", Kind: topology.KindSink},
			}},
			Claims: []state.Claim{{Role: "in", Partition: "0", Holder: "a"}, {Role: "in", Partition: "1", Holder: "b"}}, Paused: c.paused,
		}
		s := &state.State{Roster: []topology.Node{{ID: "a", Roles: []string{"in", "out"}}, {ID: "b", Roles: []string{"in"}}}}
		tapNode := func(taps ...api.Tap) Node {
			return Node{Roles: []Role{{Pipeline: "p", Role: "in", Tap: true, Taps: taps}}}
		}
		c.other.Partition = "1"
		got := Survey{
			Last: map[topology.NodeID]Node{
				"a": tapNode(api.Tap{Partition: "0", Lag: own}, api.Tap{Partition: "1"}), "b": tapNode(api.Tap{Partition: "0"}, c.other),
			},
			Answered: map[topology.NodeID]bool{"a": true, "b": !c.dead},
		}.Pipeline(s, p, nil)
		if len(got.RoleLags) != 1 || got.RoleLags[0].Text != "the tap in is "+c.want || !got.Behind || got.Lag[0].Total != c.total {
			t.Errorf("%s: %+v, behind %v; want %s of %d", name, got.RoleLags, got.Behind, c.want, c.total)
		}
	}
}

// A single block holds all 600 lines, and a slow role has finished a quarter of them in 30 s. The tap's timers stopped
// when it reached the end of its input.
func TestProgressWithinABlock(t *testing.T) {
	graph, _ := topology.Parse("in -> out")
	p := state.Pipeline{Pipeline: topology.Pipeline{Name: "p", Graph: graph, Roles: []topology.Role{
		{Name: "in", Kind: topology.KindTap}, {Name: "out", Kind: topology.KindSink},
	}}}
	s := &state.State{Roster: []topology.Node{{ID: "a", Roles: []string{"in", "out"}}}}
	tap := Role{
		Pipeline: "p", Role: "in", Tap: true, Lines: 600, Times: datapath.Times{Busy: time.Millisecond},
		Taps:   []api.Tap{{Lag: api.Lag{Unit: "bytes", Behind: 600, Total: 600}}},
		Blocks: Blocks{InFlight: 600, Read: 600, Lines: 600},
	}
	sink := Role{Pipeline: "p", Role: "out", Lines: 150, Times: datapath.Times{Handlers: 1, Idle: 30 * time.Second}}
	got := Survey{
		Last:     map[topology.NodeID]Node{"a": {Roles: []Role{tap, sink}}},
		Answered: map[topology.NodeID]bool{"a": true},
	}.Pipeline(s, p, nil)
	if want := "the tap in is 25 % done with 600 B, 1m30s left"; got.RoleLags[0].Text != want || got.Lag[0].Behind != 600 {
		t.Errorf("got %+v, want %q with an unchanged lag", got.RoleLags[0], want)
	}
}
