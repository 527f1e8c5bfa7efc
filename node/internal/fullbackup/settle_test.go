package fullbackup

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"weir/consensus/state"
	"weir/internal/roleconfig"
	"weir/topology"
)

func windowPipeline(t *testing.T) state.Pipeline {
	graph, err := topology.Parse("in -> once -> count -> out")
	if err != nil {
		t.Fatal(err)
	}
	return state.Pipeline{Pipeline: topology.Pipeline{Name: "p", Graph: graph, Roles: []topology.Role{
		{Name: "count", Kind: topology.KindWhole}, {Name: "in", Kind: topology.KindTap},
		{Name: "once", Kind: topology.KindWhole}, {Name: "out", Kind: topology.KindSink},
	}}}
}

func TestSourcesAreHeldFromTheTapsDownstream(t *testing.T) {
	pipelines, held := []state.Pipeline{windowPipeline(t)}, make(map[roleconfig.Key]bool)
	for i, round := range []struct {
		busy string
		want []string
	}{
		{"in", []string{"", "in"}}, {"in", nil}, {"", nil}, {"once", []string{"once"}},
		{"once", nil}, {"count", []string{"count"}}, {"out", nil},
	} {
		var got []string
		for _, key := range nextHolds(pipelines, held, map[string]int{roleLabel(roleconfig.Key{Pipeline: "p", Role: round.busy}): 1}) {
			held[key], got = true, append(got, key.Role)
		}
		if !slices.Equal(got, round.want) {
			t.Fatalf("round %d holds %q, want %q", i, got, round.want)
		}
	}
}

func TestUnreachableStateIsNamed(t *testing.T) {
	down, spooled := windowPipeline(t), windowPipeline(t)
	down.Shards = []state.Shard{{Role: "once", Owner: state.Replica{Node: "b", Store: 1}}}
	spooled.Claims = []state.Claim{{Role: "count"}}
	for want, p := range map[string]state.Pipeline{
		"node b has the state of role p/once, and is down": down, "role p/count keeps its state in local files": spooled,
	} {
		if err := checkSavable(&state.State{Pipelines: []state.Pipeline{p}}); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
