package state

import (
	"fmt"
	"slices"
	"strconv"

	"weir/topology"
)

// Which nodes have the keyed state of a role. The log is the configuration manager of PacificA (Lin, Yang, Zhang, Zhou, 2008), and keeps
// these invariants:
//
//   - Each change of a shard names the epoch that it has seen, and has no effect in another.
//   - Once a shard has a store, only its backup can become its owner.
//   - Only the candidate can become the backup.
//   - Only the owner holds the claim on the shard's output.

const (
	// kindRegroup has the pipeline in Name, the role in Role, and Changes.
	kindRegroup Kind = "regroup"

	// rulesShards is the first version of the rules that has shards.
	rulesShards = 3
)

// Replica is a copy of a shard. A node that has lost its disk has another Store, so it is not that replica any more.
type Replica struct {
	Node  topology.NodeID `json:"node"`
	Store uint64          `json:"store,omitempty"`
}

// Shard is a part of a role's slots, with the nodes that have its state. Born, Epoch and Term are indexes of entries.
type Shard struct {
	Role   string `json:"role"`
	Number int    `json:"number"`         // It counts from 0.
	Born   uint64 `json:"born"`           // A pipeline that starts over has shards with another one.
	Epoch  uint64 `json:"epoch"`          // It rises with each change.
	Term   uint64 `json:"term,omitempty"` // It rises with each new owner.

	Owner     Replica         `json:"owner,omitzero"`      // Its Store is 0 until ShardBind.
	Backup    Replica         `json:"backup,omitzero"`     // It has all that the owner has committed.
	Candidate topology.NodeID `json:"candidate,omitempty"` // It is catching up.

	// Dropped is the last backup or candidate that was dropped. Other nodes are tried first.
	Dropped topology.NodeID `json:"dropped,omitempty"`
	// Lost says that the last replica is gone, and the pipeline has failed.
	Lost bool `json:"lost,omitempty"`
}

// Partition returns the name of the claim on the shard's output.
func (sh Shard) Partition() string { return "shard-" + strconv.Itoa(sh.Number) }

// ShardOf returns the number of the shard that has a slot.
func ShardOf(slot, shards int) int { return slot % shards }

// shardCount returns how many shards a role gets.
func shardCount(r topology.Role) int {
	if r.Gather == topology.GatherOrder {
		return 1
	}
	return min(max(r.Nodes, 1), topology.Slots)
}

// ShardsOf returns the shards of a role by their numbers, or none. The caller must not change them.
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

// Spooled reports whether a whole role has begun with files on its nodes. It never gets shards.
func (p Pipeline) Spooled(role string) bool {
	return len(p.ShardsOf(role)) == 0 && slices.ContainsFunc(p.Claims, func(c Claim) bool { return c.Role == role })
}

// Copies returns how many nodes shall have each shard of a role, if the role has that many.
func (p Pipeline) Copies(role string) int {
	r, _ := p.Whole().Role(role)
	if n, _ := strconv.Atoi(r.Settings["copies"]); n == 1 {
		return 1
	}
	return 2
}

// Emitted reports whether a shard's input has ended, and all of its output is acked.
func (p Pipeline) Emitted(sh Shard) bool {
	c, _ := p.Claim(sh.Role, sh.Partition())
	return c.Done
}

// mayClaim reports whether a claim is that of its shard's owner, or its role has no shards.
func (p Pipeline) mayClaim(c Claim) bool {
	shards := p.ShardsOf(c.Role)
	return len(shards) == 0 || slices.ContainsFunc(shards, func(sh Shard) bool {
		return sh.Owner.Node == c.Holder && sh.Partition() == c.Partition
	})
}

// ShardChangeKind says what a ShardChange does with its Replica.
type ShardChangeKind string

// The kinds of ShardChange.
const (
	ShardPlace  ShardChangeKind = "place"  // It becomes the owner of a shard that has no store yet.
	ShardBind   ShardChangeKind = "bind"   // The first owner names its store, before it commits anything.
	ShardCopy   ShardChangeKind = "copy"   // It becomes the candidate.
	ShardCopied ShardChangeKind = "copied" // The owner says that the candidate has everything. That replaces the backup.
	ShardSwap   ShardChangeKind = "swap"   // The backup changes places with the owner.
	ShardDrop   ShardChangeKind = "drop"   // The backup or the candidate has failed, and is removed.
	ShardLost   ShardChangeKind = "lost"   // It is removed. An owner is followed by its backup, and without one the pipeline fails.
)

