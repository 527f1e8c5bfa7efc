package consensus

import (
	"errors"
	"testing"
	"time"

	"weir/consensus/state"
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
				if err := m.Propose(m.ctx, state.Create(topology.Pipeline{Name: "p"})); err != nil {
					t.Errorf("got %v, want the next leader to commit the command", err)
				}
			})
		})
	}
}

// A leader whose disk fails has not rejected the command. Callers drop a rejected one, such as the result of a job.
func TestProposeOutlastsLeaderDiskFailure(t *testing.T) {
	for name, proposer := range map[string]int{"voter": 2, "observer": 3} {
		t.Run(name, func(t *testing.T) {
			withTestNetwork(t, func(t *testing.T, net *testNetwork) {
				net.addStores(4)
				members := net.startCluster(4, 3)
				leader, m := members[0], members[proposer]
				leader.diskFull.Store(true)
				if err := m.Propose(m.ctx, state.Create(topology.Pipeline{Name: "p"})); err != nil {
					t.Errorf("got %v, want the next leader to commit the command", err)
				}
				if err := leader.stop(); err == nil {
					t.Error("the leader ended without an error, so its disk has not failed")
				}
				net.mu.Lock()
				defer net.mu.Unlock()
				delete(net.members, leader.node.ID)
			})
		})
	}
}

// A command that no leader would accept is rejected, instead of being retried until the timeout.
func TestForwardedInvalidCommandIsRejected(t *testing.T) {
	withTestNetwork(t, func(t *testing.T, net *testNetwork) {
		observer := net.startCluster(2, 1)[1]
		unknownKind, newerVersion := state.Create(topology.Pipeline{Name: "p"}), state.Create(topology.Pipeline{Name: "p"})
		unknownKind.Kind = "unknown"
		newerVersion.Version++
		for _, cmd := range []state.Command{unknownKind, newerVersion} {
			err := observer.Propose(observer.ctx, cmd)
			if _, isRejected := errors.AsType[state.Rejection](err); !isRejected {
				t.Errorf("%s of version %d: got %v, want a Refusal", cmd.Kind, cmd.Version, err)
			}
		}
	})
}
