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

// The nodes serve 1,000 roles with names of the maximum length. No node may ever see one of them without its roles.
func TestMemberWithManyRoles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var roles []string
		for i := range 1000 {
			roles = append(roles, fmt.Sprintf("p%063d/r%063d", 0, i))
		}
		l := newTestNetwork(t)
		var nodes []*testNode
		for i := 1; i <= 5; i++ {
			nodes = append(nodes, l.start(i, func(c *Config) { c.Self.Roles = roles }))
		}
		all := func(ms map[topology.NodeID]Member) bool {
			for id, m := range ms {
				if !slices.Equal(m.Roles, roles) {
					t.Errorf("%s has %d roles", id, len(m.Roles))
				}
			}
			return countAlive(ms) == 5
		}
		awaitMembers(t, 4*time.Second, nodes, "all alive", all)
		nodes[1].Announce(7, true, nil)
		// The broadcast may miss a node, which then learns of the change by a sync.
		awaitMembers(t, resyncPeriod, nodes, "n2 votes", func(ms map[topology.NodeID]Member) bool { return all(ms) && ms["n2"].Voter })
		stopAll(l, nodes)
	})
}

// A member accepts only the roles and tags that come from its own incarnation.
func FuzzLists(f *testing.F) {
	f.Add([]byte("\x04n1@1\x01\x01r\x00"))
	f.Add([]byte("\x04n1@2\x01\x01r\x00"))
	f.Fuzz(func(t *testing.T, b []byte) {
		g := &Gossip{members: map[topology.NodeID]Member{"n1": {ID: "n1", Boot: 1, rolesPending: true}}, changed: make(chan struct{})}
		(&memberlistDelegate{g}).MergeRemoteState(b, false)
		if ms := g.Members(); len(ms) > 0 && !bytes.Contains(b, []byte("n1@1")) {
			t.Errorf("members %+v", ms)
		}
	})
}
