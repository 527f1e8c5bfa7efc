package state

import (
	"fmt"
	"slices"
	"strconv"

	"weir/internal/failure/reasoncode"
	"weir/topology"
)

// A stateful role stores its keyed state in shards, with primary-backup replication. This file records which nodes hold
// each shard. The Raft log acts as the configuration manager of PacificA (Lin, Yang, Zhang, Zhou, 2008).
//
// A shard has an owner (the primary), at most one backup, and at most one candidate, which is catching up in order to
// become the backup. Each node keeps its shards in a key-value store that has an ID. Before a shard's first owner commits
// any data, it records that ID in the log. From then on, the shard is called bound. The invariants are:
//
//   - Each change names the shard epoch that its proposer has seen, and has no effect in any other epoch.
//   - Once a shard is bound, only its backup can become its owner.
//   - Only the candidate can become the backup.
//   - Only the owner holds the claim on the shard's output. The claim is the fencing token for emitting results.

const (
	// kindChangeReplicas uses Command.Name (the pipeline), Role and Changes.
	kindChangeReplicas Kind = "regroup"
)

// Replica identifies a copy of a shard. A node that loses its disk gets a new Store ID, and so ceases to be that replica.
type Replica struct {
	Node  topology.NodeID `json:"node"`
	Store uint64          `json:"store,omitempty"`
}

// Shard is a subset of a role's slots (the hash buckets of record keys), together with the nodes that hold its state.
type Shard struct {
	Role         string `json:"role"`
	Number       int    `json:"number"`         // counts from 0
	CreatedIndex uint64 `json:"born"`           // log index at which the shard was created; changes if the pipeline is restarted from scratch
	Epoch        uint64 `json:"epoch"`          // log index of the last change
	Term         uint64 `json:"term,omitempty"` // log index of the last change of owner; not a Raft term

	Owner     Replica         `json:"owner,omitzero"`      // its Store is 0 until ShardBind
	Backup    Replica         `json:"backup,omitzero"`     // has everything that the owner has committed
	Candidate topology.NodeID `json:"candidate,omitempty"` // is catching up with the owner

	// Dropped is the backup or candidate that was most recently removed for failing. Placement prefers other nodes.
	Dropped topology.NodeID `json:"dropped,omitempty"`
	// Lost means that the last replica is lost, and that the pipeline has failed as a result.
	Lost bool `json:"lost,omitempty"`
}

// Partition returns the partition name under which the shard's output is claimed.
func (sh Shard) Partition() string { return "shard-" + strconv.Itoa(sh.Number) }

// ShardOf returns the number of the shard that contains a slot.
func ShardOf(slot, shards int) int { return slot % shards }

// shardCount returns the number of shards to create for a role. An ordered role has only one.
func shardCount(r topology.Role) int {
	if r.Assembly == topology.AssemblyOrder { // an ordered role
		return 1
	}
	return min(max(r.Nodes, 1), topology.Slots)
}

// ShardsOf returns the shards of a role, indexed by number, or nil. The caller must not modify them.
func (p Pipeline) ShardsOf(role string) []Shard {
	first := slices.IndexFunc(p.Shards, func(sh Shard) bool { return sh.Role == role })
	if first < 0 {
		return nil
	}
	end := first
	for end < len(p.Shards) && p.Shards[end].Role == role {
		end++
	}
	return p.Shards[first:end:end]
}

// Spooled reports whether a whole-input role has begun to use local spool files instead of shards. A role that has started
// has claims on its output, so claims without shards imply spool files. Such a role never gets shards.
func (p Pipeline) Spooled(role string) bool {
	return len(p.ShardsOf(role)) == 0 && slices.ContainsFunc(p.Claims, func(c Claim) bool { return c.Role == role })
}

