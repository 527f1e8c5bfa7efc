package gossip

import (
	"bytes"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"weir/topology"
)

// Nodes serve 1,000 roles with the longest names. No node ever sees one of them without its roles.
func TestManyRoles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var roles []string
		for i := range 1000 {
			roles = append(roles, fmt.Sprintf("p%063d/r%063d", 0, i))
		}
		l := newLAN(t)
		var nodes []*lanNode
		for i := 1; i <= 5; i++ {
			nodes = append(nodes, l.start(i, func(c *Config) { c.Self.Roles = roles }))
		}
		all := func(ms map[topology.NodeID]Member) bool {
			for id, m := range ms {
				if !slices.Equal(m.Roles, roles) {
					t.Errorf("%s has %d roles", id, len(m.Roles))
				}
			}
			return alive(ms) == 5
		}
		within(t, 4*time.Second, nodes, "all alive", all)
		nodes[1].Announce(7, true, nil)
		within(t, 3*time.Second, nodes, "n2 votes", func(ms map[topology.NodeID]Member) bool { return all(ms) && ms["n2"].Voter })
		stopAll(l, nodes)
	})
}

// Only the lists of a member's own start complete it.
func FuzzLists(f *testing.F) {
	f.Add([]byte("\x04n1@1\x01\x01r\x00"))
	f.Add([]byte("\x04n1@2\x01\x01r\x00"))
	f.Fuzz(func(t *testing.T, b []byte) {
		g := &Gossip{members: map[topology.NodeID]Member{"n1": {ID: "n1", Boot: 1, unlisted: true}}, changed: make(chan struct{})}
		(&delegate{g}).MergeRemoteState(b, false)
		if ms := g.Members(); len(ms) > 0 && !bytes.Contains(b, []byte("n1@1")) {
			t.Errorf("members %+v", ms)
		}
	})
}
