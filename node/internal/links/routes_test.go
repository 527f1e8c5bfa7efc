package links

import (
	"testing"

	"weir/consensus/state"
	"weir/topology"
)

func TestPinnedRoutes(t *testing.T) {
	roster := []topology.Node{{ID: "a", Roles: []string{"work"}}, {ID: "b", Roles: []string{"work"}}}
	edge := topology.Edge{From: "in", To: "work"}
	for name, c := range map[string]struct {
		kind  topology.Kind
		nodes int
		want  bool
	}{
		"two nodes":    {topology.KindEach, 2, false},
		"one node":     {topology.KindEach, 1, true},
		"a whole role": {topology.KindWhole, 2, true},
	} {
		p := state.Pipeline{Pipeline: topology.Pipeline{Name: "p", Roles: []topology.Role{{Name: "work", Kind: c.kind}}}}
		routes := map[topology.Edge]topology.Route{edge: {Owners: new(topology.Owners)}}
		if got := PinRoutes(routes, &state.State{Roster: roster[:c.nodes]}, p)[edge].Pinned; got != c.want {
			t.Errorf("%s: pinned is %v", name, got)
		}
	}
}