// Copies returns the desired number of replicas of each shard of a role. A role with too few nodes has fewer.
func (p Pipeline) Copies(role string) int {
	r, _ := p.WithDraining().Role(role)
	if n, _ := strconv.Atoi(r.Settings["copies"]); n == 1 {
		return 1
	}
	return 2
}

// Emitted reports whether a shard has emitted all its results: its input has ended, and all of its output is acked.
func (p Pipeline) Emitted(sh Shard) bool {
	c, _ := p.Claim(sh.Role, sh.Partition())
	return c.Done
}

// allowsClaim reports whether c comes from the owner of the shard that it names. It is true for roles without shards.
func (p Pipeline) allowsClaim(c Claim) bool {
	shards := p.ShardsOf(c.Role)
	return len(shards) == 0 || slices.ContainsFunc(shards, func(sh Shard) bool {
		return sh.Owner.Node == c.Holder && sh.Partition() == c.Partition
	})
}

// ShardChangeKind determines what a ShardChange does with the replica that it names.
type ShardChangeKind string

// The kinds of ShardChange. In their comments, "it" is the replica that the change names.
const (
	ShardPlace  ShardChangeKind = "place"  // make it the owner of a shard that has no store yet
	ShardBind   ShardChangeKind = "bind"   // record the first owner's store, before the owner commits anything
	ShardCopy   ShardChangeKind = "copy"   // make it the candidate
	ShardCopied ShardChangeKind = "copied" // the owner reports that the candidate has caught up; it replaces the backup
	ShardSwap   ShardChangeKind = "swap"   // swap the backup with the owner
	ShardDrop   ShardChangeKind = "drop"   // remove a failed backup or candidate
	ShardLost   ShardChangeKind = "lost"   // remove it for good; a lost owner is replaced by the backup, or else the pipeline fails
)

// ShardChange is one change to the replica set of a shard.
type ShardChange struct {
	Kind    ShardChangeKind `json:"kind"`
	Number  int             `json:"number"`
	Epoch   uint64          `json:"epoch"`
	Replica Replica         `json:"replica"` // only ShardBind and ShardCopied use its Store

	// Candidate is the initial candidate. Only ShardPlace uses it.
	Candidate topology.NodeID `json:"candidate,omitempty"`
}

// Regroup returns a command that changes the replica sets of a role's shards. A change has no effect if its epoch is
// outdated, or if it does not apply to its replica, such as a ShardSwap of a node that is not the backup.
func Regroup(pipeline, role string, changes ...ShardChange) Command {
	return Command{Version: commandVersion, Kind: kindChangeReplicas, Name: pipeline, Role: role, Changes: changes}
}

// withChange returns the shard with c applied to its replica set. If c is stale or invalid, the shard is unchanged.
func (sh Shard) withChange(c ShardChange) Shard {
	id := c.Replica.Node
	if c.Epoch != sh.Epoch || id == "" || sh.Lost {
		return sh
	}
	var (
		bound     = sh.Owner.Store != 0
		isOwner   = id == sh.Owner.Node
		isBackup  = id == sh.Backup.Node
		isRemoval = c.Kind == ShardDrop || c.Kind == ShardLost
	)
	switch {
	case c.Kind == ShardPlace && !bound && c.Candidate != id:
		sh.Owner = Replica{Node: id}
		sh.Candidate = c.Candidate
	case c.Kind == ShardBind && !bound && isOwner:
		sh.Owner = c.Replica
	case c.Kind == ShardCopy && !isOwner && !isBackup:
		sh.Candidate = id
	case c.Kind == ShardCopied && bound && id == sh.Candidate && c.Replica.Store != 0:
		sh.Backup = c.Replica
		sh.Candidate = ""
	case c.Kind == ShardSwap && isBackup:
		sh.Owner, sh.Backup = sh.Backup, sh.Owner
	case c.Kind == ShardLost && isBackup:
		sh.Backup = Replica{}
	case c.Kind == ShardDrop && isBackup:
		sh.Backup = Replica{}
		sh.Dropped = id
	case isRemoval && id == sh.Candidate:
		sh.Candidate = ""
		sh.Dropped = id
	case c.Kind == ShardLost && isOwner && sh.Backup.Node != "":
		sh.Owner = sh.Backup
		sh.Backup = Replica{}
	case c.Kind == ShardLost && isOwner && bound:
		sh.Lost = true
	}
	return sh
}

