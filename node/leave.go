package node

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"weir/consensus/state"
	"weir/gossip"
	"weir/internal/base/wait"
	"weir/node/internal/orchestrator"
	"weir/topology"
)

const (
	// leadershipTransferTimeout is how long a leaving leader tries to transfer leadership. That is long enough to try a
	// second voter if the first does not respond. The limit is needed because no voter takes over when all nodes leave
	// simultaneously.
	leadershipTransferTimeout = 500 * time.Millisecond
	// voteHandoffTimeout is how long a leaving voter waits for the others to have a majority without it. That normally
	// takes a second, but much longer on a busy machine, and leaving too early may cost the cluster its quorum.
	voteHandoffTimeout = 10 * time.Second
	// voteHandoffPollInterval is how often that voter checks whether the other nodes are leaving too.
	voteHandoffPollInterval = 20 * time.Millisecond
	// clusterDrainGracePeriod is how long a node waits for the entire cluster to drain before it assumes that the others
	// keep running. Nodes with nothing in flight drain within milliseconds.
	clusterDrainGracePeriod = 150 * time.Millisecond
)

// requestLeave makes Run leave the cluster, just as canceling its context does. It returns immediately.
func (n *Node) requestLeave() {
	if n.runner.StopReading() { // stops the taps; true only for the first call
		close(n.leaveRequested)
	}
}

// drainAndLeave performs the graceful shutdown of a node:
//
//  1. Stop the taps, and halt slow roles so that they only finish the calls that they have started.
//  2. Drain the records in flight, for as long as that makes progress. Other nodes resend or reread whatever is left.
//  3. Hand the dead letters over to another node.
//  4. Stop being a Raft voter without costing the cluster its quorum (the vote handoff), and save the checkpoints.
//  5. Transfer leadership, if this node is the leader.
func (n *Node) drainAndLeave(ctx context.Context, stopRoles func()) {
	// StopReading stops the taps, and returns true only for its first call. If requestLeave came first, as after
	// weir drain, this node leaves alone. Otherwise Run's context was canceled, usually by a signal.
	stoppedBySignal := n.runner.StopReading()
	// Halt the slow roles while this node drains. Config.Together is the size of the group of nodes that were started with
	// this one, as by "weir up", or 0. A signal to such a group ends the whole run. In that case stopHalting first waits
	// for the calls in flight on other nodes, because this node may store the output journal that their results go to.
	stopHalting := n.haltAllPipelines(ctx, stoppedBySignal && n.cfg.Together > 0)
	err := n.runner.Drain(ctx)
	stopHalting()
	if err != nil {
		n.log.Warn("leaving with records in flight", "err", err)
	}
	// The callback Config.Drained is set only if all nodes of the cluster can be stopped together. A signal may then mean
	// that the entire cluster is stopping, and all its data directories remain available to the next start. In any other
	// case, hand the dead letters over to another node.
	if n.cfg.Drained == nil || !stoppedBySignal {
		n.deadLetters.Leave(ctx)
	}
	if n.cfg.Drained != nil {
		n.leaveTogether(ctx, err == nil, stopRoles)
		return
	}
	if err == nil {
		n.handOffVote(ctx)
		n.runner.SaveCheckpoints(ctx)
	}
	n.transferLeadership(ctx)
}

// leaveTogether finishes drainAndLeave when the entire cluster may be stopping. After a grace period it starts to hand
// off this node's vote and leadership, but abandons that as soon as all nodes have drained. From then on no node needs
// a vote or a leader, and none is left to take them over.
func (n *Node) leaveTogether(ctx context.Context, drained bool, stopRoles func()) {
	if drained {
		n.runner.SaveCheckpoints(ctx)
	}
	stopRoles() // Downstream nodes finish draining only once these roles' links have closed.
	// Report that this node has drained. The returned channel is closed once every node of the cluster has done so.
	allDrained := n.cfg.Drained()
	n.allDrained.Store(&allDrained)
	ctx, cancel := context.WithCancel(ctx)
	var handoff sync.WaitGroup
	handoff.Go(func() { // stopped by cancel
		defer cancel()
		if wait.Sleep(ctx, clusterDrainGracePeriod) == nil && drained {
			n.handOffVote(ctx)
		}
		n.transferLeadership(ctx)
	})
	_ = wait.For(ctx, allDrained)
	cancel()
	handoff.Wait()
}

