package state

import (
	"fmt"
	"slices"

	"weir/topology"
)

// Pipelines whose roles travel in the log: see topology.Role.Spec.

// kindUnfit has the pipeline in Name, the role in Role and the node in IDs. Paused says that the node cannot start the role.
const kindUnfit Kind = "unfit"

// Unfit says that a node cannot start a role with a Spec, or that it can again. Meanwhile other nodes get its keys and keep its order.
func Unfit(pipeline, role string, id topology.NodeID, unfit bool) Command {
	return Command{Version: commandVersion, Kind: kindUnfit, Name: pipeline, Role: role, IDs: []topology.NodeID{id}, Paused: unfit}
}

// setUnfit carries out Unfit. It also forgets the nodes that are gone.
func (s *State) setUnfit(c Command) {
	p := s.editPipeline(c.Name)
	if p == nil || len(c.IDs) != 1 {
		return
	}
	this := topology.Unfit{Role: c.Role, Node: c.IDs[0]}
	if slices.Contains(p.Unfit, this) == c.Paused {
		return
	}
	others := slices.DeleteFunc(slices.Clone(p.Unfit), func(u topology.Unfit) bool {
		_, there := s.Node(u.Node)
		return u == this || !there
	})
	if c.Paused {
		others = append(others, this)
	}
	p.Unfit = stillUnfit(others, p.Whole())
	s.Epoch++
}

// stillUnfit returns the entries whose roles p ships. The nodes of a whole role are those that claim it, so it has none.
func stillUnfit(all []topology.Unfit, p topology.Pipeline) (kept []topology.Unfit) {
	for _, u := range all {
		if r, _ := p.Role(u.Role); r.Spec != "" && r.Kind != topology.KindWhole {
			kept = append(kept, u)
		}
	}
	return kept
}

// mayShip returns an error if p cannot take the place of old for what either ships, or for its owner.
func (s *State) mayShip(old Pipeline, p topology.Pipeline) error {
	switch {
	case s.Rules < 1 && (p.Ships() || p.Bundle != "" || p.Owner != ""):
		return fmt.Errorf("pipeline %s: older releases cannot run programs that are shipped: upgrade all nodes first", p.Name)
	case old.Owner != "" && old.Owner != p.Owner:
		return fmt.Errorf("pipeline %s is a run of node %s: choose another name, or wait for its end", p.Name, old.Owner)
	case old.Version > 0 && old.Owner == "" && p.Owner != "":
		return fmt.Errorf("the cluster has a pipeline %s already: choose another name", p.Name)
	}
	return nil
}
