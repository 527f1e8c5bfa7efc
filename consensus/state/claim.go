package state

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"weir/topology"
)

// Which node reads which partition of a tap, and how far it is acked.

const (
	// claimsMax is how many partitions the taps of a cluster may have: for example 64 roles with 64 each.
	claimsMax = 4096
	// claimNamesMax and positionsMax limit the names of all partitions and all positions, in bytes. With both limits, a State
	// with base64 still fits into a frame.
	claimNamesMax = 2 << 20
	positionsMax  = 4 << 20
	// CheckpointsMax is how many checkpoints one command may have. With positions of 4 KiB and names as long as a path can
	// be (limits.h), they fit into an entry.
	CheckpointsMax = 64
)

// Claim says which node reads a partition of a tap, and how far it is acked. On watchers, Next and Position are as old as the
// claim.
type Claim struct {
	Role      string `json:"role"`
	Partition string `json:"partition"`        // contains the node's name if only that node sees the partition
	Shared    bool   `json:"shared,omitempty"` // all nodes of the role see it, and the leader assigns it

	Number uint64          `json:"number"`           // the index of the entry that assigned it, so it rises with each holder
	Before uint64          `json:"before,omitempty"` // Number of the claim before; 0 = there was none
	Holder topology.NodeID `json:"holder,omitempty"` // "" = nobody yet
	Boot   uint64          `json:"boot,omitempty"`   // of Holder

	Gen      uint64 `json:"gen"`                // the generation that Next belongs to
	Next     uint64 `json:"next,omitempty"`     // all records below are acked
	Position []byte `json:"position,omitempty"` // of record Next; if Next is 0, see Begin
	Done     bool   `json:"done,omitempty"`     // it was read to its end, and all records are acked

	// Delivered says that a run of a schedule has finished since it is Done, so no whole role owes a result for this generation.
	Delivered bool `json:"delivered,omitempty"`

	// Ledger says what the earlier generations have read, and may have a part of this one: all of it, if Done. Only the tap reads it.
	Ledger []byte `json:"ledger,omitempty"`

	// Heir is set by a restore, for a partition that only one node saw: first to Vacant, then to the owner that reads it on.
	Heir string `json:"heir,omitempty"`

	// All is only for the command Claims, which then has all partitions of the role. If the role already has another
	// partition, the claim is skipped.
	All bool `json:"all,omitempty"`
}

// Checkpoint says how far a partition is acked. Its fields are as in Claim; Claim is the Number.
type Checkpoint struct {
	Pipeline  string `json:"pipeline"`
	Role      string `json:"role"`
	Partition string `json:"partition"`
	Claim     uint64 `json:"claim"`
	Gen       uint64 `json:"gen"`
	Next      uint64 `json:"next"`
	Position  []byte `json:"position,omitempty"`
	Done      bool   `json:"done,omitempty"`
	Ledger    []byte `json:"ledger,omitempty"` // empty: the claim's stays
}

func (p Pipeline) Claim(role, partition string) (Claim, bool) {
	i, ok := p.findClaim(role, partition)
	if !ok {
		return Claim{}, false
	}
	return p.Claims[i], true
}

// Partitions returns the names of a role's partitions.
func (p Pipeline) Partitions(role string) []string {
	var names []string
	for _, c := range p.Claims {
		if c.Role == role {
			names = append(names, c.Partition)
		}
	}
	return names
}

func (p Pipeline) findClaim(role, partition string) (int, bool) {
	return slices.BinarySearchFunc(p.Claims, Claim{Role: role, Partition: partition}, func(a, b Claim) int {
		return cmp.Or(cmp.Compare(a.Role, b.Role), cmp.Compare(a.Partition, b.Partition))
	})
}

// Claims gives partitions of a pipeline's taps to their Holders. Number must be that of the present claim, or the claim is
// skipped; 0 means that there is none, and Gen and Shared are used too. A node claims the partitions that only it sees. The
// leader assigns the shared ones: a node reports one by a claim without a Holder.
func Claims(pipeline string, cs ...Claim) Command {
	return Command{Version: commandVersion, Kind: kindClaim, Name: pipeline, Claims: withoutLedgers(cs...)}
}

