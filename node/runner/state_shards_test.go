package runner

import (
	"testing"

	"weir/consensus/state"
	"weir/topology"
)

func TestHasPreShardNode(t *testing.T) {
	self := topology.Node{ID: "self", Boot: 2}
	for name, c := range map[string]struct{ saved, upgraded, older, overdue, want bool }{
		"gossip has yet to tell":    {},
		"it has told":               {older: true, want: true},
		"it never tells":            {overdue: true, want: true},
		"it has told after all":     {overdue: true, upgraded: true},
		"the State may be outdated": {older: true, saved: true},
	} {
		rn := &Runner{nodeEnv: &nodeEnv{Config: Config{
			Self:     self,
			Older:    func(id topology.NodeID) bool { return c.older && id == "other" },
			Upgraded: func(*state.State, bool) bool { return c.upgraded },
		}}}
		rn.offerOverdue.Store(c.overdue)
		s := &state.State{Roster: []topology.Node{{ID: "other"}, self}}
		if c.saved {
			s.Roster[1].Boot--
		}
		if got := rn.hasPreShardNode(s); got != c.want {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
	}
}
