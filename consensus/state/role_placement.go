package state

import (
	"maps"
	"slices"

	"weir/internal/failure/reasoncode"
	"weir/internal/record/sendsplit"
	"weir/topology"
)

// Most roles run on every node that serves them. This file handles the two kinds that are pinned to particular nodes,
// and derives the routing of keyed records from that placement.
//
// A whole-input role (`mode: whole`) keeps the same nodes for the entire run, because a program that counts keys must
// see all lines of a key. If the role keeps its state in shards, it is pinned to their owners. Otherwise nodes obtain
// claims on the role, as they do on the partitions of a tap. The role is pinned to the first Role.Nodes nodes that do
// so, even if they die, and records wait until there are that many.
//
// An ordered role, which processes records in the order of their tap, has a single owner. Another node takes over when the
// owner is ejected as unhealthy or leaves the roster.

// assignOrderedRoles chooses an owner for each ordered role. The current owner keeps the role while it is eligible.
func (s *State) assignOrderedRoles() {
	for i, p := range s.Pipelines {
		withDraining, owners := p.WithDraining(), make(map[string]topology.NodeID)
		for _, r := range withDraining.Roles {
			// An ordered role is one whose field Assembly is AssemblyOrder. A whole-input role (KindWhole) may have that value too, but
			// it is placed by its claims or shards.
			if r.Assembly != topology.AssemblyOrder || r.Kind == topology.KindWhole {
				continue
			}
			if nodes := p.eligibleNodes(r.Name, s.Roster); len(nodes) > 0 {
				owners[r.Name] = p.chooseOwner(r.Name, nodes)
			}
		}
		if !maps.Equal(p.RoleOwners, owners) {
			s.Pipelines = slices.Clone(s.Pipelines)
			s.Pipelines[i].RoleOwners = owners
		}
	}
}

// chooseOwner picks the owner of an ordered role from its eligible nodes, which must be sorted by ID. An ejected owner
// is succeeded by the next node in that order. If the first node were always chosen, two unhealthy nodes at the start of
// the list could pass the role back and forth, since an ejection is only temporary.
func (p Pipeline) chooseOwner(role string, nodes []topology.Node) topology.NodeID {
	i, isEligible := slices.BinarySearchFunc(nodes, p.RoleOwners[role], compareNode)
	if _, ejected := p.Ejection(role, p.RoleOwners[role]); isEligible || ejected {
		return nodes[i%len(nodes)].ID
	}
	return nodes[0].ID
}

// pinnedNodes returns the nodes that a role is pinned to, and the maximum number of them. The limit is 0 if the role is
// not pinned.
func (p Pipeline) pinnedNodes(role topology.Role) (nodes []topology.Node, limit int) {
	// add appends a node. A pinned node may have left the roster, so add makes up a roster entry for it, with the role and
	// the tags that the role requires (Needs).
	add := func(id topology.NodeID) {
		nodes = append(nodes, topology.Node{ID: id, Roles: []string{role.Name}, Tags: role.Needs})
	}
	switch shards := p.ShardsOf(role.Name); {
	case len(shards) > 0:
		for _, sh := range shards {
			add(sh.Owner.Node)
		}
		return nodes, len(shards)
	case role.Kind == topology.KindWhole:
		for _, c := range p.Claims {
			if c.Role == role.Name {
				add(c.Holder)
			}
		}
		return nodes, role.Nodes
	case role.Assembly == topology.AssemblyOrder:
		if id := p.RoleOwners[role.Name]; id != "" {
			add(id)
		}
		return nodes, 1
	}
	return nil, 0
}

// runsOn reports whether a role is pinned to the given node, or is not pinned at all.
func (p Pipeline) runsOn(role topology.Role, id topology.NodeID) bool {
	nodes, limit := p.pinnedNodes(role)
	return limit == 0 || slices.ContainsFunc(nodes, func(n topology.Node) bool { return n.ID == id })
}

// MayServe returns an error if a pinned role already has all its nodes, and id is not among them.
func (p Pipeline) MayServe(role topology.Role, id topology.NodeID) error {
	nodes, limit := p.pinnedNodes(role)
	switch {
	case p.runsOn(role, id) || len(nodes) < limit:
		return nil
	case len(p.ShardsOf(role.Name)) > 0:
		return reasoncode.Errorf(reasoncode.Standby, "this node owns no shard of role %s, and stands by", role.Name)
	case role.Kind == topology.KindWhole:
		return reasoncode.Errorf(reasoncode.FixedNodeSet,
			"role %s has the %d nodes that it began with", role.Name, role.Nodes)
	}
	return reasoncode.Errorf(reasoncode.Standby,
		"role %s keeps an order, so it has one node, which is %s: this node takes over when that one is gone",
		role.Name, nodes[0].ID)
}

// OwnersOf maps each slot (hash bucket of record keys) of a role to a node. A slot without an owner yet maps to "".
func (p Pipeline) OwnersOf(name string, roster []topology.Node) *topology.Owners {
	if shards := p.ShardsOf(name); len(shards) > 0 {
		owners := new(topology.Owners)
		for slot := range owners {
			owners[slot] = shards[ShardOf(slot, len(shards))].Owner.Node
		}
		return owners
	}
	role, _ := p.WithDraining().Role(name)
	if nodes, limit := p.pinnedNodes(role); limit > 0 {
		if roster = nodes; len(nodes) < limit {
			return new(topology.Owners)
		}
	}
	return p.WithDraining().OwnersOf(name, p.eligibleNodes(name, roster))
}

// Routes returns the routing settings of a role's outbound edges, including draining ones. It omits edges that have
// only default settings.
func (p Pipeline) Routes(role string, roster []topology.Node) map[topology.Edge]topology.Route {
	withDraining, paths := p.WithDraining(), p.SequencePaths(role)
	for _, t := range p.Leaving.Trails { // Leaving holds the draining edges, which keep their sequence path settings.
		paths[t.Edge] = t.SequencePath
	}
	routes := make(map[topology.Edge]topology.Route)
	for _, e := range withDraining.Graph.Out(role) {
		// Lossy is the edge's drop policy. ByID applies to a role with `send: split`, which sends each record over only one of
		// several edges. It makes the record's ID select that edge, so that a redelivered record takes the same one.
		route := topology.Route{SequencePath: paths[e], Lossy: withDraining.LossyOf(e), Compress: withDraining.CompressOf(e), ByID: sendsplit.MustRouteByID(p.Pipeline, e)}
		if key, keyed := withDraining.Key(e); keyed {
			route.Key, route.Owners = key, p.OwnersOf(e.To, roster)
		}
		if route != (topology.Route{}) {
			routes[e] = route
		}
	}
	return routes
}

// Spare reports whether a link is a standby link, which must stay unused. That is so if the role at either end is
// pinned, but not to the node at that end, or if the receiver has withdrawn from its role.
//
// All links of a whole-input role that no node has claimed yet are standby links. Records sent over one would be lost if
// other nodes than its receiver then claimed the role.
func (s *State) Spare(l topology.Link) bool {
	p, _ := s.Pipeline(l.Pipeline)
	withDraining := p.WithDraining()
	from, _ := withDraining.Role(l.Edge.From)
	to, _ := withDraining.Role(l.Edge.To)
	ejection, _ := p.Ejection(l.Edge.To, l.To)
	return !p.runsOn(from, l.From) || !p.runsOn(to, l.To) || ejection.Withdrawn
}