// Begin notes the Position behind the first record of a claim's generation, which identifies the input. It must be in the
// log before a record of that generation is sent.
func Begin(pipeline string, c Claim) Command {
	return Command{Version: commandVersion, Kind: kindBegin, Name: pipeline, Claims: withoutLedgers(c)}
}

// Checkpoints notes how far partitions are acked. A checkpoint counts if its claim and generation are the newest and if it is
// higher than the last one. Done counts for the newest claim and generation.
func Checkpoints(ms ...Checkpoint) Command {
	return Command{Version: commandVersion, Kind: kindCheckpoints, Checkpoints: ms}
}

// Reset makes a partition start again from its first record, with the same claim and a new generation.
func Reset(pipeline string, c Claim, gen uint64) Command {
	return Command{Version: commandVersion, Kind: kindReset, Name: pipeline, Claims: withoutLedgers(c), Gen: gen}
}

func (s *State) claim(name string, cs []Claim) error {
	old := s.editPipeline(name)
	if old == nil || old.Failed != nil {
		return fmt.Errorf("claim partitions of pipeline %s: the cluster runs none of that name", name)
	}
	p := *old
	p.Claims = slices.Clone(p.Claims)
	for _, c := range cs {
		if r, ok := p.Whole().Role(c.Role); !ok || !r.Kind.Reads() {
			return fmt.Errorf("claim %s: pipeline %s has no tap %s", c.Partition, name, c.Role)
		}
		if !p.mayClaim(c) {
			continue
		}
		goesOn, err := s.reviveFor(&p, c)
		if err != nil {
			return err
		}
		if !goesOn {
			continue
		}
		k, there := p.findClaim(c.Role, c.Partition)
		if role, _ := p.Role(c.Role); !there {
			if err := p.MayServe(role, c.Holder); err != nil {
				return err
			}
		}
		switch {
		case there && (p.Claims[k].Number != c.Number || c.Holder == ""):
			continue
		case there:
			held := &p.Claims[k]
			if held.Holder != "" {
				held.Before = held.Number
			}
			held.Number, held.Holder, held.Boot, held.Heir = s.Index, c.Holder, c.Boot, c.Heir
		case c.Number != 0:
			continue // the pipeline has failed and was applied again
		case c.All && slices.ContainsFunc(p.Claims, func(o Claim) bool { return o.Role == c.Role && !hasPartition(cs, o) }):
			continue // another node reported other partitions first
		default:
			if err := s.roomFor(p, c); err != nil {
				return err
			}
			c = Claim{Role: c.Role, Partition: c.Partition, Shared: c.Shared, Number: s.Index, Holder: c.Holder, Boot: c.Boot, Gen: c.Gen}
			p.Claims = slices.Insert(p.Claims, k, c)
		}
	}
	*old = p
	return nil
}

func hasPartition(cs []Claim, c Claim) bool {
	return slices.ContainsFunc(cs, func(o Claim) bool { return o.Role == c.Role && o.Partition == c.Partition })
}

// roomFor returns an error if the State has no room for one more partition. p is the pipeline after the change.
func (s *State) roomFor(p Pipeline, c Claim) error {
	n, names := 1, len(c.Role)+len(c.Partition)
	count := func(cs []Claim) {
		n += len(cs)
		for _, c := range cs {
			names += len(c.Role) + len(c.Partition)
		}
	}
	count(p.Claims)
	for _, other := range s.Pipelines {
		if other.Name != p.Name {
			count(other.Claims)
		}
	}
	switch {
	case n > claimsMax:
		return fmt.Errorf("claim %s: the taps of the cluster have %d partitions, the most that are remembered", c.Partition, claimsMax)
	case names > claimNamesMax:
		return fmt.Errorf("claim %s: the names of all partitions hold more than %d bytes", c.Partition, claimNamesMax)
	}
	return nil
}

