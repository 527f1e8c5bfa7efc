package report

import (
	"maps"
	"slices"
	"testing"

	"weir/consensus/state"
	"weir/gossip"
	"weir/internal/failure/reasoncode"
	"weir/topology"
)

func TestRefusedListsOnlyAssignedRoles(t *testing.T) {
	gpu := []string{"gpu"}
	roles := []topology.Role{{Name: "given", Needs: gpu}, {Name: "shipped", Spec: "x"}, {Name: "unplaced"}, {Name: "other", Sh: "x", Needs: gpu}}
	s := &state.State{Roster: []topology.Node{{ID: "a", Roles: []string{"given"}}}, Pipelines: []state.Pipeline{
		{Pipeline: topology.Pipeline{Name: "p", Roles: roles}},
		{Pipeline: topology.Pipeline{Name: "run", Roles: roles, Owner: "caller"}},
		{Pipeline: topology.Pipeline{Name: "failed", Roles: roles}, Failed: new(state.Failure)},
	}}
	const fault = reasoncode.Other
	n := Node{ID: "a", Idle: make(map[string]string), IdleCodes: map[string]reasoncode.Code{
		"p/given": fault, "p/shipped": fault, "p/unplaced": reasoncode.AwaitingPlacement, "p/other": fault, "run/shipped": fault, "failed/given": fault,
	}}
	for name := range n.IdleCodes {
		n.Idle[name] = "any text"
	}
	got, want := slices.Sorted(maps.Keys(Refused(s, n))), []string{"p/given", "p/shipped"}
	if !slices.Equal(got, want) {
		t.Errorf("it refuses %v, want %v", got, want)
	}
}

// A rolling update gives the new node a different name. The old node's last report, in which the role still runs, must
// not hide that the new node rejects the role.
func TestReplacedNodeDoesNotHideRejection(t *testing.T) {
	p := state.Pipeline{Pipeline: topology.Pipeline{Name: "p", Roles: []topology.Role{{Name: "work"}}}}
	s := &state.State{Roster: []topology.Node{{ID: "new", Roles: []string{"work"}}}}
	v := Survey{Answered: map[topology.NodeID]bool{"new": true}, Last: map[topology.NodeID]Node{
		"old": {Roles: []Role{{Pipeline: "p", Role: "work"}}},
		"new": {Idle: map[string]string{"p/work": "it has another mode"}, IdleCodes: map[string]reasoncode.Code{"p/work": reasoncode.Other}},
	}}
	got := v.Pipeline(s, p, nil)
	if got.State != "waiting" {
		t.Errorf("the pipeline is %s, want waiting", got.State)
	}
}

// Once ephemeral nodes are declared lost, their counters remain in the totals, but their reports and status rows go
// away.
func TestLostEphemeralNodesLeaveOnlyCounters(t *testing.T) {
	p := state.Pipeline{Pipeline: topology.Pipeline{Name: "p", Roles: []topology.Role{{Name: "work"}}}}
	s := &state.State{Pipelines: []state.Pipeline{p}}
	var h History
	var members []gossip.Member
	for id, current := range map[topology.NodeID]gossip.State{"a": gossip.StateDead, "b": gossip.StateLeft} {
		h.Keep(s, map[topology.NodeID]Node{id: {Roles: []Role{{Pipeline: "p", Role: "work", FailedLines: 2}}}})
		s.Departed = append(s.Departed, state.Departure{ID: id, GaveUp: true})
		members = append(members, gossip.Member{ID: id, State: current, Tags: []string{topology.TagEphemeral}})
	}
	v := h.Keep(s, nil)
	st := v.Status(s, "self", members, true)
	if len(v.Last) != 1 || len(st.Nodes) != 0 || st.Pipelines[0].FailedLines != 4 {
		t.Errorf("%d reports, %d rows and %d failed lines, want 1, 0 and 4", len(v.Last), len(st.Nodes), st.Pipelines[0].FailedLines)
	}
}
