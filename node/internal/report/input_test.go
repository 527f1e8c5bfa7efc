package report

import (
	"testing"

	"weir/consensus/state"
	"weir/topology"
)

// A whole-input role has all of its input once every upstream source has ended on all of its nodes.
func TestInputEnded(t *testing.T) {
	graph, err := topology.Parse("read -> count -> sum -> write")
	if err != nil {
		t.Fatal(err)
	}
	p := state.Pipeline{Pipeline: topology.Pipeline{Name: "p", Graph: graph, Roles: []topology.Role{
		{Name: "count", Kind: topology.KindWhole, Nodes: 2}, {Name: "read", Kind: topology.KindTap},
		{Name: "sum", Kind: topology.KindWhole, Nodes: 1}, {Name: "write", Kind: topology.KindSink},
	}}}
	s := &state.State{Roster: []topology.Node{{ID: "a", Roles: []string{"read"}}, {ID: "b", Roles: []string{"count"}}}}
	claim := func(role, partition string, done bool) state.Claim {
		return state.Claim{Role: role, Partition: partition, Done: done}
	}
	read := claim("read", "a", true)
	for name, tt := range map[string]struct {
		role         string
		claims       []state.Claim
		unresponsive bool // node a does not respond
		want         bool
	}{
		"nobody has read yet":            {"count", nil, false, false},
		"all is read":                    {"count", []state.Claim{read}, false, true},
		"one of two files is read":       {"count", []state.Claim{read, claim("read", "b", false)}, false, false},
		"a node may have more":           {"count", []state.Claim{read}, true, false},
		"one of two counts is there":     {"sum", []state.Claim{read, claim("count", "a", true)}, false, false},
		"both counts are there":          {"sum", []state.Claim{read, claim("count", "a", true), claim("count", "b", true)}, false, true},
		"one of two counts is not acked": {"sum", []state.Claim{read, claim("count", "a", true), claim("count", "b", false)}, false, false},
	} {
		t.Run(name, func(t *testing.T) {
			p.Claims = tt.claims
			v := Survey{Answered: map[topology.NodeID]bool{"a": !tt.unresponsive, "b": true}}
			if got := v.InputEnded(s, p, tt.role); got != tt.want {
				t.Errorf("it has ended: %v", got)
			}
		})
	}
}
