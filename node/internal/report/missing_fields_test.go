package report

import (
	"slices"
	"testing"

	"weir/internal/base/fieldpath"
	"weir/node/api"
	"weir/topology"
)

// Whether a field is missing from most lines depends on the sum over all nodes, and not on any single node's counts.
func TestMissingFieldsAreCountedOverAllNodes(t *testing.T) {
	p := topology.Pipeline{Name: "p", Keys: []topology.EdgeKey{
		{Edge: topology.Edge{From: "a", To: "b"}, Key: topology.Key{Kind: topology.KeyJSON, Name: "id"}},
	}}
	node := func(key, column fieldpath.Count) Node {
		column.What = "the column c"
		edge := Edge{Edge: api.Edge{From: "a", To: "b"}, Keys: key}
		return Node{Roles: []Role{{Pipeline: "p", Role: "a", Edges: []Edge{edge}}, {Pipeline: "p", Role: "b", Fields: []fieldpath.Count{column}}}}
	}
	v := Survey{Last: map[topology.NodeID]Node{
		"one": node(fieldpath.Count{Lines: 4}, fieldpath.Count{Lines: 5, Missing: 5}),
		"two": node(fieldpath.Count{Lines: 6, Missing: 6, Near: "json:.ID"}, fieldpath.Count{Lines: 5}),
	}}
	want := []api.Missing{{What: "the key json:id of a -> b", Lines: 10, Missing: 6, Near: "json:.ID"}}
	if got := v.missingFields(p); !slices.Equal(got, want) {
		t.Errorf("%+v, want %+v", got, want)
	}
}
