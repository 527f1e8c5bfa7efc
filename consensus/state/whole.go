package state

import (
	"fmt"
	"maps"
	"slices"

	"weir/internal/sendsplit"
	"weir/topology"
)

// Roles whose nodes stay the same.
//
// A whole role has the same nodes for the whole run: a program that counts keys must get all lines of a key. The first Role.Nodes nodes
// that claim the role have it, dead or alive. Until there are that many, records wait. With shards, their owners have it instead.
//
// A role that keeps an order has one node. Another one takes over when that is ejected, or not in the roster any more.

// setKeepers gives each role that keeps an order to a node. Its present node keeps it.
func (s *State) setKeepers() {
	for i, p := range s.Pipelines {
		whole, keepers := p.Whole(), make(map[string]topology.NodeID)
		for _, r := range whole.Roles {
			if r.Gather != topology.GatherOrder || r.Kind == topology.KindWhole {
				continue
			}
			if nodes := p.eligible(r.Name, s.Roster); len(nodes) > 0 {
				keepers[r.Name] = p.nextKeeper(r.Name, nodes)
			}
		}
		if !maps.Equal(p.Keepers, keepers) {
			s.Pipelines = slices.Clone(s.Pipelines)
			s.Pipelines[i].Keepers = keepers
		}
	}
}

// nextKeeper chooses among the eligible nodes of a role, which are sorted. An ejected keeper is followed by the next of them, so that
// two sick nodes cannot pass the role back and forth.
func (p Pipeline) nextKeeper(role string, nodes []topology.Node) topology.NodeID {
	i, stays := slices.BinarySearchFunc(nodes, p.Keepers[role], compareNode)
	if _, ejected := p.Ejection(role, p.Keepers[role]); stays || ejected {
		return nodes[i%len(nodes)].ID
	}
	return nodes[0].ID
}

// holders returns the nodes that have a role, if its nodes stay the same, and how many it can have.
func (p Pipeline) holders(role topology.Role) (nodes []topology.Node, most int) {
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
	case role.Gather == topology.GatherOrder:
		if id := p.Keepers[role.Name]; id != "" {
			add(id)
		}
		return nodes, 1
	}
	return nil, 0
}

// has reports whether a node has a role, or the nodes of the role may change.
func (p Pipeline) has(role topology.Role, id topology.NodeID) bool {
	nodes, most := p.holders(role)
	return most == 0 || slices.ContainsFunc(nodes, func(n topology.Node) bool { return n.ID == id })
}

// MayServe returns an error if a role has all the nodes that it can have, and id is none of them.
func (p Pipeline) MayServe(role topology.Role, id topology.NodeID) error {
	nodes, most := p.holders(role)
	switch {
	case p.has(role, id) || len(nodes) < most:
		return nil
	case len(p.ShardsOf(role.Name)) > 0:
		return fmt.Errorf("this node owns no shard of role %s, and stands by", role.Name)
	case role.Kind == topology.KindWhole:
		return fmt.Errorf("role %s has the %d nodes that it began with", role.Name, role.Nodes)
	}
	return fmt.Errorf("role %s keeps an order, so it has one node, which is %s: this node takes over when that one is gone",
		role.Name, nodes[0].ID)
}

// OwnersOf gives each slot of a role to a node; "" where no node has it yet.
func (p Pipeline) OwnersOf(name string, roster []topology.Node) *topology.Owners {
	if shards := p.ShardsOf(name); len(shards) > 0 {
		owners := new(topology.Owners)
		for slot := range owners {
			owners[slot] = shards[ShardOf(slot, len(shards))].Owner.Node
		}
		return owners
	}
	role, _ := p.Whole().Role(name)
	if nodes, most := p.holders(role); most > 0 {
		if roster = nodes; len(nodes) < most {
			return new(topology.Owners)
		}
	}
	return p.Whole().OwnersOf(name, p.eligible(name, roster))
}

// Routes returns the routes of the edges that start at a role. An edge with nothing but defaults has none.
func (p Pipeline) Routes(role string, roster []topology.Node) map[topology.Edge]topology.Route {
	whole, trails := p.Whole(), p.Trails(role)
	for _, t := range p.Leaving.Trails { // an edge that is leaving keeps its trail
		trails[t.Edge] = t.Trail
	}
	routes := make(map[topology.Edge]topology.Route)
	for _, e := range whole.Graph.Out(role) {
		route := topology.Route{Trail: trails[e], Lossy: whole.LossyOf(e), Compress: whole.CompressOf(e), ByID: sendsplit.MustRouteByID(p.Pipeline, e)}
		if key, keyed := whole.Key(e); keyed {
			route.Key, route.Owners = key, p.OwnersOf(e.To, roster)
		}
		if route != (topology.Route{}) {
			routes[e] = route
		}
	}
	return routes
}

// Spare reports whether a link leads from or to a node that does not have its role. Of a whole role, another node may claim it first,
// and what this node had got by then would be lost.
func (s *State) Spare(l topology.Link) bool {
	p, _ := s.Pipeline(l.Pipeline)
	whole := p.Whole()
	from, _ := whole.Role(l.Edge.From)
	to, _ := whole.Role(l.Edge.To)
	ejection, _ := p.Ejection(l.Edge.To, l.To)
	return !p.has(from, l.From) || !p.has(to, l.To) || ejection.Withdrawn
}
