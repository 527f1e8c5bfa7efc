package consensus

import (
	"cmp"
	"maps"
	"slices"

	"weir/consensus/state"
	"weir/topology"
)

// This file decides which nodes should be raft voters. Its functions are pure: the leader's orchestrator calls them
// repeatedly, and carries out one membership change at a time until no change is left.

// VotersMax is the maximum number of voters.
const VotersMax = 5

// Change is the next change to the set of voters. At most one field is set.
type Change struct {
	Add    []topology.NodeID // nodes to promote, best first
	Remove topology.NodeID
	// Transfer lists the voters that leadership should be transferred to, best first. It is set when the leader itself
	// is the next voter to remove.
	Transfer []topology.NodeID
}

// ChooseVoters returns the next membership change that the leader, self, should make. It suits clusters whose nodes
// are started for a single run. It moves votes to nodes that run neither a tap nor a sink, and whose death would not
// leave any role without a node.
//
// The desired number of voters is target, or in a smaller cluster the largest possible odd number. The rules are:
//
//   - A new voter is added before an old one is removed, so there is at most one voter too many.
//   - A dead voter stays until another node has replaced it, because fewer voters tolerate fewer failures.
//   - No voter is removed unless a majority of the remaining voters is responsive.
//   - An ephemeral node, such as a spot instance, is treated like a node that has left.
//
// The four sets are the leader's view of the nodes:
//
//   - alive: nodes that are alive.
//   - left: nodes that shut down gracefully. Their votes are removed immediately.
//   - storeLost: voters that restarted without their stored Raft log, and so can never vote again. These are removed first.
//   - unresponsive: voters that are not responding at the moment.
func ChooseVoters(s *state.State, self topology.NodeID, alive, left, storeLost, unresponsive map[topology.NodeID]bool, target int) Change {
	return nextVoterChange(s, self, nodeLiveness{alive, left, storeLost, unresponsive}, target, func(int) []topology.NodeID {
		// A vote moves to a better suited node only once the cluster has at least target nodes that may vote. Until then, the
		// current voters rank first.
		if ranked := rankCandidates(s, alive, false); len(ranked) >= target {
			return ranked
		}
		return rankCandidates(s, alive, true)
	})
}

// SpreadVoters is like ChooseVoters, but for a long-running cluster. A new voter is preferably a node with a data
// directory, in the zone and on the machine with the fewest voters. A live voter is replaced only if that improves
// resilienceScore: more voters then have a disk, or the quorum survives the loss of more zones or machines.
func SpreadVoters(
	s *state.State, self topology.NodeID, locations map[topology.NodeID]topology.Place, alive, left, storeLost, unresponsive map[topology.NodeID]bool, target int,
) Change {
	return nextVoterChange(s, self, nodeLiveness{alive, left, storeLost, unresponsive}, target, func(size int) []topology.NodeID {
		ranked := rankCandidates(s, alive, true)
		// Compare two selections: one that retains the current voters, and one that is free to replace them.
		keepingVoters := spreadOverLocations(s, ranked, locations, size, s.IsVoter)
		fromScratch := spreadOverLocations(s, ranked, locations, size, func(topology.NodeID) bool { return false })
		size = min(size, len(ranked))
		if slices.Compare(resilienceScore(s, fromScratch[:size], locations), resilienceScore(s, keepingVoters[:size], locations)) > 0 {
			return fromScratch
		}
		return keepingVoters
	})
}

// nodeLiveness is the leader's view of the nodes. ChooseVoters describes the four sets.
type nodeLiveness struct{ alive, left, storeLost, unresponsive map[topology.NodeID]bool }

// nextVoterChange returns one step towards the desired set of voters. Given the desired number of voters, rankNodes
// returns the candidates, best first.
func nextVoterChange(s *state.State, self topology.NodeID, liveness nodeLiveness, target int, rankNodes func(size int) []topology.NodeID) Change {
	// The leader never removes itself. If it was declared lost, it is not in the roster, and is replaced below.
	if i := slices.IndexFunc(s.Voters, func(id topology.NodeID) bool { return id != self && liveness.storeLost[id] }); i >= 0 {
		return Change{Remove: s.Voters[i]}
	}
	stayingVoters := 0
	for _, id := range s.Voters {
		node, _ := s.Node(id)
		stayingVoters += boolToInt(!liveness.left[id] && !node.Ephemeral())
	}
	liveNodes := 0
	for _, n := range s.Roster {
		liveNodes += boolToInt(liveness.alive[n.ID] && !n.Ephemeral())
	}
	size := min(target, VotersMax, max(liveNodes, stayingVoters))
	if size == 0 {
		return Change{} // All nodes are leaving, including this one, which leads until it has left.
	}
	size -= 1 - size%2 // round down to an odd number
	ranked := rankNodes(size)
	wanted := ranked[:min(size, len(ranked))]

	if len(s.Voters) > size {
		return chooseRemoval(s, self, liveness.unresponsive, ranked, wanted)
	}
	missing := slices.DeleteFunc(slices.Clone(wanted), s.IsVoter)
	return Change{Add: missing[:min(len(missing), size+1-len(s.Voters))]}
}

