package state

import (
	"slices"

	"weir/topology"
)

// Nodes that died and that the cluster no longer waits for.

// GiveUp removes a dead node from the cluster for good. Nobody waits for its vote or for the partitions that it read, and it
// is not admitted again in that boot.
func GiveUp(id topology.NodeID, boot uint64) Command {
	return Command{Version: commandVersion, Kind: kindGiveUp, Nodes: []topology.Node{{ID: id, Boot: boot}}}
}

// GaveUp reports whether a node was removed by GiveUp and has not joined again.
func (s *State) GaveUp(id topology.NodeID) bool {
	_, back := s.Node(id)
	return !back && slices.ContainsFunc(s.Departed, func(d Departure) bool { return d.ID == id && d.GaveUp })
}

func (s *State) giveUp(nodes []topology.Node) {
	for _, n := range nodes {
		known, _ := s.Node(n.ID)
		boot := max(n.Boot, known.Boot)
		for _, p := range s.Pipelines {
			for _, c := range p.Claims {
				if c.Holder == n.ID {
					boot = max(boot, c.Boot)
				}
			}
		}
		s.evict([]topology.NodeID{n.ID}, false)
		departed := append(slices.Clone(s.Departed), Departure{ID: n.ID, Boot: boot, GaveUp: true})
		s.Departed = departed[max(0, len(departed)-departedKept):]
	}
}
