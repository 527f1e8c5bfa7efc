package orchestrator

import (
	"cmp"
	"slices"
	"time"

	"weir/consensus/state"
	"weir/topology"
)

// shardPlanner decides which nodes should hold the shards of one stateful role. It does no I/O of its own. The
// orchestrator runs it in each iteration of its loop, and proposes the resulting changes to the Raft log.
//
// A node that can run the role and hold its shards says so in a log entry, called an offer. The node is then a host of the
// role, and Pipeline.Host returns its offer.
//
// Each shard has an owner, which serves it, and usually a backup, which has everything that the owner has committed. It
// may also have a candidate, a node that is still copying the state. Moving a shard takes several iterations:
//
//  1. ShardCopy makes the target the candidate.
//  2. When the copy is complete, the owner reports it, and the candidate becomes the backup.
//  3. ShardSwap exchanges owner and backup.
//
// A wrong decision costs time but never state, because the log allows only a backup to become the owner.
type shardPlanner struct {
	state     *state.State
	pipeline  state.Pipeline
	role      string
	locations map[topology.NodeID]topology.Place
	waitedFor func(pendingOffer) time.Duration // how long the leader has waited for a node's offer, or for all offers if no node is given
	// responds probes a node. Before a shard gives up a replica whose node has left the roster, the planner checks that the
	// other replica's node responds. Being in the roster does not prove that, because nodes that die together are evicted one
	// by one. If both are dead, the shard must keep both, since either may be the one that returns.
	responds func(topology.NodeID) bool

	// countLoad sets the remaining fields.
	eligible   []topology.NodeID       // the nodes that may receive replicas
	owned      map[topology.NodeID]int // number of this role's shards that each node owns
	backups    map[topology.NodeID]int // number of this role's shards for which it is the backup or the candidate
	otherOwned map[topology.NodeID]int // number of shards of other roles that it owns
	isCopying  bool                    // some shard of this role has a candidate
}

// planChanges returns at most one change for each shard. It updates the load counts as it goes, so that later decisions
// take earlier ones into account.
func (pl *shardPlanner) planChanges() (changes []state.ShardChange) {
	pl.countLoad()
	for _, sh := range pl.pipeline.ShardsOf(pl.role) {
		kind, id := pl.nextChange(sh)
		if id == "" {
			continue
		}
		c := state.ShardChange{Kind: kind, Number: sh.Number, Epoch: sh.Epoch, Replica: state.Replica{Node: id}}
		switch kind {
		case state.ShardPlace:
			if pl.pipeline.Copies(pl.role) > 1 { // Copies is the desired number of replicas. With more than one, choose the first candidate too.
				c.Candidate = pl.bestCopyTarget(state.Shard{Owner: c.Replica})
				pl.backups[c.Candidate]++
			}
			pl.owned[id]++
		case state.ShardSwap, state.ShardLost:
			if kind == state.ShardSwap || id == sh.Owner.Node {
				pl.owned[sh.Owner.Node]--
				pl.owned[sh.Backup.Node]++
			}
		case state.ShardCopy:
			pl.backups[id]++
			pl.isCopying = true
		}
		changes = append(changes, c)
	}
	return changes
}

// countLoad determines the eligible nodes, and counts their replicas. Ephemeral nodes are eligible only if there are
// too few others.
func (pl *shardPlanner) countLoad() {
	pl.eligible = pl.pipeline.EligibleHosts(pl.role) // the nodes that made an offer, and are neither draining nor ejected
	if persistent := slices.DeleteFunc(slices.Clone(pl.eligible), pl.isEphemeral); len(persistent) >= pl.pipeline.Copies(pl.role) {
		pl.eligible = persistent
	}
	pl.owned = make(map[topology.NodeID]int)
	pl.backups = make(map[topology.NodeID]int)
	pl.otherOwned = make(map[topology.NodeID]int)
	for _, sh := range pl.pipeline.ShardsOf(pl.role) {
		pl.owned[sh.Owner.Node]++
		pl.backups[cmp.Or(sh.Candidate, sh.Backup.Node)]++
		pl.isCopying = pl.isCopying || sh.Candidate != ""
	}
	for _, p := range pl.state.Pipelines {
		for _, sh := range p.Shards {
			if p.Name != pl.pipeline.Name || sh.Role != pl.role {
				pl.otherOwned[sh.Owner.Node]++
			}
		}
	}
}

