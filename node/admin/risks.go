package admin

import (
	"maps"
	"slices"

	"weir/consensus"
	"weir/node/api"
	"weir/topology"
)

// Pure: which single machine or zone the cluster cannot do without.

// addPlaces adds to a status where its nodes run, and the risks that follow. A command's own node does not count, since its pipeline
// ends with it anyway.
func addPlaces(st *api.Status, s *consensus.State, places map[topology.NodeID]topology.Place) {
	var living []topology.Node
	zones := make(map[string]bool)
	machines := make(map[string]bool)
	for i, n := range st.Nodes {
		id := topology.NodeID(n.ID)
		place, known := places[id]
		st.Nodes[i].Zone = place.Zone
		st.Nodes[i].Machine = place.Machine
		if node, admitted := s.Node(id); known && admitted && n.State == "alive" && !slices.Contains(node.Tags, topology.TagCaller) {
			living = append(living, node)
			zones[place.Zone] = true
			machines[place.Machine] = true
		}
	}
	add := func(risk api.Risk, lost func(topology.NodeID) bool) {
		risk.Quorum = losesQuorum(st, lost)
		risk.Roles = lostRoles(s, living, lost)
		if risk.Quorum || len(risk.Roles) > 0 {
			st.Risks = append(st.Risks, risk)
		}
	}
	for _, zone := range namesOfSeveral(zones) {
		add(api.Risk{Zone: zone}, func(id topology.NodeID) bool { return places[id].Zone == zone })
	}
	for _, machine := range namesOfSeveral(machines) {
		add(api.Risk{Machine: machine}, func(id topology.NodeID) bool { return places[id].Machine == machine })
	}
}

// namesOfSeveral returns the names in a set, sorted. It returns none for a set of one, whose loss obviously stops all.
func namesOfSeveral(set map[string]bool) []string {
	if len(set) < 2 {
		return nil
	}
	return slices.DeleteFunc(slices.Sorted(maps.Keys(set)), func(name string) bool { return name == "" })
}

// losesQuorum reports whether a majority of the voters answers, but not without the lost ones.
func losesQuorum(st *api.Status, lost func(topology.NodeID) bool) bool {
	rest := slices.DeleteFunc(slices.Clone(st.VotersThere), func(id string) bool { return lost(topology.NodeID(id)) })
	majority := len(st.Voters)/2 + 1
	return len(st.VotersThere) >= majority && len(rest) < majority
}

// lostRoles returns the roles that some of the nodes serve, but only lost ones.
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
