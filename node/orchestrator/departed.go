package orchestrator

import (
	"time"

	"weir/consensus"
	"weir/gossip"
	"weir/topology"
)

// A voter that stops cleanly is usually being restarted. It therefore keeps its vote like one that has crashed, until another node
// replaces it. Removing the vote would shrink three voters to one, whose death would then leave two healthy nodes without a quorum.
//
// The number of voters shrinks only in these cases:
//
//  1. The voter has no data directory, so its vote cannot return.
//  2. A voter is leaving, and the remaining nodes are no majority. It waits until they are, where a crash would have cost the quorum.
//  3. Two of five voters have been gone for departedVoterGrace. The other three can then survive a death again.

const (
	// departedVoterGrace is how long two of five voters may be stopped before they count as gone for good: longer than a restart takes.
	departedVoterGrace = time.Minute
	// minFaultTolerantVoters is the smallest number of voters that survives a death.
	minFaultTolerantVoters = 3
)

// releasedVotes returns those of the nodes that have left whose votes are removed without a replacement.
func releasedVotes(s *consensus.State, members map[topology.NodeID]memberInfo, left map[topology.NodeID]bool, now time.Time) map[topology.NodeID]bool {
	released := make(map[topology.NodeID]bool)
	var expired []topology.NodeID
	for _, id := range s.Voters {
		switch m := members[id]; {
		case !left[id]:
		case !m.node.Disk || m.node.Ephemeral():
			released[id] = true
		case m.state != gossip.StateAlive && now.Sub(m.since) >= departedVoterGrace:
			expired = append(expired, id)
		}
	}
	if len(expired) >= 2 && len(s.Voters)-len(expired) >= minFaultTolerantVoters {
		for _, id := range expired {
			released[id] = true
		}
	}
	return released
}

// voterTarget returns how many voters there should be. While a voter is leaving, that is at most the largest number of which the living
// nodes are a majority.
func voterTarget(s *consensus.State, members map[topology.NodeID]memberInfo, alive, left map[topology.NodeID]bool, configured int) int {
	living, voterIsLeaving := 0, false
	for id, isAlive := range alive {
		if node, admitted := s.Node(id); isAlive && !left[id] && !node.Ephemeral() && (admitted || s.Votes(id)) {
			living++
		}
	}
	for _, id := range s.Voters {
		voterIsLeaving = voterIsLeaving || left[id] && members[id].state == gossip.StateAlive
	}
	if !voterIsLeaving {
		return configured
	}
	return min(configured, max(2*living-1, 0))
}
