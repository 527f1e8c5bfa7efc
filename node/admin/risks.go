package admin

import (
	"maps"
	"slices"

	"weir/consensus"
	"weir/node/api"
	"weir/topology"
)

// This file finds the single points of failure for `weir status`: machines and zones whose loss alone would cost the
// quorum or stop a role. All functions are pure.

// addLocationsAndRisks adds each node's machine and zone to st, along with the resulting risks. The temporary node of a
// CLI command (topology.TagCaller) is ignored, because its pipeline ends with it anyway.
func addLocationsAndRisks(st *api.Status, s *consensus.State, locations map[topology.NodeID]topology.Place) {
	var live []topology.Node
	zones := make(map[string]bool)
	machines := make(map[string]bool)
	for i, n := range st.Nodes {
		id := topology.NodeID(n.ID)
		loc, known := locations[id]
		st.Nodes[i].Zone = loc.Zone
		st.Nodes[i].Machine = loc.Machine
		if node, inRoster := s.Node(id); known && inRoster && n.State == "alive" && !slices.Contains(node.Tags, topology.TagCaller) {
			live = append(live, node)
			zones[loc.Zone] = true
			machines[loc.Machine] = true
		}
	}
	addIfRisky := func(risk api.Risk, lost func(topology.NodeID) bool) {
		risk.Quorum = losesQuorum(st, lost)
		risk.Roles = lostRoles(s, live, lost)
		if risk.Quorum || len(risk.Roles) > 0 {
			st.Risks = append(st.Risks, risk)
		}
	}
	for _, zone := range failureDomains(zones) {
		addIfRisky(api.Risk{Zone: zone}, func(id topology.NodeID) bool { return locations[id].Zone == zone })
	}
	for _, machine := range failureDomains(machines) {
		addIfRisky(api.Risk{Machine: machine}, func(id topology.NodeID) bool { return locations[id].Machine == machine })
	}
}

// failureDomains returns the non-empty names in a set of zones or machines, sorted. It returns nil if the set has only
// one member, because losing that one obviously stops everything.
func failureDomains(set map[string]bool) []string {
	if len(set) < 2 {
		return nil
	}
	return slices.DeleteFunc(slices.Sorted(maps.Keys(set)), func(name string) bool { return name == "" })
}

// losesQuorum reports whether a majority of the voters responds at present, but would not without the lost nodes.
func losesQuorum(st *api.Status, lost func(topology.NodeID) bool) bool {
	// VotersThere lists the voters that are present: they have responded, and can still vote.
	remaining := slices.DeleteFunc(slices.Clone(st.VotersThere), func(id string) bool { return lost(topology.NodeID(id)) })
	majority := len(st.Voters)/2 + 1
	return len(st.VotersThere) >= majority && len(remaining) < majority
}

// lostRoles returns the roles, as "pipeline/role", that only lost nodes serve. Taps that are fed by `weir put` (r.Put)
// are excluded, since any node can accept their input.
func lostRoles(s *consensus.State, nodes []topology.Node, lost func(topology.NodeID) bool) (roles []string) {
	for _, p := range s.Pipelines {
		for _, r := range p.Roles {
			serves := func(n topology.Node) bool { return p.ServedBy(n, r.Name) }
			survives := func(n topology.Node) bool { return serves(n) && !lost(n.ID) }
			if !r.Put && slices.ContainsFunc(nodes, serves) && !slices.ContainsFunc(nodes, survives) {
				roles = append(roles, p.Name+"/"+r.Name)
			}
		}
	}
	return roles
}
