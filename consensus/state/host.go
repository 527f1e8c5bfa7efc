package state

import (
	"slices"

	"weir/topology"
)

// Which nodes can take the shards of a role. The roster cannot tell: a node may lack the role's program, or be draining.

// kindOffer has the pipeline in Name, the role in Role and the node in Nodes. Left says that the node is leaving.
const kindOffer Kind = "offer"

// Host is a node that can run a role over a store. The log forgets it when the node restarts or leaves the roster.
type Host struct {
	Role    string          `json:"role"`
	Node    topology.NodeID `json:"node"`
	Boot    uint64          `json:"boot"`
	Leaving bool            `json:"leaving,omitempty"` // Its shards are to move to other nodes.
}

// Offer makes a node a Host, unless the role is Spooled or the roster lacks this boot of the node. The first offer makes the role's
// shards. It raises the rules, so all nodes must know RulesQueue.
func Offer(pipeline, role string, n topology.Node, leaving bool) Command {
	return Command{
		Version: commandVersion, Kind: kindOffer, Name: pipeline, Role: role, Nodes: []topology.Node{{ID: n.ID, Boot: n.Boot}}, Left: leaving,
	}
}

// Host returns the offer of a node for a role, if there is one.
func (p Pipeline) Host(role string, id topology.NodeID) (Host, bool) {
	for _, h := range p.Hosts {
		if h.Role == role && h.Node == id {
			return h, true
		}
	}
	return Host{}, false
}

// Takers returns the hosts of a role that are neither leaving nor ejected, sorted.
func (p Pipeline) Takers(role string) (ids []topology.NodeID) {
	for _, h := range p.Hosts {
		if _, ejected := p.Ejection(role, h.Node); h.Role == role && !h.Leaving && !ejected {
			ids = append(ids, h.Node)
		}
	}
	slices.Sort(ids)
	return ids
}

// Obsolete reports whether nobody will need a shard again: it is emitted, and its pipeline gets no second run.
func (p Pipeline) Obsolete(sh Shard) bool {
	return (p.Owner != "" || p.Leaves(sh.Role)) && p.Emitted(sh)
}

// HandsOver reports whether a node has a replica that another node can take from it. A node that drains waits for that.
func (s *State) HandsOver(id topology.NodeID) bool {
	for _, p := range s.Sharded() {
		for _, sh := range p.Shards {
			if sh.Owner.Node != id && sh.Backup.Node != id || p.Failed != nil || p.Obsolete(sh) {
				continue
			}
			if slices.ContainsFunc(p.Takers(sh.Role), func(other topology.NodeID) bool { return other != id && other != sh.Owner.Node }) {
				return true
			}
		}
	}
	return false
}

// offer carries out Offer.
func (s *State) offer(c Command) error {
	p := s.editSharded(c.Name)
	for _, n := range c.Nodes {
		if known, in := s.Node(n.ID); p != nil && in && known.Boot == n.Boot {
			p.addHost(Host{c.Role, n.ID, n.Boot, c.Left}, s.Index)
		}
	}
	return s.raise(rulesShards) // An older program could not apply this entry, even if it had no effect.
}

// addHost adds or replaces a host, and makes the shards of its role if it is the first.
func (p *Pipeline) addHost(h Host, index uint64) {
	role, _ := p.Whole().Role(h.Role)
	if role.Kind != topology.KindWhole || p.Spooled(h.Role) {
		return
	}
	others := slices.DeleteFunc(slices.Clone(p.Hosts), func(o Host) bool { return o.Role == h.Role && o.Node == h.Node })
	p.Hosts = append(others, h)
	p.Shards = slices.Clone(p.Shards)
	shards := p.ShardsOf(h.Role)
	for i := range shards {
		if shards[i].Dropped == h.Node {
			shards[i].Dropped = ""
		}
	}
	if len(shards) == 0 {
		for i := range shardCount(role) {
			p.Shards = append(p.Shards, Shard{Role: h.Role, Number: i, Born: index, Epoch: index})
		}
	}
}

// pruneShards forgets the hosts that have restarted or gone, and the hosts and shards of roles that have gone.
func (s *State) pruneShards() {
	for _, p := range s.Pipelines {
		if len(p.Shards) == 0 {
			continue
		}
		whole := p.Whole()
		gone := func(role string) bool {
			r, _ := whole.Role(role)
			return r.Kind != topology.KindWhole
		}
		next := s.editPipeline(p.Name)
		next.Shards = slices.DeleteFunc(slices.Clone(p.Shards), func(sh Shard) bool { return gone(sh.Role) })
		next.Hosts = slices.DeleteFunc(slices.Clone(p.Hosts), func(h Host) bool {
			n, _ := s.Node(h.Node)
			return n.Boot != h.Boot || gone(h.Role) || !whole.ServedBy(n, h.Role)
		})
	}
}