// nextChange returns the most urgent change for a shard, and the node that it applies to. An empty node ID means that
// there is nothing to do. Besides ShardCopy and ShardSwap, the changes are:
//
//   - ShardPlace sets the owner. It is possible only until an owner has created the shard's key-value store.
//   - ShardDrop removes a backup or candidate that has failed. Its node is recorded in sh.Dropped, and is then avoided.
//   - ShardLost removes a replica without recording its node. If that replica is the owner, the backup succeeds it.
//     Despite the name, the shard itself is lost (sh.Lost) only if no replica remains.
func (pl *shardPlanner) nextChange(sh state.Shard) (state.ShardChangeKind, topology.NodeID) {
	owner, backup := sh.Owner.Node, sh.Backup.Node
	hasStore, ownerStays := sh.Owner.Store != 0, pl.mayKeepReplica(sh, owner)
	switch {
	case sh.Lost, pl.pipeline.Obsolete(sh): // The last replica is lost, or the state will never be needed again.
	case hasStore && !pl.inRoster(owner):
		if pl.shouldAbandonOwner(sh) {
			return state.ShardLost, owner
		}
	case pl.pipeline.Failed != nil: // The nodes of a failed pipeline do not copy state.
	case !hasStore:
		// The first placement waits for the offers of all nodes of the role, up to a timeout. The wait is tracked under sh.CreatedIndex,
		// the log index at which the role's shards were created, which is the same for all of them.
		if !ownerStays && (owner != "" || pl.readyForFirstPlacement() || pl.waitedFor(pendingOffer{shardSetID: sh.CreatedIndex}) >= initialPlacementTimeout) {
			return state.ShardPlace, pl.bestOwner(pl.eligible)
		}
	case backup != "" && !pl.inRoster(backup):
		if pl.responds(owner) {
			return state.ShardDrop, backup
		}
	case sh.Candidate != "" && !pl.mayKeepReplica(sh, sh.Candidate):
		return state.ShardDrop, sh.Candidate
	case !ownerStays && slices.Contains(pl.eligible, backup):
		return state.ShardSwap, backup
	case sh.Candidate != "":
	case !ownerStays:
		return state.ShardCopy, pl.bestCopyTarget(sh)
	default:
		return pl.nextRebalanceChange(sh)
	}
	return "", ""
}

// shouldAbandonOwner reports whether a shard should stop waiting for an owner that is no longer in the roster, the
// log's list of nodes. If the shard has no backup, its pipeline then fails.
func (pl *shardPlanner) shouldAbandonOwner(sh state.Shard) bool {
	backup := sh.Backup.Node
	// Emitted means that the shard's input has ended and all its output is acked. Giving up the owner could then only turn a
	// finished pipeline into a failed one, so do it only if the backup can take over.
	if pl.pipeline.Emitted(sh) {
		return slices.Contains(pl.eligible, backup) && pl.responds(backup)
	}
	// If the backup is draining (Leaving) and no node is eligible, all nodes are stopping. The owner has then left the roster
	// in an orderly way, and may still be emitting its last output.
	if h, _ := pl.pipeline.Host(pl.role, backup); h.Leaving && len(pl.eligible) == 0 {
		return false
	}
	// Stop waiting if the owner was declared lost, or if a live backup can take over.
	return pl.state.GaveUp(sh.Owner.Node) || pl.inRoster(backup) && pl.responds(backup)
}

// nextRebalanceChange is the case of nextChange for a shard with a healthy owner and no candidate. It restores the
// desired number of replicas, moves the backup to another failure domain, and evens out ownership. Only one shard at a
// time is copied for the sake of balance.
func (pl *shardPlanner) nextRebalanceChange(sh state.Shard) (state.ShardChangeKind, topology.NodeID) {
	owner, backup := sh.Owner.Node, sh.Backup.Node
	isBetterOwner := func(id topology.NodeID) bool {
		switch {
		case !slices.Contains(pl.eligible, id):
			return false
		case pl.isEphemeral(id) != pl.isEphemeral(owner):
			return pl.isEphemeral(owner)
		}
		return pl.owned[owner] >= pl.owned[id]+2 && !pl.pipeline.Emitted(sh)
	}
	var (
		singleReplica = pl.pipeline.Copies(pl.role) == 1
		best          = pl.bestCopyTarget(sh)
		// Prefer a backup that is farther from the owner, unless that node has recently failed as a replica (sh.Dropped).
		bestIsFarther = best != sh.Dropped && pl.distance(owner, best) > pl.distance(owner, backup)
		leastLoaded   = pl.bestOwner(pl.nodesWithoutReplica(sh))
	)
	switch {
	case isBetterOwner(backup):
		return state.ShardSwap, backup
	case singleReplica && backup != "":
		if pl.responds(owner) {
			return state.ShardLost, backup // Remove the surplus backup. Unlike after ShardDrop, its node is not avoided later.
		}
	case !singleReplica && best != "" && (!pl.mayKeepReplica(sh, backup) || bestIsFarther):
		return state.ShardCopy, best
	case isBetterOwner(leastLoaded) && leastLoaded != sh.Dropped && !pl.isCopying:
		return state.ShardCopy, leastLoaded
	}
	return "", ""
}

