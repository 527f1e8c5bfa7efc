package admin

import (
	"errors"
	"strings"
	"testing"

	"weir/consensus/state"
	"weir/topology"
)

func TestReadiness(t *testing.T) {
	rejected := []string{"role p/work does not run"}
	for name, c := range map[string]struct {
		node readinessState
		fail string
	}{
		"at work":                        {readinessState{inCluster: true, admitted: true, started: true}, ""},
		"it has lost its leader":         {readinessState{inCluster: true, admitted: true, started: true, leaderless: true}, ""},
		"the first to return":            {readinessState{inCluster: true, leaderless: true}, ""},
		"its saved State may be old":     {readinessState{inCluster: true, leaderless: true, roleFailures: rejected}, ""},
		"the first of a new cluster":     {readinessState{bootstraps: true, leaderless: true}, ""},
		"it may yet find a cluster":      {readinessState{bootstraps: true}, "cluster admitted roles"},
		"its seeds are away":             {readinessState{leaderless: true}, "cluster"},
		"a leader has yet to admit it":   {readinessState{inCluster: true}, "admitted roles"},
		"its roles have yet to start":    {readinessState{inCluster: true, admitted: true}, "roles"},
		"it refuses a role":              {readinessState{inCluster: true, admitted: true, started: true, roleFailures: rejected}, "roles"},
		"it refuses, and has no leader":  {readinessState{inCluster: true, admitted: true, started: true, leaderless: true, roleFailures: rejected}, "roles"},
		"it drains, and has no leader":   {readinessState{inCluster: true, started: true, leaderless: true, draining: true}, "staying"},
		"its vote is still to come":      {readinessState{inCluster: true, admitted: true, started: true, awaitsPromotion: true}, "vote"},
		"its cluster was replaced":       {readinessState{inCluster: true, admitted: true, started: true, leaderless: true, clusterGoneErr: errors.New("")}, "cluster"},
		"the leader has found it absent": {readinessState{inCluster: true, started: true}, "admitted"},
	} {
		var failed []string
		for _, check := range c.node.evaluate() {
			if !check.passed {
				failed = append(failed, check.name)
			}
		}
		got := strings.Join(failed, " ")
		if got != c.fail {
			t.Errorf("%s: these checks fail: %q, want %q", name, got, c.fail)
		}
	}
}

func TestHasVacantVote(t *testing.T) {
	// In a roster, + marks a node with a data directory, and ! an ephemeral node. The node under test is a.
	for _, tt := range []struct {
		name, roster, voters string
		target               int
		want                 bool
	}{
		{"two nodes have one voter", "a b", "b", 3, false},
		{"three nodes have three", "a b c", "b", 3, true},
		{"an ephemeral node does not count", "a b c!", "b", 3, false},
		{"all votes are taken", "a b c d", "b c d", 3, false},
		{"five voters are wanted", "a b c d e", "b c d", 5, true},
		{"a voter is gone", "a b c", "b c d", 3, true},
		{"a voter has no disk", "a+ b+ c+ d", "b c d", 3, true},
	} {
		s := new(state.State)
		for _, word := range strings.Fields(tt.roster) {
			n := topology.Node{ID: topology.NodeID(word[:1]), Disk: strings.HasSuffix(word, "+")}
			if strings.HasSuffix(word, "!") {
				n.Tags = []string{topology.TagEphemeral}
			}
			s.Roster = append(s.Roster, n)
		}
		for _, id := range strings.Fields(tt.voters) {
			s.Voters = append(s.Voters, topology.NodeID(id))
		}
		if got := hasVoterVacancy(s, s.Roster[0], tt.target); got != tt.want {
			t.Errorf("%s: got %v, want %v", tt.name, got, tt.want)
		}
	}
}
