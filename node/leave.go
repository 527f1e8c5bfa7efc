package node

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"weir/consensus"
	"weir/gossip"
	"weir/internal/base/wait"
	"weir/node/orchestrator"
	"weir/topology"
)

const (
	// handOverMax is how long a leader that leaves tries to hand leadership over: to one voter that does not answer, and one
	// that does. When all nodes leave at once, none takes it.
	handOverMax = 500 * time.Millisecond
	// passVoteMax is how long a voter that leaves waits until the others have a majority without it: a second, and much longer on
	// a busy machine, since a vote that goes too early may cost the quorum. passVoteLook is how often it looks whether the others leave too.
	passVoteMax  = 10 * time.Second
	passVoteLook = 20 * time.Millisecond
	// othersDrainWait is how long a node waits for the whole cluster to drain before it leaves as one of many. Nodes with nothing in
	// flight take some milliseconds.
	othersDrainWait = 150 * time.Millisecond
)

// beginLeave makes Run leave, as the end of its context does. It returns at once.
func (n *Node) beginLeave() {
	if n.runner.StopReading() {
		close(n.leaving)
	}
}

// leave finishes what is in flight, for as long as records are being finished. The others send or read the rest again.
// Slow roles only finish their calls.
func (n *Node) leave(ctx context.Context, stopRoles func()) {
	signalled := n.runner.StopReading()
	halted := n.haltAll(ctx, signalled && n.cfg.Together > 0)
	err := n.runner.Drain(ctx)
	halted()
	if err != nil {
		n.log.Warn("leave with records in flight", "err", err)
	}
	if n.cfg.Drained == nil || !signalled { // Otherwise the whole cluster may be ending, and its data dirs stay together.
		n.letters.Leave(ctx)
	}
	if n.cfg.Drained != nil {
		n.leaveTogether(ctx, err == nil, stopRoles)
		return
	}
	if err == nil {
		n.passVote(ctx)
		n.runner.SaveCheckpoints(ctx)
	}
	n.handOver(ctx)
}

// leaveTogether is the rest of a leave where the whole cluster may be ending. From the moment at which all nodes have drained, nobody
// needs a vote or a leader, and nobody is left to take them.
func (n *Node) leaveTogether(ctx context.Context, drained bool, stopRoles func()) {
	if drained {
		n.runner.SaveCheckpoints(ctx)
	}
	stopRoles() // The nodes downstream have drained only when these links have ended.
	all := n.cfg.Drained()
	n.allDrained.Store(&all)
	ctx, cancel := context.WithCancel(ctx)
	var passing sync.WaitGroup
	passing.Go(func() { // ended by cancel
		defer cancel()
		if wait.Sleep(ctx, othersDrainWait) == nil && drained {
			n.passVote(ctx)
		}
		n.handOver(ctx)
	})
	select {
	case <-all:
		cancel()
	case <-ctx.Done():
	}
	passing.Wait()
}

// clusterEnds reports whether all nodes of the cluster have drained.
func (n *Node) clusterEnds() bool {
	all := n.allDrained.Load()
	return all != nil && wait.Poll(*all)
}

// passVote leaves the roster and waits until the others can decide without this node's vote: either a majority of the voters stays
// and answers, or the orchestrator has taken this node's vote. When voters leave at once, the log orders their leaves, and the
// later one waits. Only a State with this node's leave is sure to have all votes.
func (n *Node) passVote(ctx context.Context) {
	most := passVoteMax + n.slack.extra()
	ctx, cancel := context.WithTimeout(ctx, most)
	defer cancel()
	for left := false; !n.clusterEnds(); {
		changed := n.consensus.Changed()
		s := n.consensus.State()
		others := n.staying(s)
		if !n.consensus.HasVote() || len(others) == 0 || left && (!s.Votes(n.self.ID) || n.haveMajority(ctx, s, others)) {
			return
		}
		if !left {
			left = true
			err := n.runner.Withdraw(ctx)
			if err != nil && !n.clusterEnds() && n.consensus.State().Votes(n.self.ID) {
				n.log.Warn("leave as a voter", "err", err)
			}
			if err != nil {
				return
			}
			continue
		}
		select {
		case <-changed:
		case <-time.After(passVoteLook): // the others may leave too
		case <-ctx.Done():
			if !n.clusterEnds() {
				n.log.Warn("leave as a voter whom the others need: its vote was not taken in time", "waited", most)
			}
			return
		}
	}
}

// staying returns the other nodes of the roster that gossip calls alive.
func (n *Node) staying(s *consensus.State) (ids []topology.NodeID) {
	for _, m := range n.gossip.Members() {
		if _, in := s.Node(m.ID); in && m.ID != n.self.ID && m.State == gossip.StateAlive {
			ids = append(ids, m.ID)
		}
	}
	return ids
}

// haveMajority reports whether a majority of the voters is among these nodes and answers now. Gossip calls a dead node alive for seconds.
func (n *Node) haveMajority(ctx context.Context, s *consensus.State, nodes []topology.NodeID) bool {
	voters := slices.DeleteFunc(slices.Clone(nodes), func(id topology.NodeID) bool { return !s.Votes(id) })
	if 2*len(voters) <= len(s.Voters) {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, orchestrator.ProbeWait+n.slack.extra())
	defer cancel()
	var probes sync.WaitGroup
	var answers atomic.Int32
	for _, id := range voters {
		probes.Go(func() {
			if n.consensus.CanVote(ctx, id) {
				answers.Add(1)
			}
		})
	}
	probes.Wait()
	return 2*int(answers.Load()) > len(s.Voters)
}

// handOver makes another voter the leader if this node leads, so that its end is no election.
func (n *Node) handOver(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, handOverMax)
	defer cancel()
	s := n.consensus.State()
	for _, id := range s.Voters {
		if _, stays := s.Node(id); !stays || id == n.self.ID || ctx.Err() != nil || !n.consensus.IsLeader() {
			continue
		}
		if err := n.consensus.TransferLeadership(ctx, id); err != nil {
			n.log.Debug("leadership not handed over", "peer", id, "err", err)
		}
	}
}
