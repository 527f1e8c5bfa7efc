package state

import (
	"slices"

	"weir/internal/formatversion"
	"weir/topology"
)

// A whole-input role (`mode: whole`) keeps its state either in spool files on one node, or in shards, which are
// replicated between nodes. This file tracks the hosts of a role with shards: the nodes that can be given a replica. The
// roster alone cannot show this, because a node may lack the role's program or may be draining. Each node therefore
// announces itself with an Offer command.

// kindOfferShardHost is the kind of an Offer command. It uses the Command fields Name (the pipeline), Role, Nodes (the
// offering node) and Left, which carries the value of Host.Leaving.
const kindOfferShardHost Kind = "offer"

// Host is a node that can run a role and store replicas of its shards. The entry is removed when the node restarts or
// leaves the roster.
type Host struct {
	Role    string          `json:"role"`
	Node    topology.NodeID `json:"node"`
	Boot    uint64          `json:"boot"`              // incarnation of Node
	Leaving bool            `json:"leaving,omitempty"` // the node is draining, so its shards should move away
}

// Offer returns the command by which a node announces that it can be a Host of a role. The command has no effect if the
// role already keeps its input in spool files instead of shards, or if this incarnation of the node is not in the
// roster. The first offer creates the role's shards.
//
// The command raises the cluster's feature version to one that has shards. It may be proposed only if all nodes support
// feature version 4.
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

// EligibleHosts returns the eligible hosts of a role, sorted by ID: those that can accept a replica, because they are neither
// draining nor ejected as unhealthy.
func (p Pipeline) EligibleHosts(role string) (ids []topology.NodeID) {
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
	// p.Owner has nothing to do with the owner of a shard. It is set only if the pipeline runs once, for a CLI command, and
	// is that command's node. Emitted reports that the shard's input has ended and all its output is acked.
	return (p.Owner != "" || p.IsLeaving(sh.Role)) && p.Emitted(sh)
}

// HandsOver reports whether a node still has a replica to hand over, which is one that another node could take. A
// draining node does not exit until this is false. The shards of a failed pipeline and obsolete shards do not count.
func (s *State) HandsOver(id topology.NodeID) bool {
	// Sharded returns all pipelines, and also the response cache, whose shard is listed like that of a pipeline.
	for _, p := range s.Sharded() {
		for _, sh := range p.Shards {
			if sh.Owner.Node != id && sh.Backup.Node != id || p.Failed != nil || p.Obsolete(sh) {
				continue
			}
			if slices.ContainsFunc(p.EligibleHosts(sh.Role), func(other topology.NodeID) bool { return other != id && other != sh.Owner.Node }) {
				return true
			}
		}
	}
	return false
}

func (s *State) applyHostOffer(c Command) error {
	// p is a writable copy of the named pipeline or of the response cache, or nil if it does not exist.
	p := s.mutableShardedPipeline(c.Name)
	for _, n := range c.Nodes {
		if current, inRoster := s.Node(n.ID); p != nil && inRoster && current.Boot == n.Boot {
			p.addHost(Host{c.Role, n.ID, n.Boot, c.Left}, s.Index)
		}
	}
	// Raise the version even if the offer was ignored, because an older release could not apply this entry.
	return s.raiseFeatureVersion(formatversion.Shards)
}

// addHost adds or replaces a host, and creates the shards of its role if there are none yet. index is that of the
// current log entry.
func (p *Pipeline) addHost(h Host, index uint64) {
	role, _ := p.WithDraining().Role(h.Role)
	// Only a whole-input role (KindWhole) gets shards, and only if it has not begun to use spool files.
	if role.Kind != topology.KindWhole || p.Spooled(h.Role) {
		return
	}
	others := slices.DeleteFunc(slices.Clone(p.Hosts), func(o Host) bool { return o.Role == h.Role && o.Node == h.Node })
	p.Hosts = append(others, h)
	p.Shards = slices.Clone(p.Shards)
	shards := p.ShardsOf(h.Role)
	for i := range shards {
		// Dropped names the node whose replica was last removed for failing, and which placement therefore avoids. A new offer
		// from that node clears it.
		if shards[i].Dropped == h.Node {
			shards[i].Dropped = ""
		}
	}
	if len(shards) == 0 {
		for i := range shardCount(role) {
			p.Shards = append(p.Shards, Shard{Role: h.Role, Number: i, CreatedIndex: index, Epoch: index})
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
		withRemovedRoles := p.WithDraining() // includes removed roles as long as they have records in flight
		isRemoved := func(role string) bool {
			r, _ := withRemovedRoles.Role(role)
			return r.Kind != topology.KindWhole
		}
		next := s.mutablePipeline(p.Name)
		next.Shards = slices.DeleteFunc(slices.Clone(p.Shards), func(sh Shard) bool { return isRemoved(sh.Role) })
		next.Hosts = slices.DeleteFunc(slices.Clone(p.Hosts), func(h Host) bool {
			n, _ := s.Node(h.Node)
			return n.Boot != h.Boot || isRemoved(h.Role) || !withRemovedRoles.ServedBy(n, h.Role)
		})
	}
}
