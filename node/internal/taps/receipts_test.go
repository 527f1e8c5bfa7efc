package taps

import (
	"testing"

	"weir/topology"
)

func TestMustResendInOrder(t *testing.T) {
	graph, err := topology.Parse("in -> a -> out")
	if err != nil {
		t.Fatal(err)
	}
	keyed := []topology.EdgeKey{{Edge: graph.Edges[0], Key: topology.Key{Kind: topology.KeyRecord}}}
	for _, c := range []struct {
		name   string
		middle topology.Kind
		order  topology.Assembly
		keys   []topology.EdgeKey
		want   bool
	}{
		{"no order", topology.KindEach, "", nil, false},
		{"an ordered sink", topology.KindEach, topology.AssemblyOrder, nil, true},
		{"a keyed program", topology.KindEach, "", keyed, true},
		{"keyed state before an ordered sink", topology.KindWhole, topology.AssemblyOrder, keyed, false},
	} {
		p := topology.Pipeline{Graph: graph, Keys: c.keys, Roles: []topology.Role{
			{Name: "a", Kind: c.middle}, {Name: "in", Kind: topology.KindTap}, {Name: "out", Kind: topology.KindSink, Assembly: c.order},
		}}
		if got := mustResendInOrder(p, "in"); got != c.want {
			t.Errorf("%s: got %v, want %v", c.name, got, c.want)
		}
	}
}
