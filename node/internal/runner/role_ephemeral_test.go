package runner

import (
	"testing"

	"weir/consensus/state"
	"weir/internal/failure/reasoncode"
	"weir/topology"
)

func TestEphemeralNodeDefersToPersistentNodes(t *testing.T) {
	server := topology.Node{ID: "server", Roles: []string{"sort"}}
	spot := topology.Node{ID: "spot", Roles: []string{"sort"}, Tags: []string{topology.TagEphemeral}}
	for name, c := range map[string]struct {
		self, other topology.Node
		kind        topology.Kind
		holder      topology.NodeID
		yields      bool
	}{
		"another node can hold it": {spot, server, topology.KindWhole, "", true},
		"no other can":             {spot, topology.Node{ID: "idle"}, topology.KindWhole, "", false},
		"it has begun":             {spot, server, topology.KindWhole, "spot", false},
		"the role has no state":    {spot, server, topology.KindEach, "", false},
		"the node stays":           {server, spot, topology.KindWhole, "", false},
	} {
		r := topology.Role{Name: "sort", Kind: c.kind, Nodes: 1}
		p := state.Pipeline{Pipeline: topology.Pipeline{Name: "p", Roles: []topology.Role{r}}, Claims: []state.Claim{{Role: "sort", Holder: c.holder}}}
		err := checkEphemeralMayClaim(&state.State{Roster: []topology.Node{c.self, c.other}}, p, r, c.self)
		if (err != nil) != c.yields || err != nil && reasoncode.IsPermanent(reasoncode.Of(err)) {
			t.Errorf("%s: got %v, want it to yield: %v", name, err, c.yields)
		}
	}
}
