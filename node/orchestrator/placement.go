package orchestrator

import (
	"cmp"
	"slices"
	"time"

	"weir/consensus"
	"weir/topology"
)

// This file is pure: it decides which nodes have the shards of a role. A wrong decision costs time and no state, since the log lets only
// a backup become the owner. So a move takes several rounds: copy, wait until the candidate is the backup, and swap.

// placement is one round for one role.
type placement struct {
	s      *consensus.State
	p      consensus.Pipeline
	role   string
	places map[topology.NodeID]topology.Place
	waited func(awaited) time.Duration
	// answers is asked before a shard is left with one replica. Nodes that die together are evicted one by one, and either may return.
	answers func(topology.NodeID) bool

	// changes sets the rest.
	takers  []topology.NodeID
	owned   map[topology.NodeID]int // the shards of this role that a node owns
	copies  map[topology.NodeID]int // those of which it is the backup or the candidate
	others  map[topology.NodeID]int // the shards of other roles that it owns
	copying bool                    // Some shard of the role has a candidate.
}

// changes returns at most one change for each shard.
func (pl *placement) changes() (changes []consensus.ShardChange) {
	pl.count()
	for _, sh := range pl.p.ShardsOf(pl.role) {
		kind, id := pl.next(sh)
		if id == "" {
			continue
		}
		c := consensus.ShardChange{Kind: kind, Number: sh.Number, Epoch: sh.Epoch, Replica: consensus.Replica{Node: id}}
		switch kind {
		case consensus.ShardPlace:
			if pl.p.Copies(pl.role) > 1 {
				c.Candidate = pl.bestCopy(consensus.Shard{Owner: c.Replica})
				pl.copies[c.Candidate]++
			}
			pl.owned[id]++
		case consensus.ShardSwap, consensus.ShardLost:
			if kind == consensus.ShardSwap || id == sh.Owner.Node {
				pl.owned[sh.Owner.Node]--
				pl.owned[sh.Backup.Node]++
			}
		case consensus.ShardCopy:
			pl.copies[id]++
			pl.copying = true
		}
		changes = append(changes, c)
	}
	return changes
}

func (pl *placement) count() {
	pl.takers = pl.p.Takers(pl.role)
	if lasting := slices.DeleteFunc(slices.Clone(pl.takers), pl.ephemeral); len(lasting) >= pl.p.Copies(pl.role) {
		pl.takers = lasting
	}
	pl.owned = make(map[topology.NodeID]int)
	pl.copies = make(map[topology.NodeID]int)
	pl.others = make(map[topology.NodeID]int)
	for _, sh := range pl.p.ShardsOf(pl.role) {
		pl.owned[sh.Owner.Node]++
		pl.copies[cmp.Or(sh.Candidate, sh.Backup.Node)]++
		pl.copying = pl.copying || sh.Candidate != ""
	}
	for _, p := range pl.s.Pipelines {
		for _, sh := range p.Shards {
			if p.Name != pl.p.Name || sh.Role != pl.role {
				pl.others[sh.Owner.Node]++
			}
		}
	}
}

// next returns the most urgent change of a shard, and the node that it is about. Without a node there is nothing to do.
func (pl *placement) next(sh consensus.Shard) (consensus.ShardChangeKind, topology.NodeID) {
	owner, backup := sh.Owner.Node, sh.Backup.Node
	bound, stays := sh.Owner.Store != 0, pl.stays(sh, owner)
	switch {
	case sh.Lost, pl.p.Obsolete(sh):
	case bound && !pl.admitted(owner):
		if pl.givesUpOwner(sh) {
			return consensus.ShardLost, owner
		}
	case pl.p.Failed != nil: // Its nodes copy nothing.
	case !bound:
		if !stays && (owner != "" || pl.complete() || pl.waited(awaited{born: sh.Born}) >= placeWait) {
			return consensus.ShardPlace, pl.bestOwner(pl.takers)
		}
	case backup != "" && !pl.admitted(backup):
		if pl.answers(owner) {
			return consensus.ShardDrop, backup
		}
	case sh.Candidate != "" && !pl.stays(sh, sh.Candidate):
		return consensus.ShardDrop, sh.Candidate
	case !stays && slices.Contains(pl.takers, backup):
		return consensus.ShardSwap, backup
	case sh.Candidate != "":
	case !stays:
		return consensus.ShardCopy, pl.bestCopy(sh)
	default:
		return pl.improve(sh)
	}
	return "", ""
}

// givesUpOwner reports whether a shard stops waiting for an owner that is not in the roster. Without a backup its pipeline fails then.
func (pl *placement) givesUpOwner(sh consensus.Shard) bool {
	backup := sh.Backup.Node
	if pl.p.Emitted(sh) { // The pipeline stays finished unless a node can finish it again.
		return slices.Contains(pl.takers, backup) && pl.answers(backup)
	}
	if h, _ := pl.p.Host(pl.role, backup); h.Leaving && len(pl.takers) == 0 { // All nodes stop, and the owner may be emitting its last rows.
		return false
	}
	return pl.s.GaveUp(sh.Owner.Node) || pl.admitted(backup) && pl.answers(backup)
}