// chooseRemoval picks a voter that is not in wanted: a dead one first, then the one with the lowest rank, and the
// leader last. Among voters that have left the roster it picks the one that left first. The last one to leave may still
// be able to vote, because it delays its exit until the others have a majority without it.
func chooseRemoval(s *state.State, self topology.NodeID, unresponsive map[topology.NodeID]bool, ranked, wanted []topology.NodeID) Change {
	surplus := slices.DeleteFunc(slices.Clone(s.Voters), func(id topology.NodeID) bool {
		return slices.Contains(wanted, id) || !hasQuorumWithout(s, id, unresponsive)
	})
	rankOf := func(id topology.NodeID) int {
		if i := slices.Index(ranked, id); i >= 0 {
			return i
		}
		return len(ranked)
	}
	departureOrder := func(id topology.NodeID) int { // -1 if the node has not left
		return slices.IndexFunc(s.Departed, func(d state.Departure) bool { return d.ID == id })
	}
	slices.SortStableFunc(surplus, func(a, b topology.NodeID) int {
		return cmp.Or(boolToInt(a == self)-boolToInt(b == self), rankOf(b)-rankOf(a), departureOrder(a)-departureOrder(b))
	})
	if len(surplus) == 0 {
		return Change{}
	}
	if surplus[0] != self {
		return Change{Remove: surplus[0]}
	}
	return Change{Transfer: slices.DeleteFunc(slices.Clone(wanted), func(id topology.NodeID) bool { return id == self || !s.IsVoter(id) })}
}

// hasQuorumWithout reports whether a majority of the voters other than id is responsive.
func hasQuorumWithout(s *state.State, id topology.NodeID, unresponsive map[topology.NodeID]bool) bool {
	responsive, total := 0, 0
	for _, v := range s.Voters {
		if v != id {
			total++
			responsive += boolToInt(!unresponsive[v])
		}
	}
	return 2*responsive > total
}

// rankCandidates returns the live nodes that may vote, best first. Nodes with a data directory come first, because they
// keep their raft state across a restart. Ties are broken by the lower voterCost, and then in favor of current voters.
//
// With preferVoters, being a voter counts before the cost. Among the voters, one that is the only node of some role then
// gets a higher cost, so that it is the first to lose its vote. The reason is that the orchestrator moves the leadership
// off such a node by adding another voter. That makes one voter too many, and the ranking must not remove the new one.
func rankCandidates(s *state.State, alive map[topology.NodeID]bool, preferVoters bool) []topology.NodeID {
	var list []topology.NodeID
	cost, hasDisk := make(map[topology.NodeID]int), make(map[topology.NodeID]bool)
	for _, n := range s.Roster {
		if alive[n.ID] && !n.Ephemeral() {
			list = append(list, n.ID)
			cost[n.ID], hasDisk[n.ID] = voterCost(n, s, alive), n.Disk
			if preferVoters && s.IsVoter(n.ID) && isOnlyNodeOfRole(n, s, alive) {
				cost[n.ID] += 2
			}
		}
	}
	slices.SortFunc(list, func(a, b topology.NodeID) int {
		byDisk, byVote, byCost := boolToInt(hasDisk[b])-boolToInt(hasDisk[a]), boolToInt(s.IsVoter(b))-boolToInt(s.IsVoter(a)), cost[a]-cost[b]
		if preferVoters {
			return cmp.Or(byDisk, byVote, byCost, cmp.Compare(a, b))
		}
		return cmp.Or(byDisk, byCost, byVote, cmp.Compare(a, b))
	})
	return list
}

