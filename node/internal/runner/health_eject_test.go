package runner

import (
	"testing"
	"time"

	"weir/consensus/state"
	"weir/topology"
)

func TestEjectionBackoffDoublesAndResets(t *testing.T) {
	p := ejectionBackoff{retryAt: time.Unix(0, 0)}
	for i, c := range []struct{ worked, want time.Duration }{
		{0, 2}, {-1, 2}, {1, 4}, {30, 8}, {0, 16}, {0, 32}, {0, 60}, {0, 60}, {121, 2},
	} {
		p.extend(p.retryAt.Add(c.worked * time.Second))
		if p.delay != c.want*time.Second {
			t.Errorf("ejection %d: the pause is %v, want %d s", i, p.delay, c.want)
		}
	}
}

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
		if got := pinRoutes(routes, &state.State{Roster: roster[:c.nodes]}, p)[edge].Pinned; got != c.want {
			t.Errorf("%s: pinned is %v", name, got)
		}
	}
}
