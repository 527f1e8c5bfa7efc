package orchestrator

import (
	"time"

	"weir/consensus"
	"weir/gossip"
	"weir/topology"
)

// This file decides what happens to the vote of a node that shuts down cleanly. Such a node is usually being restarted,
// so it stays a voter, like one that has crashed, until another node replaces it. Removing it would shrink three voters
// to one, because their number is kept odd. The failure of that voter would then leave two healthy nodes without a
// quorum.
//
// The number of voters shrinks only in these cases:
//
//  1. The stopped voter has no data directory, so it cannot return with its raft state.
//  2. A voter is shutting down, and the remaining nodes would not be a majority of the voters. The voter delays its exit
//     until enough voters have been removed to make them one. Had it crashed instead, the quorum would have been lost.
//  3. Two of five voters have been stopped for stoppedVoterGracePeriod. Without them, the other three can tolerate a
//     failure again.

const (
	// stoppedVoterGracePeriod is how long two of five voters may be stopped before they count as permanently removed.
	// It is longer than a restart takes.
	stoppedVoterGracePeriod = time.Minute
	// minFaultTolerantVoters is the smallest number of voters that tolerates the failure of one.
	minFaultTolerantVoters = 3
)

// votersToRemove returns the voters that are to be removed even if no node replaces them (cases 1 and 3 above). It
// picks them from stopped, the set of nodes that have shut down cleanly or are doing so.
func votersToRemove(s *consensus.State, members map[topology.NodeID]memberInfo, stopped map[topology.NodeID]bool,
	now time.Time) map[topology.NodeID]bool {
	toRemove := make(map[topology.NodeID]bool)
	var expired []topology.NodeID
	for _, id := range s.Voters {
		switch m := members[id]; {
		case !stopped[id]:
		case !m.node.Disk || m.node.Ephemeral():
			toRemove[id] = true
		case m.state != gossip.StateAlive && now.Sub(m.since) >= stoppedVoterGracePeriod:
			expired = append(expired, id)
		}
	}
	if len(expired) >= 2 && len(s.Voters)-len(expired) >= minFaultTolerantVoters {
		for _, id := range expired {
			toRemove[id] = true
		}
	}
	return toRemove
}

// targetVoterCount returns how many voters the cluster should have, which is normally the configured number. While a
// voter is leaving, it is capped at the largest number of which the remaining live nodes are a majority (case 2 above).
func targetVoterCount(s *consensus.State, members map[topology.NodeID]memberInfo, alive, stopped map[topology.NodeID]bool, configured int) int {
	live, voterIsLeaving := 0, false
	for id, isAlive := range alive {
		if node, admitted := s.Node(id); isAlive && !stopped[id] && !node.Ephemeral() && (admitted || s.Votes(id)) {
			live++
		}
	}
	for _, id := range s.Voters {
		// The voter has announced its departure, but is still running.
		voterIsLeaving = voterIsLeaving || stopped[id] && members[id].state == gossip.StateAlive
	}
	if !voterIsLeaving {
		return configured
	}
	return min(configured, max(2*live-1, 0))
}