// ShardChange is a change of the nodes that have a shard.
type ShardChange struct {
	Kind    ShardChangeKind `json:"kind"`
	Number  int             `json:"number"`
	Epoch   uint64          `json:"epoch"`
	Replica Replica         `json:"replica"` // Only ShardBind and ShardCopied need its Store.

	// Candidate is the first candidate, for ShardPlace.
	Candidate topology.NodeID `json:"candidate,omitempty"`
}

// Regroup changes shards of a role. A change has no effect if its epoch is over, or if its replica has another part in the shard.
func Regroup(pipeline, role string, changes ...ShardChange) Command {
	return Command{Version: commandVersion, Kind: kindRegroup, Name: pipeline, Role: role, Changes: changes}
}

// after returns the shard with the nodes that a change gives it.
func (sh Shard) after(c ShardChange) Shard {
	id := c.Replica.Node
	if c.Epoch != sh.Epoch || id == "" || sh.Lost {
		return sh
	}
	var (
		bound   = sh.Owner.Store != 0
		owner   = id == sh.Owner.Node
		backup  = id == sh.Backup.Node
		removes = c.Kind == ShardDrop || c.Kind == ShardLost
	)
	switch {
	case c.Kind == ShardPlace && !bound && c.Candidate != id:
		sh.Owner = Replica{Node: id}
		sh.Candidate = c.Candidate
	case c.Kind == ShardBind && !bound && owner:
		sh.Owner = c.Replica
	case c.Kind == ShardCopy && !owner && !backup:
		sh.Candidate = id
	case c.Kind == ShardCopied && bound && id == sh.Candidate && c.Replica.Store != 0:
		sh.Backup = c.Replica
		sh.Candidate = ""
	case c.Kind == ShardSwap && backup:
		sh.Owner, sh.Backup = sh.Backup, sh.Owner
	case c.Kind == ShardLost && backup:
		sh.Backup = Replica{}
	case c.Kind == ShardDrop && backup:
		sh.Backup = Replica{}
		sh.Dropped = id
	case removes && id == sh.Candidate:
		sh.Candidate = ""
		sh.Dropped = id
	case c.Kind == ShardLost && owner && sh.Backup.Node != "":
		sh.Owner = sh.Backup
		sh.Backup = Replica{}
	case c.Kind == ShardLost && owner && bound:
		sh.Lost = true
	}
	return sh
}

// regroup carries out Regroup.
func (s *State) regroup(cmd Command) {
	p := s.editSharded(cmd.Name)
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
		sh := old.after(c)
		if sh == old {
			continue
		}
		if sh.Lost && p == s.Answers { // The roles ask again.
			sh = Shard{Role: sh.Role, Born: s.Index}
		}
		sh.Epoch = s.Index
		if sh.Owner.Node != old.Owner.Node {
			sh.Term = s.Index
			s.moveClaim(p, sh)
			s.Epoch++
		}
		if sh.Lost && p.Failed == nil {
			p.Failed = p.lossOf(sh)
		}
		shards[c.Number] = sh
	}
}

// lossOf returns the failure of a pipeline that has lost a shard.
func (p Pipeline) lossOf(sh Shard) *Failure {
	remedy := "weir apply starts the run again"
	if p.Owner != "" {
		remedy = "run this again"
	}
	return &Failure{fmt.Sprintf("role %s: the last copy of its state is lost with the disk of node %s: %s", sh.Role, sh.Owner.Node, remedy), 1}
}

// moveClaim gives the claim on a shard's output to its new owner, which fences the old one. The new owner finds out whether it is done.
func (s *State) moveClaim(p *Pipeline, sh Shard) {
	i, claimed := p.findClaim(sh.Role, sh.Partition())
	if !claimed {
		return
	}
	p.Claims = slices.Clone(p.Claims)
	c := &p.Claims[i]
	owner, _ := s.Node(sh.Owner.Node)
	c.Before = c.Number
	c.Number = s.Index
	c.Holder = sh.Owner.Node
	c.Boot = owner.Boot
	c.Done = false
}

// shardClaims names the claims of the shards that a Regroup changes.
func shardClaims(cmd Command) (claims []Claim) {
	for _, c := range cmd.Changes {
		claims = append(claims, Claim{Role: cmd.Role, Partition: Shard{Number: c.Number}.Partition()})
	}
	return claims
}

// checkShards returns an error if a role would have another number of shards than its state is divided into.
func (p Pipeline) checkShards() error {
	for _, r := range p.Roles {
		if n := len(p.ShardsOf(r.Name)); n > 0 && r.Kind == topology.KindWhole && n != shardCount(r) {
			return unsafef("pipeline %s: the state of role %s is divided for nodes: %d: keep that number, or start over with --from-start",
				p.Name, r.Name, n)
		}
	}
	return nil
}
