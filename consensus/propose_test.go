package consensus

import (
	"testing"
	"time"

	"weir/topology"
)

// Overloaded voters wait longer than proposeTimeout before they replace a silent leader. They do so too after a handover
// whose target has lost the election. A command such as weir apply must not fail in the meantime.
func TestProposeOutlastsOverloadedElection(t *testing.T) {
	for name, proposer := range map[string]int{"voter": 2, "observer": 3} {
		t.Run(name, func(t *testing.T) {
			withTestNetwork(t, func(t *testing.T, net *testNetwork) {
				net.slack = time.Second
				members := net.startCluster(4, 3)
				time.Sleep(time.Second) // virtual time, in which the voters select the long timeouts
				net.kill(members[0])
				m := members[proposer]
				if err := m.Propose(m.ctx, Create(topology.Pipeline{Name: "p"})); err != nil {
					t.Errorf("got %v, want the next leader to commit the command", err)
				}
			})
		})
	}
}