// spreadOverLocations returns a reordered copy of ranked whose first n nodes are spread over zones and machines. It
// fills each position with the best remaining node, preferring in this order: pinned nodes, nodes with a data
// directory, the zone with the fewest nodes so far, and the machine with the fewest nodes so far. A node whose location
// is unknown, as after a restart of the entire cluster, is assumed to share it with no other node.
func spreadOverLocations(
	s *state.State, ranked []topology.NodeID, locations map[topology.NodeID]topology.Place, n int, isPinned func(topology.NodeID) bool,
) []topology.NodeID {
	ranked = slices.Clone(ranked)
	inZone := make(map[string]int)
	onMachine := make(map[string]int)
	cost := func(id topology.NodeID) []int {
		node, _ := s.Node(id)
		if loc, known := locations[id]; known {
			return []int{boolToInt(!isPinned(id)), boolToInt(!node.Disk), inZone[loc.Zone], onMachine[loc.Machine]}
		}
		return []int{boolToInt(!isPinned(id)), boolToInt(!node.Disk), 0, 0}
	}
	for i := range min(n, len(ranked)) {
		rest := ranked[i:]
		best := slices.MinFunc(rest, func(a, b topology.NodeID) int { return slices.Compare(cost(a), cost(b)) })
		copy(rest[1:], rest[:slices.Index(rest, best)])
		rest[0] = best
		if loc, known := locations[best]; known {
			inZone[loc.Zone]++
			onMachine[loc.Machine]++
		}
	}
	return ranked
}

// resilienceScore rates a set of voters, for lexicographic comparison. It returns how many of them have a disk, how
// many zones their quorum can lose, and how many machines it can lose.
func resilienceScore(s *state.State, voters []topology.NodeID, locations map[topology.NodeID]topology.Place) []int {
	disks := 0
	inZone := make(map[string]int)
	onMachine := make(map[string]int)
	for _, id := range voters {
		node, _ := s.Node(id)
		disks += boolToInt(node.Disk)
		if loc, known := locations[id]; known {
			inZone[loc.Zone]++
			onMachine[loc.Machine]++
		}
	}
	return []int{disks, survivableFailures(len(voters), inZone), survivableFailures(len(voters), onMachine)}
}

// survivableFailures returns how many failure domains (zones or machines) can fail in the worst case while a majority
// of the voters remains. perDomain counts the voters in each domain. Every voter that it does not count is assumed to
// have a domain of its own.
func survivableFailures(voters int, perDomain map[string]int) (failures int) {
	tolerated := (voters - 1) / 2
	for _, n := range slices.Backward(slices.Sorted(maps.Values(perDomain))) {
		if n > tolerated {
			return failures
		}
		tolerated -= n
		failures++
	}
	return failures + tolerated
}

// voterCost rates how undesirable n is as a voter: 2 if it runs a tap or a sink, 1 if it is the only live node of some
// role, and 0 otherwise.
func voterCost(n topology.Node, s *state.State, alive map[topology.NodeID]bool) int {
	cost := 0
	for _, p := range s.Pipelines {
		for _, r := range p.Roles {
			switch {
			case !p.ServedBy(n, r.Name):
			case r.Kind.IsSource(), r.Kind.IsDestination(): // The role is a source of records or a destination: a tap, a sink or a whole-input role.
				return 2
			case !servedByOthers(n.ID, p, r.Name, s, alive):
				cost = 1
			}
		}
	}
	return cost
}

// isOnlyNodeOfRole reports whether some role has no live node other than n.
func isOnlyNodeOfRole(n topology.Node, s *state.State, alive map[topology.NodeID]bool) bool {
	return slices.ContainsFunc(s.Pipelines, func(p state.Pipeline) bool {
		return slices.ContainsFunc(p.Roles, func(r topology.Role) bool {
			// A role with Put set needs no node, because clients push its records with the command `weir put`.
			return !r.Put && p.ServedBy(n, r.Name) && !servedByOthers(n.ID, p, r.Name, s, alive)
		})
	})
}

// servedByOthers reports whether a live node other than id serves the role.
func servedByOthers(id topology.NodeID, p state.Pipeline, role string, s *state.State, alive map[topology.NodeID]bool) bool {
	return slices.ContainsFunc(s.Roster, func(m topology.Node) bool {
		return m.ID != id && alive[m.ID] && p.ServedBy(m, role)
	})
}

func boolToInt(b bool) int {
	if b {
		return 1
	}
	return 0
}