// isClusterStopping reports whether all nodes of the cluster have drained.
func (n *Node) isClusterStopping() bool {
	all := n.allDrained.Load()
	return all != nil && wait.Poll(*all)
}

// handOffVote removes this node from the roster, and waits until the others can commit entries without its vote:
// either a majority of the voters remains and responds, or the orchestrator has removed this node from the voters.
//
// When several voters leave concurrently, the Raft log orders their removals from the roster, and the later one waits.
// The remaining voters are therefore counted only after this node's removal has committed. An earlier state might
// still list another voter that is leaving.
func (n *Node) handOffVote(ctx context.Context) {
	// No handoff is needed if no Raft server runs on this node (HasVote is false), or if the node is alone.
	isNeeded := func() bool {
		return !n.isClusterStopping() && n.consensus.HasVote() && len(n.liveRosterPeers(n.consensus.State())) > 0
	}
	if !isNeeded() {
		return
	}
	if err := n.runner.Withdraw(ctx); err != nil {
		if !n.isClusterStopping() && n.consensus.State().IsVoter(n.self.ID) {
			n.log.Warn("leaving as a voter", "err", err)
		}
		return
	}
	timeout := voteHandoffTimeout + n.slack.extraWait() + n.consensus.CommitSlack()
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for isNeeded() {
		changed := n.consensus.Changed()
		if s := n.consensus.State(); !s.IsVoter(n.self.ID) || n.hasLiveMajority(ctx, s, n.liveRosterPeers(s)) {
			return
		}
		select {
		case <-changed:
		case <-time.After(voteHandoffPollInterval): // the others may be leaving too
		case <-ctx.Done():
			if !n.isClusterStopping() {
				n.log.Warn("leaving while still needed for the quorum: this voter was not replaced in time", "waited", timeout)
			}
			return
		}
	}
}

// liveRosterPeers returns the other nodes of the roster that gossip reports as alive.
func (n *Node) liveRosterPeers(s *state.State) (ids []topology.NodeID) {
	for _, m := range n.gossip.Members() {
		if _, inRoster := s.Node(m.ID); inRoster && m.ID != n.self.ID && m.State == gossip.StateAlive {
			ids = append(ids, m.ID)
		}
	}
	return ids
}

// hasLiveMajority reports whether nodes includes a majority of the voters, counting only those that respond to a ping
// now. Gossip alone is not enough, because it reports a dead node as alive for several seconds.
func (n *Node) hasLiveMajority(ctx context.Context, s *state.State, nodes []topology.NodeID) bool {
	voters := slices.DeleteFunc(slices.Clone(nodes), func(id topology.NodeID) bool { return !s.IsVoter(id) })
	if 2*len(voters) <= len(s.Voters) {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, orchestrator.ProbeWait+n.slack.extraWait()+n.mux.PathSlack(""))
	defer cancel()
	var pings sync.WaitGroup
	var responses atomic.Int32
	for _, id := range voters {
		pings.Go(func() {
			if n.consensus.CanVote(ctx, id) {
				responses.Add(1)
			}
		})
	}
	pings.Wait()
	return 2*int(responses.Load()) > len(s.Voters)
}

// transferLeadership makes another voter the leader if this node leads, so that the cluster does not have to wait for
// an election timeout when this node stops.
func (n *Node) transferLeadership(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, leadershipTransferTimeout+n.consensus.CommitSlack())
	defer cancel()
	s := n.consensus.State()
	for _, id := range s.Voters {
		if _, inRoster := s.Node(id); !inRoster || id == n.self.ID || ctx.Err() != nil || !n.consensus.IsLeader() {
			continue
		}
		if err := n.consensus.TransferLeadership(ctx, id); err != nil {
			n.log.Debug("leadership not handed over", "peer", id, "err", err)
		}
	}
}
