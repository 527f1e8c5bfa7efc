package state

import (
	"slices"

	"weir/topology"
)

// A role with `mode: whole` keeps its state in shards, which are replicated between nodes. This file tracks the hosts
// of such a role: the nodes that can be given a shard replica. The roster alone cannot show this, because a node may
// lack the role's program or may be draining. Each node therefore announces itself with an Offer command.

// kindOfferShardHost is the kind of an Offer command. It uses the Command fields Name (the pipeline), Role, Nodes and
// Left, which here means that the node is draining.
const kindOfferShardHost Kind = "offer"

// Host is a node that can run a role on top of a shard store. It is removed when the node restarts or leaves the roster.
type Host struct {
	Role    string          `json:"role"`
	Node    topology.NodeID `json:"node"`
	Boot    uint64          `json:"boot"`              // incarnation of Node
	Leaving bool            `json:"leaving,omitempty"` // the node is draining, so its shards should move away
}

// Offer returns the command by which a node announces that it can be a Host of a role. The command has no effect if the
// role already keeps its input in spool files instead of shards, or if this incarnation of the node is not in the
// roster. The first offer creates the role's shards. The command raises the feature version, so all nodes must support
// version 4.
func Offer(pipeline, role string, n topology.Node, leaving bool) Command {
	return Command{
		Version: commandVersion, Kind: kindOfferShardHost, Name: pipeline, Role: role, Nodes: []topology.Node{{ID: n.ID, Boot: n.Boot}}, Left: leaving,
	}
}

// Host returns a node's offer to host a role, if there is one.
func (p Pipeline) Host(role string, id topology.NodeID) (Host, bool) {
	for _, h := range p.Hosts {
		if h.Role == role && h.Node == id {
			return h, true
		}
	}
	return Host{}, false
}

// Takers returns the eligible hosts of a role, sorted by ID: those that can accept a replica, because they are neither
// draining nor ejected as unhealthy.
func (p Pipeline) Takers(role string) (ids []topology.NodeID) {
	for _, h := range p.Hosts {
		if _, ejected := p.Ejection(role, h.Node); h.Role == role && !h.Leaving && !ejected {
			ids = append(ids, h.Node)
		}
	}
	slices.Sort(ids)
	return ids
}

// Obsolete reports whether a shard's state will never be needed again, because its role will not run again and all its
// output is acked.
func (p Pipeline) Obsolete(sh Shard) bool {
	// A pipeline has an Owner node only if it is a one-off run. Leaves reports that the role is being removed, and Emitted
	// that all output of the shard is acked.
	return (p.Owner != "" || p.Leaves(sh.Role)) && p.Emitted(sh)
}

// HandsOver reports whether a node holds a replica that could move to another node. A draining node waits until this
// is false.
func (s *State) HandsOver(id topology.NodeID) bool {
	// Sharded lists the pipelines that can have shards.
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

func (s *State) applyHostOffer(c Command) error {
	// p is a writable copy of the pipeline, or nil if there is no such pipeline.
	p := s.mutableSharded(c.Name)
	for _, n := range c.Nodes {
		if current, inRoster := s.Node(n.ID); p != nil && inRoster && current.Boot == n.Boot {
			p.addHost(Host{c.Role, n.ID, n.Boot, c.Left}, s.Index)
		}
	}
	// Raise the version even if the offer was ignored, because an older release could not apply this entry.
	return s.raiseFeatureVersion(featureShards)
}

// addHost adds or replaces a host, and creates the shards of its role if there are none yet. index is that of the
// current log entry.
func (p *Pipeline) addHost(h Host, index uint64) {
	role, _ := p.Whole().Role(h.Role) // Whole returns the complete pipeline, including its draining roles
	// KindWhole is the kind of a role with `mode: whole`.
	if role.Kind != topology.KindWhole || p.Spooled(h.Role) {
		return
	}
	others := slices.DeleteFunc(slices.Clone(p.Hosts), func(o Host) bool { return o.Role == h.Role && o.Node == h.Node })
	p.Hosts = append(others, h)
	p.Shards = slices.Clone(p.Shards)
	shards := p.ShardsOf(h.Role)
	for i := range shards {
		// Dropped names a node whose replica has failed, so that the shard is not placed there again. A new offer clears it.
		if shards[i].Dropped == h.Node {
			shards[i].Dropped = ""
		}
	}
	if len(shards) == 0 {
		for i := range shardCount(role) {
			p.Shards = append(p.Shards, Shard{Role: h.Role, Number: i, Born: index, Epoch: index}) // Born is the log index of the shard's creation
		}
	}
}

// pruneShards removes the hosts that have restarted, left the roster or stopped serving their role. It also removes
// the hosts and shards of deleted roles.
func (s *State) pruneShards() {
	for _, p := range s.Pipelines {
		if len(p.Shards) == 0 {
			continue
		}
		withDraining := p.Whole()
		isRemoved := func(role string) bool {
			r, _ := withDraining.Role(role)
			return r.Kind != topology.KindWhole
		}
		next := s.mutablePipeline(p.Name)
		next.Shards = slices.DeleteFunc(slices.Clone(p.Shards), func(sh Shard) bool { return isRemoved(sh.Role) })
		next.Hosts = slices.DeleteFunc(slices.Clone(p.Hosts), func(h Host) bool {
			n, _ := s.Node(h.Node)
			return n.Boot != h.Boot || isRemoved(h.Role) || !withDraining.ServedBy(n, h.Role)
		})
	}
}
