package state

import (
	"testing"

	"weir/topology"
)

// A role with `mode: whole` belongs to the first nodes that claim it. No slot moves to a later node, or away from a node
// that has left.
func TestWholeRoleKeepsItsNodes(t *testing.T) {
	role := topology.Role{Name: "count", Kind: topology.KindWhole, Nodes: 2}
	s := &State{Index: 1, Pipelines: []Pipeline{{Pipeline: topology.Pipeline{Name: "p", Roles: []topology.Role{role}}}}}
	owners := func() map[topology.NodeID]int {
		p, _ := s.Pipeline("p")
		count := make(map[topology.NodeID]int)
		for _, id := range p.OwnersOf("count", nil) { // an empty roster: all nodes have left
			count[id]++
		}
		return count
	}
	claim := func(id topology.NodeID) error {
		s.Index++
		return s.applyClaims("p", []Claim{{Role: "count", Partition: string(id) + ":result", Holder: id}})
	}
	if err := claim("a"); err != nil {
		t.Fatal(err)
	}
	if got := owners(); got[""] != topology.Slots {
		t.Errorf("with one of two nodes the slots are %v", got)
	}
	if err := claim("b"); err != nil {
		t.Fatal(err)
	}
	before := owners()
	if before["a"] == 0 || before["b"] == 0 || before["a"]+before["b"] != topology.Slots {
		t.Errorf("with both nodes the slots are %v", before)
	}
	if err := claim("c"); err == nil || err.Error() != "role count has the 2 nodes that it began with" {
		t.Errorf("a third node: %v", err)
	}
	if got := owners(); got["a"] != before["a"] || got["b"] != before["b"] {
		t.Errorf("the slots moved from %v to %v", before, got)
	}
}

// A node gets no records for a role with `mode: whole` until it has claimed the role, because another node may claim it
// first.
func TestWholeRoleGetsNoRecordsBeforeClaim(t *testing.T) {
	role := topology.Role{Name: "count", Kind: topology.KindWhole, Nodes: 1}
	s := &State{Index: 1, Pipelines: []Pipeline{{Pipeline: topology.Pipeline{Name: "p", Roles: []topology.Role{role}}}}}
	isUnused := func(id topology.NodeID) bool {
		return s.Spare(topology.Link{Pipeline: "p", Edge: topology.Edge{From: "read", To: "count"}, From: "r", To: id})
	}
	if !isUnused("a") || !isUnused("b") {
		t.Error("a node gets records without a claim")
	}
	if err := s.applyClaims("p", []Claim{{Role: "count", Partition: "a:result", Holder: "a"}}); err != nil {
		t.Fatal(err)
	}
	if isUnused("a") || !isUnused("b") {
		t.Error("the node with the claim gets no records, or the other one does")
	}
}

// A role with `mode: whole` has already acked its input, so it cannot be removed until all its results have been read.
func TestWholeRoleIsRemovableOnlyWhenDone(t *testing.T) {
	kinds := map[string]topology.Kind{"tap": topology.KindTap, "count": topology.KindWhole, "sink": topology.KindSink}
	old := Pipeline{Pipeline: parsePipeline(t, "tap -> count -> sink", kinds)}
	old.Claims = []Claim{{Role: "count", Partition: "a:result", Holder: "a"}}
	s := &State{Index: 1, Pipelines: []Pipeline{old}}
	without := parsePipeline(t, "tap -> sink", kinds)
	const want = "pipeline p: role count cannot be removed before its program has run over all lines, or these would be lost: " +
		"wait until the role is done, or start over with --from-start"
	if _, err := s.Revise(without); err == nil || err.Error() != want {
		t.Errorf("%v, want %s", err, want)
	}
	old.Claims[0].Done = true
	if _, err := s.Revise(without); err != nil {
		t.Error(err)
	}
}

// An ordered role has one owner. A node that joins later does not take it over, whatever its name.
func TestOrderedRoleHasOneOwner(t *testing.T) {
	p := parsePipeline(t, "tap -> sink", tapAndSink)
	p.Roles[0].Assembly = topology.AssemblyOrder
	serving := func(id topology.NodeID) Command {
		return Admit(topology.Node{ID: id, Boot: 1, Roles: []string{"sink"}})
	}
	s := mustApply(t, &State{}, Apply(p, 0))
	check := func(want, other topology.NodeID, rejection string) {
		t.Helper()
		current, _ := s.Pipeline("p")
		role, _ := current.Role("sink")
		toSink := current.Graph.In("sink")[0]
		route := current.Routes(toSink.From, s.Roster)[toSink]
		if route.Owners == nil || route.Owners[0] != want || route.Owners[255] != want || route.SequencePath.For == "" {
			t.Errorf("the route is %+v, not to %s", route, want)
		}
		got := ""
		if err := current.MayServe(role, other); err != nil {
			got = err.Error()
		}
		if got != rejection || current.MayServe(role, want) != nil {
			t.Errorf("%s is refused with %q, want %q; %s with %v", other, got, rejection, want, current.MayServe(role, want))
		}
		link := topology.Link{Pipeline: "p", Edge: toSink, From: "t", To: other}
		if s.Spare(link) == (want == other) {
			t.Errorf("there is a link to %s: %v", other, !s.Spare(link))
		}
	}
	check("", "b", "")
	s = mustApply(t, s, serving("b"))
	check("b", "b", "")
	s = mustApply(t, s, serving("a"))
	check("b", "a", "role sink keeps an order, so it has one node, which is b: this node takes over when that one is gone")
	more := parsePipeline(t, "tap -> a -> sink", tapAndSink)
	more.Roles[1].Assembly = topology.AssemblyOrder
	s = mustApply(t, s, Apply(more, 1))
	check("b", "a", "role sink keeps an order, so it has one node, which is b: this node takes over when that one is gone")
	s = mustApply(t, s, Evict(false, "b"))
	check("a", "a", "")
}
