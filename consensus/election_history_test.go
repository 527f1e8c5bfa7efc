package consensus

import (
	"slices"
	"testing"

	"weir/topology"
)

func TestRecentElections(t *testing.T) {
	first, second := Election{Term: 2, Leader: "a"}, Election{Term: 3, Leader: "b"}
	firstGone := Election{Term: 2, Leader: "a", LeaderGone: true}
	both, onlyB := []topology.Node{{ID: "a", Boot: 1}, {ID: "b", Boot: 1}}, []topology.Node{{ID: "b", Boot: 1}}
	for _, tc := range []struct {
		name          string
		own, fromPeer []Election
		roster        []topology.Node
		departed      []Departure
		want          []Election
	}{
		{name: "nothing changes", own: []Election{first, second}, roster: both, want: []Election{first, second}},
		{name: "the old leader is evicted", own: []Election{first, second}, roster: onlyB, want: []Election{firstGone, second}},
		{name: "the old leader leaves", own: []Election{first, second}, roster: onlyB, departed: []Departure{{ID: "a", Boot: 1}},
			want: []Election{first, second}},
		{name: "a restarted node learns the history", fromPeer: []Election{firstGone, second}, roster: both, want: []Election{firstGone, second}},
	} {
		prev := &State{Term: 3, Leader: "b", Elections: 2, Epoch: 1, Roster: both, Recent: slices.Clone(tc.own)}
		next := &State{Term: 3, Leader: "b", Elections: 2, Epoch: 2, Roster: tc.roster, Departed: tc.departed}
		if got := recentElections(next, prev, tc.fromPeer, "", 0); !slices.Equal(got, tc.want) {
			t.Errorf("%s: got %+v, want %+v", tc.name, got, tc.want)
		}
		if !slices.Equal(prev.Recent, tc.own) {
			t.Errorf("%s: the published history was modified", tc.name)
		}
	}
}
