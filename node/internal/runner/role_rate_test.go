package runner

import (
	"testing"

	"weir/stream/datapath"
	"weir/topology"
)

func TestRateIsDividedAmongNodes(t *testing.T) {
	p := topology.Pipeline{Name: "p", Roles: []topology.Role{{Name: "api", Needs: []string{"net"}}, {Name: "other"}}}
	node := func(id topology.NodeID, tag string, roles ...string) topology.Node {
		return topology.Node{ID: id, Roles: roles, Tags: []string{tag}}
	}
	roster := []topology.Node{node("a", "net", "api", "other"), node("b", "net", "p/api"), node("c", "x", "api"), node("d", "net", "other")}
	rate := datapath.Rate{PerSecond: 200, Lines: true}
	for nodes, want := range map[int]float64{4: 100, 1: 200, 0: 200} {
		if got := ratePerNode(rate, p, "api", roster[:nodes]); got != (datapath.Rate{PerSecond: want, Lines: true}) {
			t.Errorf("of %d nodes each has %+v, want %v", nodes, got, want)
		}
	}
}