// applyReplicaChanges applies Regroup. Each effective change starts a new epoch, and a change of owner also starts a new
// term.
func (s *State) applyReplicaChanges(cmd Command) {
	p := s.mutableShardedPipeline(cmd.Name) // a writable copy of the pipeline, or of the response cache, which is stored like one
	if p == nil {
		return
	}
	p.Shards = slices.Clone(p.Shards)
	shards := p.ShardsOf(cmd.Role)
	for _, c := range cmd.Changes {
		if c.Number < 0 || c.Number >= len(shards) {
			continue
		}
		old := shards[c.Number]
		sh := old.withChange(c)
		if sh == old {
			continue
		}
		// The response cache (State.ResponseCache) has shards too. Losing one fails no pipeline, since roles can repeat
		// their requests, so an empty shard replaces it.
		if sh.Lost && p == s.ResponseCache {
			sh = Shard{Role: sh.Role, CreatedIndex: s.Index}
		}
		sh.Epoch = s.Index
		if sh.Owner.Node != old.Owner.Node {
			sh.Term = s.Index
			s.transferClaim(p, sh)
			s.Epoch++ // This is the cluster's epoch, not the shard's: the links must follow the new owner.
		}
		if sh.Lost && p.Failed == nil {
			p.Failed = p.shardLossFailure(sh)
		}
		shards[c.Number] = sh
	}
}

// shardLossFailure returns the Failure of a pipeline that has lost the last replica of sh.
func (p Pipeline) shardLossFailure(sh Shard) *Failure {
	hint := "weir apply starts the run again"
	if p.Owner != "" { // A pipeline's Owner, unlike a shard's, is the node of a command that runs the pipeline once.
		hint = "run this again"
	}
	// The 1 is the exit code.
	reason := fmt.Sprintf("role %s: the last copy of its state is lost with the disk of node %s: %s", sh.Role, sh.Owner.Node, hint)
	return &Failure{Reason: reason, ExitCode: 1}
}

// transferClaim gives the claim on a shard's output to its new owner, which fences the previous owner. It clears the
// claim's flag Done, which says that the output is complete, because the new owner determines that for itself.
func (s *State) transferClaim(p *Pipeline, sh Shard) {
	i, claimed := p.findClaim(sh.Role, sh.Partition())
	if !claimed {
		return
	}
	p.Claims = slices.Clone(p.Claims)
	c := &p.Claims[i]
	owner, _ := s.Node(sh.Owner.Node)
	c.PreviousNumber = c.Number // Before is the number of the previous claim
	c.Number = s.Index
	c.Holder = sh.Owner.Node
	c.Boot = owner.Boot
	c.Done = false
}

// shardClaims returns the role and partition of the claim on each shard that a Regroup command changes.
func shardClaims(cmd Command) (claims []Claim) {
	for _, c := range cmd.Changes {
		claims = append(claims, Claim{Role: cmd.Role, Partition: Shard{Number: c.Number}.Partition()})
	}
	return claims
}

// checkShardCounts returns an error if a role's definition calls for a different number of shards than it already has.
func (p Pipeline) checkShardCounts() error {
	for _, r := range p.Roles {
		if n := len(p.ShardsOf(r.Name)); n > 0 && r.Kind == topology.KindWhole && n != shardCount(r) {
			return reasoncode.Wrap(reasoncode.NeedsFromStart,
				unsafeErrorf("pipeline %s: the state of role %s is divided for nodes: %d: keep that number, or start over with --from-start",
					p.Name, r.Name, n))
		}
	}
	return nil
}