// begin carries out Begin. If there is no room for the position, the claim has none.
func (s *State) begin(name string, cs []Claim) error {
	if len(cs) != 1 {
		return errors.New("begin a partition: none is named")
	}
	room := s.roomForPositions()
	c := s.claimFor(name, cs[0].Role, cs[0].Partition, cs[0].Number, cs[0].Gen)
	if c == nil {
		return fmt.Errorf("begin %s: it has another claim or generation by now", cs[0].Partition)
	}
	if c.Next == 0 && len(c.Position) == 0 && len(cs[0].Position) <= room {
		c.Position = cs[0].Position
	}
	return nil
}

func (s *State) reset(name string, cs []Claim, gen uint64) error {
	if len(cs) != 1 {
		return errors.New("reset a partition: none is named")
	}
	c := s.claimFor(name, cs[0].Role, cs[0].Partition, cs[0].Number, cs[0].Gen)
	if c == nil {
		return fmt.Errorf("reset %s: it has another claim or generation by now", cs[0].Partition)
	}
	c.Gen, c.Next, c.Position, c.Done = gen, 0, nil, false
	c.Delivered = false
	s.setLedger(c, cs[0].Ledger)
	return nil
}

// checkpoint applies Checkpoints. It reports whether a partition is done or has another ledger, which the nodes must learn at once.
func (s *State) checkpoint(ms []Checkpoint) (notify bool) {
	room := s.roomForPositions()
	for _, m := range ms {
		c := s.claimFor(m.Pipeline, m.Role, m.Partition, m.Claim, m.Gen)
		if c == nil {
			continue
		}
		if grows := len(m.Position) - len(c.Position); m.Next > c.Next && grows <= room {
			c.Next, c.Position = m.Next, m.Position
			room -= grows
		}
		notify = s.setLedger(c, m.Ledger) || notify || m.Done
		c.Done = c.Done || m.Done
	}
	return notify
}

// roomForPositions returns how many bytes the positions may still grow.
func (s *State) roomForPositions() int {
	room := positionsMax
	for _, p := range s.Pipelines {
		for _, c := range p.Claims {
			room -= len(c.Position)
		}
	}
	return room
}

// claimFor returns a claim to change, or nil if its number or generation is another. It copies the slices that contain the
// claim, so that the previous State does not change.
func (s *State) claimFor(pipeline, role, partition string, number, gen uint64) *Claim {
	p := s.editPipeline(pipeline)
	if p == nil {
		return nil
	}
	k, there := p.findClaim(role, partition)
	if !there || p.Claims[k].Number != number || p.Claims[k].Gen != gen {
		return nil
	}
	p.Claims = slices.Clone(p.Claims)
	return &p.Claims[k]
}

// checkpointsOf returns the checkpoints of the partitions in cs. Watchers need them, because they do not get the commands.
func (s *State) checkpointsOf(name string, cs []Claim) (ms []Checkpoint) {
	p, _ := s.Pipeline(name)
	for _, c := range cs {
		if c, ok := p.Claim(c.Role, c.Partition); ok && c.Next > 0 {
			ms = append(ms, Checkpoint{name, c.Role, c.Partition, c.Number, c.Gen, c.Next, c.Position, c.Done, nil})
		}
	}
	return ms
}

// claimsOf returns the claims in cs that belong to taps of p.
func claimsOf(p topology.Pipeline, cs []Claim) []Claim {
	return slices.DeleteFunc(slices.Clone(cs), func(c Claim) bool {
		r, stays := p.Role(c.Role)
		return !stays || !r.Kind.Reads()
	})
}

// Agreed returns the part of the State that is the same on all nodes. It has no checkpoints, because watchers do not get them.
func (s *State) Agreed() *State {
	n := *s
	n.Pipelines = slices.Clone(s.Pipelines)
	for i := range n.Pipelines {
		cs := slices.Clone(n.Pipelines[i].Claims)
		for k := range cs {
			cs[k].Next, cs[k].Position = 0, nil
		}
		n.Pipelines[i].Claims = cs
	}
	return &n
}
