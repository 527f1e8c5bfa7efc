package state

import (
	"fmt"
	"slices"

	"weir/topology"
)

// A role is shipped if its definition (topology.Role.Spec) travels to the nodes in the Raft log. Any node that accepts
// programs from other nodes can then run it without having the pipeline file. A node is unfit for such a role if it cannot
// start it. This file tracks the unfit nodes, and validates updates of pipelines that have shipped roles.

// kindSetNodeUnfit is the kind of the command that CannotStart returns. All kinds share the fields of Command. This one stores
// the pipeline in Name, the role in Role, and the node in IDs. It borrows the boolean Paused, although nothing is paused:
// true means that the node cannot start the role.
const kindSetNodeUnfit Kind = "unfit"

// CannotStart returns a command that reports that a node cannot start a shipped role or, if unfit is false, that it can
// again. While the node is unfit, other nodes take over its slots of the role's keyed edges. If the role is an ordered
// one, another node takes over all of its work.
func CannotStart(pipeline, role string, id topology.NodeID, unfit bool) Command {
	return Command{Version: commandVersion, Kind: kindSetNodeUnfit, Name: pipeline, Role: role, IDs: []topology.NodeID{id}, Paused: unfit}
}

// applyUnfit applies CannotStart. It also drops the entries of nodes that have left the roster.
func (s *State) applyUnfit(c Command) {
	p := s.mutablePipeline(c.Name)
	if p == nil || len(c.IDs) != 1 {
		return
	}
	entry := topology.CannotStart{Role: c.Role, Node: c.IDs[0]}
	// c.Paused says whether the node should be unfit. Do nothing if it is already in that state.
	if slices.Contains(p.CannotStart, entry) == c.Paused {
		return
	}
	others := slices.DeleteFunc(slices.Clone(p.CannotStart), func(u topology.CannotStart) bool {
		_, inRoster := s.Node(u.Node)
		return u == entry || !inRoster
	})
	if c.Paused {
		others = append(others, entry)
	}
	p.CannotStart = filterUnfit(others, p.WithDraining())
	s.Epoch++
}

// filterUnfit returns the entries that concern shipped roles of p. It drops those for roles with `mode: whole`, which
// stay on the nodes that first claimed them.
func filterUnfit(all []topology.CannotStart, p topology.Pipeline) (kept []topology.CannotStart) {
	for _, u := range all {
		if r, _ := p.Role(u.Role); r.Spec != "" && r.Kind != topology.KindWhole {
			kept = append(kept, u)
		}
	}
	return kept
}

// checkShipping returns an error if p cannot replace old, the pipeline of the same name. There are two possible reasons.
//
// The cluster's feature version may be too old for shipped roles. Or the two pipelines may have different owners. A
// pipeline that a command runs once, as "weir run --join" does, has that command's node as its Owner, and a long-running
// pipeline has none.
func (s *State) checkShipping(old Pipeline, p topology.Pipeline) error {
	switch {
	case s.FeatureVersion < 1 && (p.Ships() || p.Bundle != "" || p.Owner != ""): // feature version 1 introduced shipping and one-off runs
		return fmt.Errorf("pipeline %s: older releases cannot run programs that are shipped: upgrade all nodes first", p.Name)
	case old.Owner != "" && old.Owner != p.Owner:
		return fmt.Errorf("pipeline %s is a run of node %s: choose another name, or wait for its end", p.Name, old.Owner)
	case old.Version > 0 && old.Owner == "" && p.Owner != "": // A Version above 0 means that old exists.
		return fmt.Errorf("the cluster has a pipeline %s already: choose another name", p.Name)
	}
	return nil
}
