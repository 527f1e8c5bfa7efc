package admin

import (
	"reflect"
	"strings"
	"testing"

	"weir/consensus/state"
	"weir/node/api"
	"weir/node/internal/report"
	"weir/topology"
)

// Nodes a, b and c are voters, and c and d serve a role. A location such as "x1" means zone x and machine 1.
func TestSinglePointsOfFailure(t *testing.T) {
	role := []string{"p/w"}
	for _, c := range []struct {
		name, locations, dead string
		want                  []api.Risk
	}{
		{"one machine", "x1 x1 x1 x1", "", nil},
		{"well spread", "x1 x2 x3 x1", "", nil},
		{"two machines", "x1 x1 x2 x2", "", []api.Risk{{Machine: "1", Quorum: true}, {Machine: "2", Roles: role}}},
		{"two zones", "x1 y2 y3 y4", "", []api.Risk{{Zone: "y", Quorum: true, Roles: role}}},
		{"a dead node", "x1 x2 x3 x1", "c", []api.Risk{{Machine: "1", Quorum: true, Roles: role}, {Machine: "2", Quorum: true}}},
		{"no quorum to lose", "x1 x2 x3 x4", "a b", nil},
	} {
		s := &state.State{
			Roster:    []topology.Node{{ID: "a"}, {ID: "b"}, {ID: "c", Roles: role}, {ID: "d", Roles: role}},
			Pipelines: []state.Pipeline{{Pipeline: topology.Pipeline{Name: "p", Roles: []topology.Role{{Name: "w"}}}}},
		}
		st := api.Status{Voters: []string{"a", "b", "c"}}
		locations := make(map[topology.NodeID]topology.Place)
		for i, loc := range strings.Fields(c.locations) {
			n := api.Node{ID: string(s.Roster[i].ID), State: "alive"}
			locations[s.Roster[i].ID] = topology.Place{Zone: loc[:1], Machine: loc[1:]}
			if strings.Contains(c.dead, n.ID) {
				n.State = "suspect"
			} else if i < len(st.Voters) {
				st.VotersThere = append(st.VotersThere, n.ID)
			}
			st.Nodes = append(st.Nodes, n)
		}
		if addLocationsAndRisks(&st, s, locations, nil); !reflect.DeepEqual(st.Risks, c.want) {
			t.Errorf("%s: %+v, want %+v", c.name, st.Risks, c.want)
		}
	}
}

// Nodes a and b reach each other only through hub. The test loses hub, and varies what the node spare can do.
func TestOnlyRelayIsRisk(t *testing.T) {
	nodes := []topology.Node{{ID: "a", Roles: []string{"p/in"}}, {ID: "b", Roles: []string{"p/out"}}, {ID: "hub"}, {ID: "spare"}}
	s := &state.State{Pipelines: []state.Pipeline{{Pipeline: topology.Pipeline{
		Name: "p", Roles: []topology.Role{{Name: "in"}, {Name: "out"}}, Graph: topology.Graph{Edges: []topology.Edge{{From: "in", To: "out"}}},
	}}}}
	relayedToB := report.Node{Paths: map[topology.NodeID]report.Path{"b": {Relay: "hub"}}}
	for _, c := range []struct {
		name  string
		spare report.Node
		want  []string
	}{
		{"can relay too", report.Node{}, nil},
		{"has opted out", report.Node{NoRelay: true}, []string{"p/out"}},
		{"needs the relay itself", relayedToB, []string{"p/out"}},
	} {
		got := stoppedRoles(s, nodes, pathTable{"a": relayedToB, "spare": c.spare}, func(id topology.NodeID) bool { return id == "hub" })
		if !reflect.DeepEqual(got, c.want) {
			t.Errorf("spare %s: got %v, want %v", c.name, got, c.want)
		}
	}
}