func (pl *shardPlanner) inRoster(id topology.NodeID) bool {
	_, ok := pl.state.Node(id)
	return ok
}

// isEphemeral reports whether a node may disappear for good. Such a node gets a replica only if there are too few other
// nodes, and then preferably the backup.
func (pl *shardPlanner) isEphemeral(id topology.NodeID) bool {
	n, _ := pl.state.Node(id)
	return n.Ephemeral()
}

// mayKeepReplica reports whether a node may remain the owner, backup or candidate of a shard. A node that has made no
// offer yet, for example after a restart, may do so for hostOfferTimeout.
func (pl *shardPlanner) mayKeepReplica(sh state.Shard, id topology.NodeID) bool {
	if _, offered := pl.pipeline.Host(pl.role, id); offered {
		return slices.Contains(pl.eligible, id)
	}
	return pl.inRoster(id) && pl.waitedFor(pendingOffer{sh.CreatedIndex, id}) < hostOfferTimeout
}

// readyForFirstPlacement reports whether there are enough eligible nodes to give each shard its own owner, and every node
// of the role has made its offer.
func (pl *shardPlanner) readyForFirstPlacement() bool {
	graph := pl.pipeline.WithDraining() // includes the roles that are draining
	return len(pl.eligible) >= len(pl.pipeline.ShardsOf(pl.role)) && !slices.ContainsFunc(pl.state.Roster, func(n topology.Node) bool {
		_, offered := pl.pipeline.Host(pl.role, n.ID)
		return !offered && graph.ServedBy(n, pl.role)
	})
}

// nodesWithoutReplica returns the eligible nodes that are neither the owner nor the backup of a shard.
func (pl *shardPlanner) nodesWithoutReplica(sh state.Shard) []topology.NodeID {
	return slices.DeleteFunc(slices.Clone(pl.eligible), func(id topology.NodeID) bool { return id == sh.Owner.Node || id == sh.Backup.Node })
}

// bestOwner returns the node that is best suited to own another shard, or "". Persistent nodes come before ephemeral
// ones, and then the node that owns the fewest shards wins.
func (pl *shardPlanner) bestOwner(among []topology.NodeID) topology.NodeID {
	return cheapestNode(among, func(id topology.NodeID) []int {
		n, _ := pl.state.Node(id)
		return []int{penalty(n.Ephemeral()), pl.owned[id], penalty(!n.Disk), pl.otherOwned[id]}
	})
}

// bestCopyTarget returns the best node for a new replica of a shard, or "". Among equals it picks the next ID after the
// owner's, so that the replicas form a ring.
func (pl *shardPlanner) bestCopyTarget(sh state.Shard) topology.NodeID {
	owner := sh.Owner.Node
	return cheapestNode(pl.nodesWithoutReplica(sh), func(id topology.NodeID) []int {
		n, _ := pl.state.Node(id)
		return []int{penalty(id == sh.Dropped), penalty(n.Ephemeral()), -pl.distance(owner, id), penalty(!n.Disk), pl.backups[id], penalty(id < owner)}
	})
}

// distance returns 2 for nodes in different zones, 1 for nodes on different machines, and 0 otherwise.
func (pl *shardPlanner) distance(a, b topology.NodeID) int {
	switch locA, locB := pl.locations[a], pl.locations[b]; {
	case locA.Zone != locB.Zone && locA.Zone != "" && locB.Zone != "":
		return 2
	case locA.Machine != locB.Machine:
		return 1
	}
	return 0
}

// cheapestNode returns the first node with the lowest costs, compared lexicographically, or "" if ids is empty.
func cheapestNode(ids []topology.NodeID, costs func(topology.NodeID) []int) topology.NodeID {
	if len(ids) == 0 {
		return ""
	}
	return slices.MinFunc(ids, func(a, b topology.NodeID) int { return slices.Compare(costs(a), costs(b)) })
}

// penalty converts a condition to a cost of 0 or 1.
func penalty(applies bool) int {
	if applies {
		return 1
	}
	return 0
}
