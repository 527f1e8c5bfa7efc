package orchestrator

import (
	"testing"
	"time"

	"weir/consensus/state"
	"weir/gossip"
	"weir/internal/tier"
	"weir/topology"
)

func spotMember(id string, state gossip.State) gossip.Member {
	m := liveMember(id)
	m.Tags = []string{topology.TagEphemeral}
	m.State = state
	return m
}

func TestEphemeralNodesAreDeclaredLost(t *testing.T) {
	tier.Slow(t)
	withFakeCluster(t, func(t *testing.T, b *fakeCluster) {
		lasting := liveMember("b")
		b.setMembers(liveMember("a"), lasting, spotMember("dies", gossip.StateAlive), spotMember("leaves", gossip.StateAlive), spotMember("returns", gossip.StateAlive))
		time.Sleep(time.Hour)
		b.expect(t, "admit [a]", "admit [b dies leaves returns]")

		b.mu.Lock()
		b.state.Pipelines = []state.Pipeline{{
			Pipeline: topology.Pipeline{Name: "p", Roles: []topology.Role{{Name: "sort", Kind: topology.KindWhole}}},
			Claims:   []state.Claim{{Role: "sort", Holder: "dies"}},
		}}
		b.mu.Unlock()
		lasting.State = gossip.StateDead
		b.setMembers(lasting, spotMember("dies", gossip.StateDead), spotMember("returns", gossip.StateDead))
		time.Sleep(ephemeralTimeout / 2)
		b.expect(t, "dead [b dies returns]")

		b.setResponsive("returns", true)
		b.setMembers(spotMember("leaves", gossip.StateLeft), spotMember("returns", gossip.StateAlive))
		time.Sleep(ephemeralTimeout * 3 / 4)
		b.expect(t, "left [leaves]", "admit [returns]", "fail p", "give up [dies]")
		time.Sleep(time.Hour)
		b.expect(t, "give up [leaves]")
	})
}

// After a restart of all nodes, only the log still knows of the ephemeral node.
func TestEphemeralNodeIsDeclaredLostWithoutGossip(t *testing.T) {
	withFakeCluster(t, func(t *testing.T, b *fakeCluster) {
		b.mu.Lock()
		b.state.Vanished = []state.Departure{{ID: "spot", Boot: 1}}
		b.mu.Unlock()
		b.setMembers(liveMember("a"))
		time.Sleep(ephemeralTimeout / 2)
		b.expect(t, "admit [a]")
		time.Sleep(ephemeralTimeout)
		b.expect(t, "give up [spot]")
	})
}
