package consensus

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"weir/consensus/internal/raftnode"
	"weir/consensus/state"
	"weir/internal/base/wait"
	"weir/internal/tier"
	"weir/topology"
)

// onSlowMachines runs f under each condition that the manual promises, with n3 slow and with all nodes slow. The slowness
// begins when f calls slowDown. failover is the median time that a failover may take.
func onSlowMachines(t *testing.T, f func(t *testing.T, net *testNetwork, slowDown func(), failover time.Duration)) {
	const ms = time.Millisecond
	for s, failover := range map[slowness]time.Duration{
		{sync: 150 * ms}: 6 * time.Second, {sync: 500 * ms}: 20 * time.Second,
		{roundTrip: 600 * ms}: 8 * time.Second, {roundTrip: 1200 * ms}: 15 * time.Second,
	} {
		for who, nodes := range map[string][]int{"one": {3}, "all": {1, 2, 3, 4, 5}} {
			t.Run(fmt.Sprintf("sync %v, trip %v, %s", s.sync, s.roundTrip, who), func(t *testing.T) {
				withTestNetwork(t, func(t *testing.T, net *testNetwork) {
					net.addStores(5)
					slowDown := func() {
						for _, i := range nodes {
							net.slowNodes.Store(testNode(i).ID, s)
						}
					}
					f(t, net, slowDown, failover)
				})
			})
		}
	}
}

// The slowness begins while the cluster is idle, so the election's own writes are the first measurements.
func TestSlowVotersElectALeader(t *testing.T) {
	tier.Slow(t)
	onSlowMachines(t, func(t *testing.T, net *testNetwork, slowDown func(), failover time.Duration) {
		ms := net.startCluster(3, 3)
		time.Sleep(3 * time.Second) // virtual time: the last writes end
		slowDown()
		net.kill(ms[0])
		start := time.Now()
		for ms[1].Propose(ms[1].ctx, state.Admit(ms[1].node)) != nil {
			if time.Since(start) > 3*failover { // Raft's timers are random, and a single run may need several terms.
				t.Fatalf("no commit after %v, in term %d", time.Since(start), ms[1].currentVoter().Term())
			}
		}
		t.Logf("a commit after %v, in term %d", time.Since(start), ms[1].currentVoter().Term())
	})
}

func TestSlowNodesJoinProposeAndTakeOver(t *testing.T) {
	tier.Slow(t)
	onSlowMachines(t, func(t *testing.T, net *testNetwork, slowDown func(), failover time.Duration) {
		slowDown()
		ms := []*testMember{net.start(1), net.start(2), net.start(3), net.start(4)}
		lead := awaitLeader(t, failover, ms[0])
		term := lead.State().Term
		for _, m := range ms {
			awaitState(t, m, failover, "watching", func(s *state.State) bool { return s.Term == term })
		}
		awaitState(t, lead, 3*failover, "with three voters", func(s *state.State) bool {
			_, err := lead.AddVoters(lead.ctx, []topology.NodeID{"n2", "n3"}, s.ConfigIndex)
			return err == nil
		})
		for _, m := range ms {
			mustPropose(t, m, state.Admit(m.node))
		}
		if got := lead.currentVoter().Term(); got != term {
			t.Fatalf("the term has risen from %d to %d under a healthy leader", term, got)
		}
		ctx, stopLoad := context.WithCancel(lead.ctx)
		defer stopLoad()
		net.handlers.Go(func() {
			for wait.Sleep(ctx, 200*time.Millisecond) == nil {
				_ = lead.Propose(ctx, state.Admit(lead.node)) // The proposal may time out during the transfer.
			}
		})
		if err := lead.TransferLeadership(lead.ctx, "n2"); err != nil {
			t.Fatal(err)
		}
		awaitState(t, lead, 3*failover, "led by n2", func(s *state.State) bool { return s.Leader == "n2" })
	})
}

func TestSlowNodesFormACluster(t *testing.T) {
	tier.Slow(t)
	onSlowMachines(t, func(t *testing.T, net *testNetwork, slowDown func(), failover time.Duration) {
		slowDown()
		const nodes = 5
		for i := range nodes {
			net.seeds = append(net.seeds, testNode(i+1).Addr)
		}
		var ms []*testMember
		for i := range nodes {
			m, others := net.start(i+1), slices.Delete(slices.Clone(net.seeds), i, i+1)
			ms = append(ms, m)
			net.handlers.Go(func() {
				for m.State().LogID == 0 && wait.Sleep(m.ctx, rand.N(time.Second/2)) == nil {
					m.Form(m.ctx, nodes, nodes, others)
				}
			})
		}
		start := time.Now()
		s := awaitState(t, ms[0], 8*failover, "led", func(s *state.State) bool { return s.Leader != "" && len(s.Voters) == nodes })
		t.Logf("a commit after %v, in term %d", time.Since(start), s.Term)
	})
}

// An idle leader sends no heartbeats, and cannot resume them while its own writes follow one another.
func TestIdleLeaderStaysWhenAllDisksTurnSlow(t *testing.T) {
	withTestNetwork(t, func(t *testing.T, net *testNetwork) {
		net.addStores(3)
		ms := net.startCluster(3, 3)
		lead, term := ms[0], ms[0].State().Term
		time.Sleep(3 * raftnode.IdleDelay) // virtual time
		var proposals sync.WaitGroup
		for _, m := range ms {
			net.slowNodes.Store(m.node.ID, slowness{sync: 500 * time.Millisecond})
			proposals.Go(func() {
				if err := m.Propose(m.ctx, state.Admit(m.node)); err != nil {
					t.Errorf("%s: %v", m.node.ID, err)
				}
			})
			time.Sleep(100 * time.Millisecond) // virtual time: the next command needs another write
		}
		proposals.Wait()
		if got := lead.currentVoter().Term(); got != term || !lead.IsLeader() {
			t.Errorf("the term is %d, and n1 leads: %t; want %d and true", got, lead.IsLeader(), term)
		}
	})
}

// The survivor with the slow disk lacks many entries, and must store them before anything can commit.
func TestSlowSurvivorCatchesUp(t *testing.T) {
	withTestNetwork(t, func(t *testing.T, net *testNetwork) {
		net.addStores(3)
		ms := net.startCluster(3, 3)
		net.slowNodes.Store(ms[2].node.ID, slowness{sync: 500 * time.Millisecond})
		for range 240 {
			mustPropose(t, ms[0], state.Admit(ms[0].node))
		}
		net.kill(ms[0])
		awaitLeader(t, 20*time.Second, ms[1])
	})
}