// improve is next for a shard whose owner works, and that has no candidate. Shards move for balance one at a time.
func (pl *placement) improve(sh consensus.Shard) (consensus.ShardChangeKind, topology.NodeID) {
	owner, backup := sh.Owner.Node, sh.Backup.Node
	relieves := func(id topology.NodeID) bool {
		switch {
		case !slices.Contains(pl.takers, id):
			return false
		case pl.ephemeral(id) != pl.ephemeral(owner):
			return pl.ephemeral(owner)
		}
		return pl.owned[owner] >= pl.owned[id]+2 && !pl.p.Emitted(sh)
	}
	var (
		single  = pl.p.Copies(pl.role) == 1
		best    = pl.bestCopy(sh)
		farther = best != sh.Dropped && pl.distance(owner, best) > pl.distance(owner, backup)
		idlest  = pl.bestOwner(pl.outsiders(sh))
	)
	switch {
	case relieves(backup):
		return consensus.ShardSwap, backup
	case single && backup != "":
		if pl.answers(owner) {
			return consensus.ShardLost, backup // It has not failed, so it may get the shard again.
		}
	case !single && best != "" && (!pl.stays(sh, backup) || farther):
		return consensus.ShardCopy, best
	case relieves(idlest) && idlest != sh.Dropped && !pl.copying:
		return consensus.ShardCopy, idlest
	}
	return "", ""
}

func (pl *placement) admitted(id topology.NodeID) bool {
	_, in := pl.s.Node(id)
	return in
}

// ephemeral reports whether a node may vanish for good. It gets a replica only for want of other nodes, and then rather the copy.
func (pl *placement) ephemeral(id topology.NodeID) bool {
	n, _ := pl.s.Node(id)
	return n.Ephemeral()
}

// stays reports whether a node may keep its part in a shard.
func (pl *placement) stays(sh consensus.Shard, id topology.NodeID) bool {
	if _, offered := pl.p.Host(pl.role, id); offered {
		return slices.Contains(pl.takers, id)
	}
	return pl.admitted(id) && pl.waited(awaited{sh.Born, id}) < offerWait
}

// complete reports whether each shard can have an owner of its own, and all nodes of the role have made their offers.
func (pl *placement) complete() bool {
	whole := pl.p.Whole()
	return len(pl.takers) >= len(pl.p.ShardsOf(pl.role)) && !slices.ContainsFunc(pl.s.Roster, func(n topology.Node) bool {
		_, offered := pl.p.Host(pl.role, n.ID)
		return !offered && whole.ServedBy(n, pl.role)
	})
}

// outsiders returns the takers that have no replica of a shard.
func (pl *placement) outsiders(sh consensus.Shard) []topology.NodeID {
	return slices.DeleteFunc(slices.Clone(pl.takers), func(id topology.NodeID) bool { return id == sh.Owner.Node || id == sh.Backup.Node })
}

// bestOwner returns the node that owns least, or "".
func (pl *placement) bestOwner(among []topology.NodeID) topology.NodeID {
	return least(among, func(id topology.NodeID) []int {
		n, _ := pl.s.Node(id)
		return []int{penalty(n.Ephemeral()), pl.owned[id], penalty(!n.Disk), pl.others[id]}
	})
}

// bestCopy returns the node for a new copy of a shard, or "". Among equals it is the next after the owner, so that copies form a ring.
func (pl *placement) bestCopy(sh consensus.Shard) topology.NodeID {
	owner := sh.Owner.Node
	return least(pl.outsiders(sh), func(id topology.NodeID) []int {
		n, _ := pl.s.Node(id)
		return []int{penalty(id == sh.Dropped), penalty(n.Ephemeral()), -pl.distance(owner, id), penalty(!n.Disk), pl.copies[id], penalty(id < owner)}
	})
}

// distance is 2 for nodes in two zones, 1 for those on two machines, and otherwise 0.
func (pl *placement) distance(a, b topology.NodeID) int {
	switch here, there := pl.places[a], pl.places[b]; {
	case here.Zone != there.Zone && here.Zone != "" && there.Zone != "":
		return 2
	case here.Machine != there.Machine:
		return 1
	}
	return 0
}

// least returns the first node with the lowest costs, of which earlier ones weigh more. It returns "" if there are no nodes.
func least(ids []topology.NodeID, costs func(topology.NodeID) []int) topology.NodeID {
	if len(ids) == 0 {
		return ""
	}
	return slices.MinFunc(ids, func(a, b topology.NodeID) int { return slices.Compare(costs(a), costs(b)) })
}

func penalty(applies bool) int {
	if applies {
		return 1
	}
	return 0
}
