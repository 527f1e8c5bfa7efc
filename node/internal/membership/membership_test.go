package membership

import (
	"testing"

	"weir/consensus/state"
	"weir/topology"
)

func TestOnlyTheListedIncarnationCounts(t *testing.T) {
	s := &state.State{Roster: []topology.Node{{ID: "a", Boot: 2}}}
	for _, c := range []struct {
		node topology.Node
		want bool
	}{
		{topology.Node{ID: "a", Boot: 2}, true},
		{topology.Node{ID: "a", Boot: 1}, false},
		{topology.Node{ID: "a", Boot: 3}, false},
		{topology.Node{ID: "b", Boot: 2}, false},
	} {
		current, active := IsCurrent(s, c.node), IsHolderActive(s, state.Claim{Holder: c.node.ID, Boot: c.node.Boot})
		if current != c.want || active != c.want {
			t.Errorf("%s, boot %d: got current %v, active %v; want %v", c.node.ID, c.node.Boot, current, active, c.want)
		}
	}
}
