package consensus

import (
	"slices"
	"testing"

	"weir/consensus/state"
	"weir/topology"
)

func TestRecentElections(t *testing.T) {
	first, second := state.Election{Term: 2, Leader: "a"}, state.Election{Term: 3, Leader: "b"}
	firstGone := state.Election{Term: 2, Leader: "a", LeaderGone: true}
	both, onlyB := []topology.Node{{ID: "a", Boot: 1}, {ID: "b", Boot: 1}}, []topology.Node{{ID: "b", Boot: 1}}
	for _, tc := range []struct {
		name          string
		own, fromPeer []state.Election
		roster        []topology.Node
		departed      []state.Departure
		want          []state.Election
	}{
		{name: "nothing changes", own: []state.Election{first, second}, roster: both, want: []state.Election{first, second}},
		{name: "the old leader is evicted", own: []state.Election{first, second}, roster: onlyB, want: []state.Election{firstGone, second}},
		{name: "the old leader leaves", own: []state.Election{first, second}, roster: onlyB, departed: []state.Departure{{ID: "a", Boot: 1}},
			want: []state.Election{first, second}},
		{name: "a restarted node learns the history", fromPeer: []state.Election{firstGone, second}, roster: both, want: []state.Election{firstGone, second}},
	} {
		prev := &state.State{Term: 3, Leader: "b", Elections: 2, Epoch: 1, Roster: both, Recent: slices.Clone(tc.own)}
		next := &state.State{Term: 3, Leader: "b", Elections: 2, Epoch: 2, Roster: tc.roster, Departed: tc.departed}
		if got := recentElections(next, prev, tc.fromPeer, "", 0); !slices.Equal(got, tc.want) {
			t.Errorf("%s: got %+v, want %+v", tc.name, got, tc.want)
		}
		if !slices.Equal(prev.Recent, tc.own) {
			t.Errorf("%s: the published history was modified", tc.name)
		}
	}
}
