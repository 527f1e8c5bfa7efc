package state

import (
	"fmt"
	"slices"
	"strings"

	"weir/topology"
)

// Departure identifies an incarnation of a node that has left the roster. Boot is its number, which increases with each
// restart of the node.
//
// The leader keeps the roster in line with gossip by proposing three commands: Admit adds nodes, Evict removes them, and
// GiveUp declares a dead node lost. The state keeps two lists of recent departures:
//
//   - State.Departed has the incarnations that asked to leave or were declared lost. They are never admitted again, even
//     if stale gossip still reports them as alive.
//   - State.Vanished has the ephemeral nodes that were evicted, and have neither returned nor been declared lost. It lets
//     the leader declare them lost later, even if gossip has forgotten them by then.
type Departure struct {
	ID     topology.NodeID `json:"id"`
	Boot   uint64          `json:"boot"`
	GaveUp bool            `json:"gave_up,omitempty"` // the node was declared lost by GiveUp
}

// Node looks up a node in the roster.
func (s *State) Node(id topology.NodeID) (topology.Node, bool) {
	i, ok := slices.BinarySearchFunc(s.Roster, id, compareNode)
	if !ok {
		return topology.Node{}, false
	}
	return s.Roster[i], true
}

// HasLeft reports whether the incarnation boot of a node, or a later one, has asked to leave or was declared lost.
func (s *State) HasLeft(id topology.NodeID, boot uint64) bool {
	return slices.ContainsFunc(s.Departed, func(d Departure) bool { return d.ID == id && d.Boot >= boot })
}

// applyAdmit applies Admit: it adds nodes to the roster or updates them. It ignores an incarnation that has left or is
// older than the one in the roster.
func (s *State) applyAdmit(nodes []topology.Node) error {
	roster := slices.Clone(s.Roster)
	changed := false
	for _, n := range nodes {
		i, found := slices.BinarySearchFunc(roster, n.ID, compareNode)
		switch {
		case s.HasLeft(n.ID, n.Boot):
			continue
		case !found && len(roster) >= maxRosterSize:
			return fmt.Errorf("admit %s: the cluster has %d nodes, which is the limit", n.ID, maxRosterSize)
		case !found:
			roster = slices.Insert(roster, i, n)
		case n.Boot < roster[i].Boot || n.Equal(roster[i]):
			continue
		default:
			roster[i] = n
		}
		changed = true
	}
	if changed {
		s.Roster = roster
		// A node that is back in the roster no longer counts as vanished.
		s.Vanished = slices.DeleteFunc(slices.Clone(s.Vanished), func(d Departure) bool {
			_, rejoined := s.Node(d.ID)
			return rejoined
		})
		s.removeAbsentSinks(roster)
		s.Epoch++
	}
	return nil
}

// applyEvict applies Evict: it removes nodes from the roster. If graceful is set, the nodes asked to leave, and are
// recorded in Departed so that stale gossip cannot admit them again.
func (s *State) applyEvict(ids []topology.NodeID, graceful bool) {
	var roster []topology.Node
	departed := slices.Clone(s.Departed)
	vanished := slices.Clone(s.Vanished)
	for _, n := range s.Roster {
		if !slices.Contains(ids, n.ID) {
			roster = append(roster, n)
			continue
		}
		s.addAbsentSinks(n)
		if graceful {
			departed = append(departed, Departure{ID: n.ID, Boot: n.Boot})
		}
		if n.Ephemeral() {
			vanished = append(vanished, Departure{ID: n.ID, Boot: n.Boot})
		}
	}
	if len(roster) == len(s.Roster) {
		return
	}
	s.Roster, s.Departed = roster, departed[max(0, len(departed)-maxDepartures):]
	s.Vanished = vanished[max(0, len(vanished)-maxDepartures):]
	s.Epoch++
}

func compareNode(n topology.Node, id topology.NodeID) int {
	return strings.Compare(string(n.ID), string(id))
}

// GiveUp returns a command that declares a dead node lost. The cluster stops waiting for its vote and for the
// partitions that it was reading, and does not admit that incarnation again.
func GiveUp(id topology.NodeID, boot uint64) Command {
	return Command{Version: commandVersion, Kind: kindDeclareLost, Nodes: []topology.Node{{ID: id, Boot: boot}}}
}

// GaveUp reports whether a node was declared lost by GiveUp and has not joined again.
func (s *State) GaveUp(id topology.NodeID) bool {
	_, rejoined := s.Node(id)
	return !rejoined && slices.ContainsFunc(s.Departed, func(d Departure) bool { return d.ID == id && d.GaveUp })
}

// applyDeclareLost applies GiveUp. It evicts each node and adds it to Departed, so that it cannot be admitted again.
// That must cover every incarnation that the state knows of, so the entry gets the highest boot number that appears for
// the node in the command, the roster or any claim.
func (s *State) applyDeclareLost(nodes []topology.Node) {
	for _, n := range nodes {
		current, _ := s.Node(n.ID)
		boot := max(n.Boot, current.Boot)
		for _, p := range s.Pipelines {
			for _, c := range p.Claims {
				if c.Holder == n.ID {
					boot = max(boot, c.Boot)
				}
			}
		}
		s.applyEvict([]topology.NodeID{n.ID}, false) // not graceful
		if s.RestoredOn == n.ID {                    // Departed is bounded, so it cannot keep later nodes from waiting for this one.
			s.RestoredOn = ""
		}
		s.Vanished = slices.DeleteFunc(slices.Clone(s.Vanished), func(d Departure) bool { return d.ID == n.ID })
		departed := append(slices.Clone(s.Departed), Departure{ID: n.ID, Boot: boot, GaveUp: true})
		s.Departed = departed[max(0, len(departed)-maxDepartures):]
	}
	s.removeAbsentSinks(nodes)
}
