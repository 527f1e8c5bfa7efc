package admin

import (
	"testing"

	"weir/consensus/state"
	"weir/gossip"
	"weir/topology"
)

func TestHasJoiningNode(t *testing.T) {
	p := topology.Pipeline{Name: "p", Roles: []topology.Role{{Name: "work", Spec: "{exec: cat}", Needs: []string{"gpu"}}}}
	s := &state.State{
		LogID:    1,
		Roster:   []topology.Node{{ID: "admitted", Boot: 2}},
		Departed: []state.Departure{{ID: "draining", Boot: 2}},
	}
	for _, c := range []struct {
		name   string
		change func(*gossip.Member)
		want   bool
	}{
		{"new", func(*gossip.Member) {}, true},
		{"without a log yet", func(m *gossip.Member) { m.LogID = 0 }, true},
		{"restarted", func(m *gossip.Member) { m.ID, m.Boot = "admitted", 3 }, true},
		{"admitted", func(m *gossip.Member) { m.ID = "admitted" }, false},
		{"draining", func(m *gossip.Member) { m.ID = "draining" }, false},
		{"dead", func(m *gossip.Member) { m.State = gossip.StateDead }, false},
		{"in another cluster", func(m *gossip.Member) { m.LogID = 2 }, false},
		{"without --allow-exec", func(m *gossip.Member) { m.Tags = []string{"gpu"} }, false},
		{"without a needed tag", func(m *gossip.Member) { m.Tags = []string{topology.TagExec} }, false},
	} {
		m := gossip.Member{ID: "new", Boot: 2, LogID: 1, State: gossip.StateAlive, Tags: []string{topology.TagExec, "gpu"}}
		c.change(&m)
		if got := hasJoiningNode(s, []gossip.Member{m}, p); got != c.want {
			t.Errorf("%s: got %v, want %v", c.name, got, c.want)
		}
	}
}
