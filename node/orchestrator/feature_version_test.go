package orchestrator

import (
	"slices"
	"strings"
	"testing"

	"weir/consensus/state"
	"weir/gossip"
	"weir/topology"
)

func upgradedMember(id string) gossip.Member {
	m := liveMember(id)
	m.Rules = state.RulesNow
	return m
}

func TestFeatureVersionRisesWhenAllSupportIt(t *testing.T) {
	s := &state.State{
		Roster: []topology.Node{{ID: "a", Boot: 1}, {ID: "b", Boot: 1}}, Voters: []topology.NodeID{"a", "v"},
	}
	a, b, v, earlier := upgradedMember("a"), upgradedMember("b"), upgradedMember("v"), upgradedMember("b")
	earlier.Boot = 0
	for _, c := range []struct {
		what    string
		members []gossip.Member
		want    bool
	}{
		{"all are upgraded", []gossip.Member{a, b, v}, true},
		{"an old node has gone", []gossip.Member{a, b, v, withState(liveMember("x"), gossip.StateLeft)}, true},
		{"an old node is in the roster", []gossip.Member{a, liveMember("b"), v}, false},
		{"a node of the roster is unknown", []gossip.Member{a, v}, false},
		{"only an earlier start of it is known", []gossip.Member{a, earlier, v}, false},
		{"an old voter is away", []gossip.Member{a, b, withState(liveMember("v"), gossip.StateDead)}, false},
		{"an old node is about to join", []gossip.Member{a, b, v, liveMember("x")}, false},
	} {
		if got := allSupport(state.RulesNow, s, clusterMembers(c.members, 7)); got != c.want {
			t.Errorf("%s: %v, want %v", c.what, got, c.want)
		}
	}
}

func TestAdmissionRespectsFeatureVersion(t *testing.T) {
	withDisk := upgradedMember("a")
	withDisk.Disk = true
	members := clusterMembers([]gossip.Member{withDisk, liveMember("old")}, 7)
	for rules, want := range []topology.NodeID{"old", "a"} {
		s := &state.State{Rules: rules, Roster: []topology.Node{{ID: "a", Boot: 1, Addr: "a:1"}}}
		if got := nodeIDs(nodesToAdmit(s, members, members, "a")); len(got) != 1 || got[0] != want {
			t.Errorf("rules %d: admits %v, want %s", rules, got, want)
		}
	}
}

func TestAdmissionFitsIntoOneEntry(t *testing.T) {
	names := func(n int) []string { return slices.Repeat([]string{strings.Repeat("x", 125)}, n) }
	for _, tt := range []struct {
		name string
		node topology.Node
		want int
	}{
		{"few roles", topology.Node{Roles: names(3)}, 10},
		{"many roles", topology.Node{Roles: names(1000)}, 4},
		{"many roles and tags", topology.Node{Roles: names(1000), Tags: names(1000)}, 2},
		{"the first node never waits", topology.Node{Roles: names(5000)}, 1},
	} {
		if got := len(limitToOneEntry(slices.Repeat([]topology.Node{tt.node}, 10))); got != tt.want {
			t.Errorf("%s: admits %d of 10 nodes, want %d", tt.name, got, tt.want)
		}
	}
}

func TestOnlyJobsRequireQueueFeatureVersion(t *testing.T) {
	for _, tt := range []struct {
		jobs        *topology.Jobs
		known, want int
	}{
		{nil, state.RulesQueue, state.RulesNow},
		{new(topology.Jobs), state.RulesQueue, state.RulesQueue},
		{new(topology.Jobs), state.RulesNow, state.RulesNow},
	} {
		s := &state.State{Pipelines: []state.Pipeline{{Pipeline: topology.Pipeline{Roles: []topology.Role{{Jobs: tt.jobs}}}}}}
		m := liveMember("a")
		m.Rules = tt.known
		if got := targetFeatureVersion(s, clusterMembers([]gossip.Member{m}, 7)); got != tt.want {
			t.Errorf("%+v: got rules %d", tt, got)
		}
	}
}

// Raising the version ends rollback, so it needs both a large history and the support of all nodes.
func TestOnlyLargeHistoriesRaiseFeatureVersion(t *testing.T) {
	for _, c := range []struct{ historyBytes, supported, want int }{
		{30 << 10, state.RulesHistoryPatches, state.RulesNow},
		{32 << 10, state.RulesCache, state.RulesNow},
		{32 << 10, state.RulesHistoryPatches, state.RulesHistoryPatches},
	} {
		m := liveMember("a")
		m.Rules = c.supported
		p := state.Pipeline{Claims: []state.Claim{{Ledger: make([]byte, c.historyBytes)}}}
		s := &state.State{Rules: state.RulesNow, Pipelines: []state.Pipeline{p}}
		if got := targetFeatureVersion(s, clusterMembers([]gossip.Member{m}, 7)); got != c.want {
			t.Errorf("%+v: got version %d", c, got)
		}
	}
}
