package consensus

import (
	"errors"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"weir/consensus/state"
)

// Three nodes propose concurrently, and any message may be lost or delayed. Every set of voters that two of them accept
// in one ballot must be the same.
func TestPaxosChoosesOneVoterSet(t *testing.T) {
	type proposer struct {
		ballot  paxosBallot
		asked   []int
		granted []paxosPromise
	}
	for seed := range uint64(2000) {
		dice := rand.New(rand.NewPCG(seed, 0))
		nodes := []paxosPromise{{Server: "a/1"}, {Server: "b/1"}, {Server: "c/1"}}
		proposers := make([]proposer, len(nodes))
		var chosen []state.Server
		for range 100 {
			p := &proposers[dice.IntN(len(proposers))]
			to := dice.IntN(len(nodes))
			if p.ballot.Number == 0 || slices.Contains(p.asked, to) {
				*p = proposer{ballot: paxosBallot{Number: nextBallotNumber(nodes[to : to+1])}}
				continue
			}
			next, granted := nodes[to].applyBallot(p.ballot)
			nodes[to] = next
			p.asked = append(p.asked, to)
			if granted {
				p.granted = append(p.granted, next)
			}
			switch {
			case len(p.granted) < 2:
			case p.ballot.Voters == nil:
				*p = proposer{ballot: paxosBallot{Number: p.ballot.Number, Voters: votersToPropose(p.granted, 3)}}
			case chosen != nil && !slices.Equal(chosen, p.ballot.Voters):
				t.Fatalf("seed %d: %v are chosen after %v", seed, p.ballot.Voters, chosen)
			default:
				chosen = p.ballot.Voters
			}
		}
	}
}

func TestVotersToPropose(t *testing.T) {
	all := []paxosPromise{{Server: "d/1", Disk: true}, {Server: "c/1"}, {Server: "b/1", Disk: true}, {Server: "a/1"}}
	for voters, want := range map[int][]state.Server{1: {"b/1"}, 2: {"b/1"}, 3: {"b/1", "d/1", "a/1"}, 5: {"b/1", "d/1", "a/1"}} {
		if got := votersToPropose(all, voters); !slices.Equal(got, want) {
			t.Errorf("%d voters: got %v, want %v", voters, got, want)
		}
	}
}

// A node whose own address is in --join receives each ballot twice, and grants only the copy that arrives first.
func TestDuplicateBallotCountsOnce(t *testing.T) {
	for _, grants := range [][]bool{{true, false}, {false, true}, {true, true}, {false, false}} {
		var tally ballotTally
		for _, granted := range grants {
			tally.add(watchFrame{Expect: 1, Pledge: &paxosPromise{Server: "a/1"}, Granted: granted}, 1)
		}
		if got, want := tally.succeeded(1), slices.Contains(grants, true); got != want || len(tally.promises) != 1 {
			t.Errorf("grants %v: got success %t with %d promises, want %t with 1", grants, got, len(tally.promises), want)
		}
	}
}

// Node 2 accepts a set of initial voters, which may have been chosen, and restarts. Neither Init nor a ballot with node
// 3 may then create another cluster.
func TestPromiseSurvivesRestart(t *testing.T) {
	withTestNetwork(t, func(t *testing.T, net *testNetwork) {
		net.seeds = []string{testNode(2).Addr, testNode(3).Addr}
		net.stores["n2"] = filepath.Join(t.TempDir(), "log")
		second := net.start(2)
		if got, want := second.Form(second.ctx, 2, 3, nil), "it sees 1 of 2 nodes with --expect: n2"; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
		first := []state.Server{"n1/away"}
		second.handleBallot(paxosBallot{Number: 1, Voters: first})
		if err := second.stop(); err != nil {
			t.Fatal(err)
		}
		second = net.start(2)
		third := net.start(3)
		if _, err := second.Init(second.ctx); !errors.Is(err, ErrInitialised) {
			t.Errorf("Init returns %v", err)
		}
		second.Form(second.ctx, 2, 3, nil)
		third.Form(third.ctx, 2, 3, net.seeds)
		if got := third.formation.promise.Load().Accepted; !got.Chosen || !slices.Equal(got.Voters, first) {
			t.Errorf("the third node has accepted %+v, want %v", got, first)
		}
		third.Form(third.ctx, 2, 3, net.seeds)
		time.Sleep(firstElectionGrace)
		if got := third.Form(third.ctx, 2, 3, net.seeds); got == "" {
			t.Error("it does not say for whom it waits")
		}
	})
}

// The initial voters receive the State of an earlier cluster before their first election. If they went on to elect a
// leader, they would report a quorum for a State that can never change.
func TestInitialVotersYieldToExistingLog(t *testing.T) {
	withTestNetwork(t, func(t *testing.T, net *testNetwork) {
		earlier := net.startCluster(1, 1)[0]
		s := earlier.State()
		if err := earlier.stop(); err != nil {
			t.Fatal(err)
		}
		net.seeds = []string{testNode(2).Addr, testNode(3).Addr, testNode(4).Addr}
		members := []*testMember{net.start(2), net.start(3), net.start(4)}
		for _, m := range members {
			m.Form(m.ctx, 3, 3, net.seeds)
		}
		// All must run raft first. The members watch each other, and one that has received the State no longer starts raft.
		for _, m := range members {
			awaitState(t, m, time.Second, "running raft", func(*state.State) bool { return m.HasVote() })
		}
		for _, m := range members {
			if err := m.applyFrame(&watchFrame{LogID: s.LogID, Index: s.Index, State: s}, time.Now()); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(time.Minute) // virtual time
		for _, m := range members {
			if m.HasVote() || m.Quorum() {
				t.Errorf("%s has a vote: %v, and a quorum: %v, want neither", m.node.ID, m.HasVote(), m.Quorum())
			}
		}
	})
}
