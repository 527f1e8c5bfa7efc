package orchestrator

import (
	"testing"
	"time"

	"weir/consensus"
	"weir/gossip"
	"weir/internal/tier"
	"weir/topology"
)

func spot(id string, state gossip.State) gossip.Member {
	m := up(id)
	m.Tags = []string{topology.TagEphemeral}
	m.State = state
	return m
}

func TestEphemeralNodesAreForgotten(t *testing.T) {
	tier.Slow(t)
	onBench(t, func(t *testing.T, b *bench) {
		lasting := up("b")
		b.set(up("a"), lasting, spot("dies", gossip.StateAlive), spot("leaves", gossip.StateAlive), spot("returns", gossip.StateAlive))
		time.Sleep(time.Hour)
		b.expect(t, "admit [a]", "admit [b dies leaves returns]")

		b.mu.Lock()
		b.state.Pipelines = []consensus.Pipeline{{
			Pipeline: topology.Pipeline{Name: "p", Roles: []topology.Role{{Name: "sort", Kind: topology.KindWhole}}},
			Claims:   []consensus.Claim{{Role: "sort", Holder: "dies"}},
		}}
		b.mu.Unlock()
		lasting.State = gossip.StateDead
		b.set(lasting, spot("dies", gossip.StateDead), spot("returns", gossip.StateDead))
		time.Sleep(forgetAfter / 2)
		b.expect(t, "dead [b dies returns]")

		b.set(spot("leaves", gossip.StateLeft), spot("returns", gossip.StateAlive))
		time.Sleep(forgetAfter * 3 / 4)
		b.expect(t, "left [leaves]", "admit [returns]", "fail p", "give up [dies]")
		time.Sleep(time.Hour)
		b.expect(t, "give up [leaves]")
	})
}

// After a restart of all nodes, only the log knows of it.
func TestEphemeralNodeIsForgottenWithoutGossip(t *testing.T) {
	onBench(t, func(t *testing.T, b *bench) {
		b.mu.Lock()
		b.state.Vanished = []consensus.Departure{{ID: "spot", Boot: 1}}
		b.mu.Unlock()
		b.set(up("a"))
		time.Sleep(forgetAfter / 2)
		b.expect(t, "admit [a]")
		time.Sleep(forgetAfter)
		b.expect(t, "give up [spot]")
	})
}
