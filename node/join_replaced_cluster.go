package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"weir/consensus/state"
	"weir/gossip"
	"weir/internal/base/wait"
	"weir/internal/failure/exitcode"
	"weir/stream/mux"
	"weir/topology"
)

// This file detects that a node has outlived its cluster. That happens when the voters are set up again with empty
// disks and the same secret, while this node keeps running with the old Raft log. No leader will ever contact the node,
// so it must not look like a healthy node that is waiting for an election: it logs an error and fails its readiness
// probe.

const (
	// replacementCheckInterval is how often a node without a leader checks whether its cluster was replaced. It is long
	// enough for several elections.
	replacementCheckInterval = 3 * time.Second
	// logQueryTimeout is how long a peer may take to report which Raft log it has. It allows for a handshake and one
	// message on a slow network.
	logQueryTimeout = 2 * time.Second
)

var errAllVotersWiped = errors.New("all voters of its cluster have restarted without their data: run weir cluster recover, " +
	"or stop all nodes and start them with empty data directories")

// watchForReplacement keeps Node.replacedErr up to date until ctx is done. It queries peers only if two consecutive
// checks have found no leader.
//
// An ephemeral node without a data directory has the old log only in memory, so a restart is enough to make it join a new
// cluster. If such a node finds one, watchForReplacement returns an error that stops the node.
func (n *Node) watchForReplacement(ctx context.Context) error {
	wasLeaderless := false
	// Align the checks with gossip's timers, so that an idle process does not have to wake up more often.
	for wait.Sleep(ctx, n.gossip.UntilTick(replacementCheckInterval)) == nil {
		s := n.consensus.State()
		leaderless := s.LogID != 0 && !n.consensus.Quorum() // LogID is 0 without a Raft log. Quorum reports recent contact with a leader.
		var reason error
		if leaderless && wasLeaderless {
			if addr := n.findOtherCluster(ctx, s); addr != "" && !n.consensus.Quorum() {
				reason = fmt.Errorf("its cluster has no leader, and %s belongs to a new cluster with the same secret: "+
					"to join that one, restart this node with --join and without its old data", addr)
				if n.cfg.Ephemeral && n.cfg.DataDir == "" {
					return exitcode.Errorf(exitcode.Busy, "node %s cannot continue: %v", n.self.ID, reason)
				}
			} else if wiped := wipedVoters(s, n.gossip.Members()); len(wiped) > 0 && len(wiped) == len(s.Voters) {
				reason = errAllVotersWiped
			}
		}
		if reason != nil && n.clusterReplacedError() == nil {
			n.log.Error("the cluster of this node was replaced", "why", reason)
		}
		n.replacedErr.Store(&reason)
		wasLeaderless = leaderless
	}
	return nil
}

// clusterReplacedError returns an error that explains why the node's cluster no longer exists, or nil if there is no sign of
// that.
func (n *Node) clusterReplacedError() error {
	if reason := n.replacedErr.Load(); reason != nil && !n.consensus.Quorum() {
		return *reason
	}
	return nil
}

// findOtherCluster returns the address of a node whose Raft log has a different ID than s. It tries the seeds, which are
// the addresses from --join, and the voters in s. It returns "" if there is no such node, or if a majority of the voters
// still has this node's log and can elect a leader.
func (n *Node) findOtherCluster(ctx context.Context, s *state.State) string {
	addrs := resolveSeeds(ctx, n.cfg.Join)
	for _, id := range s.Voters {
		addrs = append(addrs, n.peerAddr(id))
	}
	slices.Sort(addrs)
	addrs = slices.DeleteFunc(slices.Compact(addrs), func(addr string) bool { return addr == "" || addr == n.self.Addr })
	// n.slack tracks how overloaded this machine is, and extraWait is the time to add to timeouts for that.
	ctx, cancel := context.WithTimeout(ctx, logQueryTimeout+n.slack.extraWait())
	defer cancel()
	var (
		queries    sync.WaitGroup
		mu         sync.Mutex
		otherAddr  string
		liveVoters = make(map[topology.NodeID]bool)
	)
	if s.IsVoter(n.self.ID) { // this node is a voter
		liveVoters[n.self.ID] = true
	}
	for _, addr := range addrs {
		queries.Go(func() { // bounded by logQueryTimeout
			peer, err := n.mux.Resolve(ctx, addr)
			var peerState *state.State
			// Resolve dials addr and identifies the peer. It usually rejects a peer with a different log, but can succeed over a
			// connection that was opened before the peer had any log. So fetch the peer's state too.
			if err == nil && peer.ID != n.self.ID {
				peerState = fetchPeerState(ctx, n.mux, peer)
			}
			mu.Lock()
			defer mu.Unlock()
			if errors.Is(err, mux.ErrOtherLog) || peerState != nil && peerState.LogID != s.LogID {
				otherAddr = addr
			} else if peerState != nil && s.IsVoter(peer.ID) {
				liveVoters[peer.ID] = true
			}
		})
	}
	queries.Wait()
	for _, id := range wipedVoters(s, n.gossip.Members()) {
		delete(liveVoters, id)
	}
	if 2*len(liveVoters) > len(s.Voters) {
		return ""
	}
	return otherAddr
}

// wipedVoters returns the live voters that have lost their Raft data. A node that restarts with an empty disk can copy
// the replicated state from a surviving node, but does not take part in Raft. The state then still lists it as a voter,
// while its gossip (m.Voter) says that it is none.
func wipedVoters(s *state.State, members []gossip.Member) (wiped []topology.NodeID) {
	for _, m := range members {
		if s.IsVoter(m.ID) && m.State == gossip.StateAlive && m.LogID == s.LogID && !m.Voter {
			wiped = append(wiped, m.ID)
		}
	}
	return wiped
}

// shouldIgnoreLogOf reports whether this node, while it belongs to no cluster, must not join the one that m belongs to.
// A node that was started with --expect is about to create a new cluster with its peers. It ignores ephemeral nodes,
// which may be left over from a cluster whose voters no longer exist.
func (n *Node) shouldIgnoreLogOf(m gossip.Member) bool {
	return n.cfg.takesPartInBootstrap() && n.consensus.State().LogID == 0 && slices.Contains(m.Tags, topology.TagEphemeral)
}
