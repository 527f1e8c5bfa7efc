package consensus

import (
	"cmp"
	"maps"
	"slices"

	"weir/topology"
)

// Pure: which nodes should vote.

// VotersMax is the greatest number of voters.
const VotersMax = 5

// Change is the next change of the voters. At most one field is set.
type Change struct {
	Add      []topology.NodeID // the best first
	Remove   topology.NodeID
	Transfer []topology.NodeID // hand leadership to one of them, the best first, because the leader will lose its vote
}

// ChooseVoters returns the next change of voters for the leader self. It adds a new voter before it removes an old one, so there
// is at most one too many. It moves votes to nodes that are neither tap nor sink, and whose death leaves no role without a node. That suits
// nodes that are started for one run.
//
// There are target voters. A smaller cluster has the largest odd number that is possible. A dead voter stays until another node
// has taken its place, because fewer voters survive fewer deaths. No voter is removed if the others have no majority that
// answers. An ephemeral node counts as one that has left.
//
// The leader knows the maps: nodes that are alive; nodes that left, whose votes are removed at once; voters that are lost, because
// they started again without their stores, and are removed first; voters that are silent now.
func ChooseVoters(s *State, self topology.NodeID, alive, left, lost, silent map[topology.NodeID]bool, target int) Change {
	return nextChange(s, self, presence{alive, left, lost, silent}, target, func(int) []topology.NodeID {
		if ranked := rank(s, alive, false); len(ranked) >= target {
			return ranked
		}
		return rank(s, alive, true)
	})
}

// SpreadVoters is ChooseVoters for a cluster that stays. A free vote goes to a node with a data dir, in the zone and on the machine with the
// fewest voters. A living voter loses its vote only if the quorum then survives the loss of one more disk, zone or machine.
func SpreadVoters(
	s *State, self topology.NodeID, places map[topology.NodeID]topology.Place, alive, left, lost, silent map[topology.NodeID]bool, target int,
) Change {
	return nextChange(s, self, presence{alive, left, lost, silent}, target, func(size int) []topology.NodeID {
		ranked := rank(s, alive, true)
		kept := spreadFirst(s, ranked, places, size, s.Votes)
		moved := spreadFirst(s, ranked, places, size, func(topology.NodeID) bool { return false })
		size = min(size, len(ranked))
		if slices.Compare(resilience(s, moved[:size], places), resilience(s, kept[:size], places)) > 0 {
			return moved
		}
		return kept
	})
}

// presence is what the leader knows of the nodes. ChooseVoters explains it.
type presence struct{ alive, left, lost, silent map[topology.NodeID]bool }

// nextChange returns a step towards the voters that order puts first, given their number.
func nextChange(s *State, self topology.NodeID, is presence, target int, order func(size int) []topology.NodeID) Change {
	if i := slices.IndexFunc(s.Voters, func(id topology.NodeID) bool { return is.lost[id] }); i >= 0 {
		return Change{Remove: s.Voters[i]}
	}
	staying := 0
	for _, id := range s.Voters {
		node, _ := s.Node(id)
		staying += toInt(!is.left[id] && !node.Ephemeral())
	}
	living := 0
	for _, n := range s.Roster {
		living += toInt(is.alive[n.ID] && !n.Ephemeral())
	}
	size := min(target, VotersMax, max(living, staying))
	if size == 0 {
		return Change{} // all nodes are leaving, also this one: it leads until it has left
	}
	size -= 1 - size%2 // odd
	ranked := order(size)
	wanted := ranked[:min(size, len(ranked))]

	if len(s.Voters) > size {
		return removeOne(s, self, is.silent, ranked, wanted)
	}
	lacking := slices.DeleteFunc(slices.Clone(wanted), s.Votes)
	return Change{Add: lacking[:min(len(lacking), size+1-len(s.Voters))]}
}

// removeOne removes a voter that is not wanted: a dead one first, else the one with the lowest rank, and the leader last. Of those
// that left it removes the first to leave, because the last one waits until the others do not need it.
func removeOne(s *State, self topology.NodeID, silent map[topology.NodeID]bool, ranked, wanted []topology.NodeID) Change {
	extra := slices.DeleteFunc(slices.Clone(s.Voters), func(id topology.NodeID) bool {
		return slices.Contains(wanted, id) || !decideWithout(s, id, silent)
	})
	place := func(id topology.NodeID) int {
		if i := slices.Index(ranked, id); i >= 0 {
			return i
		}
		return len(ranked)
	}
	departed := func(id topology.NodeID) int { // -1 = it did not leave
		return slices.IndexFunc(s.Departed, func(d Departure) bool { return d.ID == id })
	}
	slices.SortStableFunc(extra, func(a, b topology.NodeID) int {
		return cmp.Or(toInt(a == self)-toInt(b == self), place(b)-place(a), departed(a)-departed(b))
	})
	if len(extra) == 0 {
		return Change{}
	}
	if extra[0] != self {
		return Change{Remove: extra[0]}
	}
	return Change{Transfer: slices.DeleteFunc(slices.Clone(wanted), func(id topology.NodeID) bool { return id == self || !s.Votes(id) })}
}

