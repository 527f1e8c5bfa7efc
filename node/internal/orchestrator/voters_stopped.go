package orchestrator

import (
	"time"

	"weir/consensus/state"
	"weir/gossip"
	"weir/topology"
)

// This file decides what happens to the vote of a node that shuts down cleanly. Such a node is usually being restarted,
// so it stays a voter, like one that has crashed, until another node replaces it. Removing it would shrink three voters
// to one, because their number is kept odd. If that last voter then failed, the other two nodes would have no quorum,
// even though both were running again.
//
// The number of voters shrinks only in these cases:
//
//  1. The stopped voter has no data directory, or is ephemeral, so it cannot return with its raft state. If two voters
//     remain, voters_replacement.go delays the removal of the second.
//  2. A voter is shutting down, and the nodes that keep running would not be a majority of the voters. The voter delays
//     its exit until so many voters have been removed that these nodes are a majority. Had it crashed instead, the
//     quorum would have been lost.
//  3. Two of five voters have been stopped for stoppedVoterGracePeriod. The other three are a bare majority of five, but
//     can tolerate a failure again once the two are removed.

const (
	// stoppedVoterGracePeriod is how long two of five voters may be stopped before they count as permanently removed.
	// It is longer than a restart takes.
	stoppedVoterGracePeriod = time.Minute
	// minFaultTolerantVoters is the smallest number of voters that tolerates the failure of one.
	minFaultTolerantVoters = 3
)

// votersToRemove returns the voters that are to be removed even if no node replaces them (cases 1 and 3 above). It
// picks them from stopped, the set of nodes that have shut down cleanly or are doing so.
func votersToRemove(s *state.State, members map[topology.NodeID]memberInfo, stopped map[topology.NodeID]bool,
	now time.Time) map[topology.NodeID]bool {
	toRemove := make(map[topology.NodeID]bool)
	var longStopped []topology.NodeID
	for _, id := range s.Voters {
		switch m := members[id]; {
		case !stopped[id]:
		case !m.node.Disk || m.node.Ephemeral(): // case 1; Disk means that the node has a data directory
			toRemove[id] = true
		case m.state != gossip.StateAlive && now.Sub(m.since) >= stoppedVoterGracePeriod: // since is when gossip saw the node enter this state
			longStopped = append(longStopped, id)
		}
	}
	if len(longStopped) >= 2 && len(s.Voters)-len(longStopped) >= minFaultTolerantVoters {
		for _, id := range longStopped {
			toRemove[id] = true
		}
	}
	return toRemove
}

// targetVoterCount returns how many voters the cluster should have, which is normally the configured number. While a
// voter is shutting down, it is capped at the largest number of which the remaining nodes are a majority (case 2 above).
// Those are the nodes that are alive, not shutting down, and not ephemeral.
func targetVoterCount(s *state.State, members map[topology.NodeID]memberInfo, alive, stopped map[topology.NodeID]bool, configured int) int {
	remaining, voterIsLeaving := 0, false
	for id, isAlive := range alive {
		if node, inRoster := s.Node(id); isAlive && !stopped[id] && !node.Ephemeral() && (inRoster || s.IsVoter(id)) {
			remaining++
		}
	}
	for _, id := range s.Voters {
		// The voter has announced its departure, but is still running.
		voterIsLeaving = voterIsLeaving || stopped[id] && members[id].state == gossip.StateAlive
	}
	if !voterIsLeaving {
		return configured
	}
	return min(configured, max(2*remaining-1, 0))
}
