package sendsplit

import (
	"strings"
	"testing"

	"weir/topology"
)

// In these graphs, "deal" has send: split, "out" is a sink, and "sum" is stateful.
func TestSplitKeepsIDsDeterministic(t *testing.T) {
	for _, tt := range []struct {
		graph     string
		byID      bool
		canonical string // expected CanonicalRole of b
	}{
		{"deal -> a, b; a, b -> out", false, "a"},
		{"deal -> a, b; a, b -> sum, out", false, "a"},
		{"deal -> a, b; a -> c -> out; b -> out", true, "b"},
		{"deal -> b, out; b -> out", true, "b"},
		{"deal -> a, b; a, b -> out; a -> out2", true, "b"},
		{"deal -> a, b; a, b -> out; in -> b", true, "b"},
		{"deal -> a, b; a -> sum -> out; b -> out2", true, "b"},
		{"deal -> a, b; a -> out; b -> out2", false, "b"},
		{"deal -> b -> sum; deal.odd -> a -> sum", false, "b"},
	} {
		graph, err := topology.Parse(tt.graph)
		if err != nil {
			t.Fatal(err)
		}
		p := topology.Pipeline{Graph: graph}
		for _, name := range graph.Roles() {
			r := topology.Role{Name: name}
			switch {
			case name == "deal":
				r.Send = topology.SendSplit
			case name == "sum":
				r.Kind = topology.KindWhole
			case strings.HasPrefix(name, "out"):
				r.Kind = topology.KindSink
			}
			p.Roles = append(p.Roles, r)
		}
		if got := MustRouteByID(p, topology.Edge{From: "deal", To: "b"}); got != tt.byID {
			t.Errorf("%s: ByID is %v, want %v", tt.graph, got, tt.byID)
		}
		if got := CanonicalRole(p, "b"); got != tt.canonical {
			t.Errorf("%s: the first twin of b is %s, want %s", tt.graph, got, tt.canonical)
		}
	}
}