// decideWithout reports whether the voters without id have a majority that answers.
func decideWithout(s *State, id topology.NodeID, silent map[topology.NodeID]bool) bool {
	answering, rest := 0, 0
	for _, v := range s.Voters {
		if v != id {
			rest++
			answering += toInt(!silent[v])
		}
	}
	return 2*answering > rest
}

// rank returns the living nodes that may vote, the best voters first. Nodes with a data dir are best, because they keep their votes over a
// restart. Then a low burden decides, then whether the node votes already; with keep, the present vote comes before the burden, and
// voters that are the only node of a role are the first to lose theirs. So a vote that was added to get a better leader stays.
func rank(s *State, alive map[topology.NodeID]bool, keep bool) []topology.NodeID {
	var list []topology.NodeID
	burden, disk := make(map[topology.NodeID]int), make(map[topology.NodeID]bool)
	for _, n := range s.Roster {
		if alive[n.ID] && !n.Ephemeral() {
			list = append(list, n.ID)
			burden[n.ID], disk[n.ID] = burdenOf(n, s, alive), n.Disk
			if keep && s.Votes(n.ID) && isSoleNode(n, s, alive) {
				burden[n.ID] += 2
			}
		}
	}
	slices.SortFunc(list, func(a, b topology.NodeID) int {
		disks, votes, burdens := toInt(disk[b])-toInt(disk[a]), toInt(s.Votes(b))-toInt(s.Votes(a)), burden[a]-burden[b]
		if keep {
			return cmp.Or(disks, votes, burdens, cmp.Compare(a, b))
		}
		return cmp.Or(disks, burdens, votes, cmp.Compare(a, b))
	})
	return list
}

// spreadFirst returns ranked in another order. Each of the first n nodes is the best one of the zone and the machine that have the fewest
// nodes before it, but those that stay come before all. A node whose place is unknown, as after a restart of all nodes, shares it with no other.
func spreadFirst(
	s *State, ranked []topology.NodeID, places map[topology.NodeID]topology.Place, n int, stays func(topology.NodeID) bool,
) []topology.NodeID {
	ranked = slices.Clone(ranked)
	inZone := make(map[string]int)
	onMachine := make(map[string]int)
	cost := func(id topology.NodeID) []int {
		node, _ := s.Node(id)
		if place, known := places[id]; known {
			return []int{toInt(!stays(id)), toInt(!node.Disk), inZone[place.Zone], onMachine[place.Machine]}
		}
		return []int{toInt(!stays(id)), toInt(!node.Disk), 0, 0}
	}
	for i := range min(n, len(ranked)) {
		rest := ranked[i:]
		best := slices.MinFunc(rest, func(a, b topology.NodeID) int { return slices.Compare(cost(a), cost(b)) })
		copy(rest[1:], rest[:slices.Index(rest, best)])
		rest[0] = best
		if place, known := places[best]; known {
			inZone[place.Zone]++
			onMachine[place.Machine]++
		}
	}
	return ranked
}

// resilience returns how many of some voters have a disk, and how many zones and machines their quorum can lose.
func resilience(s *State, voters []topology.NodeID, places map[topology.NodeID]topology.Place) []int {
	disks := 0
	inZone := make(map[string]int)
	onMachine := make(map[string]int)
	for _, id := range voters {
		node, _ := s.Node(id)
		disks += toInt(node.Disk)
		if place, known := places[id]; known {
			inZone[place.Zone]++
			onMachine[place.Machine]++
		}
	}
	return []int{disks, survivable(len(voters), inZone), survivable(len(voters), onMachine)}
}

// survivable returns how many places may fail, whichever they are, while a majority of the voters is left. Each voter that inPlace does not
// count has a place of its own.
func survivable(voters int, inPlace map[string]int) (failures int) {
	spare := (voters - 1) / 2
	for _, n := range slices.Backward(slices.Sorted(maps.Values(inPlace))) {
		if n > spare {
			return failures
		}
		spare -= n
		failures++
	}
	return failures + spare
}

// burdenOf returns 2 for a tap or sink, 1 for the only living node of a role, else 0.
func burdenOf(n topology.Node, s *State, alive map[topology.NodeID]bool) int {
	burden := 0
	for _, p := range s.Pipelines {
		for _, r := range p.Roles {
			switch {
			case !p.ServedBy(n, r.Name):
			case r.Kind.Reads(), r.Kind.Ends():
				return 2
			case !othersServe(n.ID, p, r.Name, s, alive):
				burden = 1
			}
		}
	}
	return burden
}

// isSoleNode reports whether n is the only living node of any role.
func isSoleNode(n topology.Node, s *State, alive map[topology.NodeID]bool) bool {
	return slices.ContainsFunc(s.Pipelines, func(p Pipeline) bool {
		return slices.ContainsFunc(p.Roles, func(r topology.Role) bool {
			return !r.Put && p.ServedBy(n, r.Name) && !othersServe(n.ID, p, r.Name, s, alive)
		})
	})
}

// othersServe reports whether a living node other than id serves the role.
func othersServe(id topology.NodeID, p Pipeline, role string, s *State, alive map[topology.NodeID]bool) bool {
	return slices.ContainsFunc(s.Roster, func(m topology.Node) bool {
		return m.ID != id && alive[m.ID] && p.ServedBy(m, role)
	})
}

func toInt(b bool) int {
	if b {
		return 1
	}
	return 0
}
