package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"weir/consensus"
	"weir/gossip"
	"weir/internal/base/wait"
	"weir/internal/exitcode"
	"weir/stream/mux"
	"weir/topology"
)

// A node can outlive its cluster: the voters are set up again with empty disks and the same secret, and the node keeps the old log.
// No leader will ever contact it, so it must not pass for a healthy node that waits for an election.

const (
	// replacementCheckInterval is how often a node without a leader checks whether its cluster was replaced: several elections.
	replacementCheckInterval = 3 * time.Second
	// logQueryTimeout is how long a peer may take to tell which log it has: a handshake and one frame on a slow network.
	logQueryTimeout = 2 * time.Second
)

var errAllVotesLost = errors.New("all voters of its cluster have restarted without their data: run weir cluster recover, " +
	"or stop all nodes and start them with empty data directories")

// watchForReplacement keeps Node.replaced up to date until ctx is done. It ends an ephemeral node without a data directory whose cluster
// was replaced, since a restart makes that node join the new one.
func (n *Node) watchForReplacement(ctx context.Context) error {
	wasLeaderless := false
	for wait.Sleep(ctx, n.gossip.UntilTick(replacementCheckInterval)) == nil {
		s := n.consensus.State()
		leaderless := s.LogID != 0 && !n.consensus.Quorum()
		var reason error
		if leaderless && wasLeaderless {
			if addr := n.findOtherCluster(ctx, s); addr != "" && !n.consensus.Quorum() {
				reason = fmt.Errorf("its cluster has no leader, and %s belongs to a new cluster with the same secret: "+
					"to join that one, restart this node with --join and without its old data", addr)
				if n.cfg.Ephemeral && n.cfg.DataDir == "" {
					return exitcode.Errorf(exitcode.Busy, "node %s cannot continue: %v", n.self.ID, reason)
				}
			} else if allVotesLost(s, n.gossip.Members()) {
				reason = errAllVotesLost
			}
		}
		if reason != nil && n.clusterReplaced() == nil {
			n.log.Error("the cluster of this node was replaced", "why", reason)
		}
		n.replaced.Store(&reason)
		wasLeaderless = leaderless
	}
	return nil
}

// clusterReplaced returns the evidence that the node's cluster no longer exists, or nil.
func (n *Node) clusterReplaced() error {
	if reason := n.replaced.Load(); reason != nil && !n.consensus.Quorum() {
		return *reason
	}
	return nil
}

// findOtherCluster returns the address of a seed or a former voter that has another log than s. It returns "" if there is none, or if
// a majority of the voters still has this log and can elect a leader.
func (n *Node) findOtherCluster(ctx context.Context, s *consensus.State) string {
	addrs := resolveSeeds(ctx, n.cfg.Join)
	for _, id := range s.Voters {
		addrs = append(addrs, n.peerAddr(id))
	}
	slices.Sort(addrs)
	addrs = slices.DeleteFunc(slices.Compact(addrs), func(addr string) bool { return addr == "" || addr == n.self.Addr })
	ctx, cancel := context.WithTimeout(ctx, logQueryTimeout+n.slack.extraWait())
	defer cancel()
	var (
		queries      sync.WaitGroup
		mu           sync.Mutex
		foreign      string
		livingVoters = make(map[topology.NodeID]bool)
	)
	if s.Votes(n.self.ID) {
		livingVoters[n.self.ID] = true
	}
	for _, addr := range addrs {
		queries.Go(func() { // ended by logQueryTimeout
			peer, err := n.mux.Resolve(ctx, addr)
			var theirs *consensus.State
			if err == nil && peer.ID != n.self.ID { // The mux keeps a connection that was made before the peer had a log.
				theirs = fetchPeerState(ctx, n.mux, peer)
			}
			mu.Lock()
			defer mu.Unlock()
			if errors.Is(err, mux.ErrOtherLog) || theirs != nil && theirs.LogID != s.LogID {
				foreign = addr
			} else if theirs != nil && s.Votes(peer.ID) {
				livingVoters[peer.ID] = true
			}
		})
	}
	queries.Wait()
	if 2*len(livingVoters) > len(s.Voters) {
		return ""
	}
	return foreign
}

// allVotesLost reports whether every voter runs and has the log, but not its vote. Voters with empty disks end up so when they copy
// the log from a surviving node.
func allVotesLost(s *consensus.State, members []gossip.Member) bool {
	lost := 0
	for _, m := range members {
		if s.Votes(m.ID) && m.State == gossip.StateAlive && m.LogID == s.LogID && !m.Voter {
			lost++
		}
	}
	return lost > 0 && lost == len(s.Voters)
}

// ignoresLogOf reports whether this node must not copy its first log from a member. Nodes that are to form a cluster ignore ephemeral
// ones, which may be left over from a cluster whose voters are gone.
func (n *Node) ignoresLogOf(m gossip.Member) bool {
	return n.cfg.joinsBootstrap() && n.consensus.State().LogID == 0 && slices.Contains(m.Tags, topology.TagEphemeral)
}
