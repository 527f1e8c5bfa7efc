package state

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"weir/topology"
)

// A claim records which node reads a partition of a tap, and how far that partition has been acked.
//
//  1. A Claims command assigns the partition to a node. The claim's Number is the index of that log entry.
//  2. Before the reader sends the first record, it proposes a Begin command with the position at which that record
//     ends. Positions identify the input, so a later reader can tell whether it has been replaced.
//  3. As acks arrive, the reader proposes Checkpoints commands.
//  4. If the input has to be read from its start again, Reset begins a new generation of the partition.
//
// The claim number always increases, and serves as a fencing token. Every command names the claim that it expects, so
// a delayed command from a previous holder has no effect.
//
// Observers, the non-voting nodes that follow the log, do not receive the checkpoints that merely advance a position.
// The outcome of other commands therefore must not depend on those. An observer catches up on a partition's checkpoint
// when the partition is claimed, when it becomes done, and when it gets a new read history.

const (
	// maxClaims is the maximum number of partitions across all taps of a cluster, for example 64 roles with 64 each.
	maxClaims = 4096
	// maxClaimNameBytes and maxTotalPositionBytes limit the total size of all partition names and of all positions. They
	// keep a State, with its positions in base64, small enough for one consensus message.
	maxClaimNameBytes     = 2 << 20
	maxTotalPositionBytes = 4 << 20
	// CheckpointsMax is the maximum number of checkpoints in one command. That many fit into a log entry, even with
	// positions of 4 KiB and names as long as the longest file path (PATH_MAX).
	CheckpointsMax = 64
)

// Claim records the current reader of a partition, and its checkpoint. On observers, Next and Position may be as old as
// the last assignment of the partition.
type Claim struct {
	Role      string `json:"role"`
	Partition string `json:"partition"`        // includes the node name if the partition is local to one node
	Shared    bool   `json:"shared,omitempty"` // all nodes of the role can read the partition, so the leader picks one

	Number         uint64          `json:"number"`           // fencing token: the index of the assigning entry
	PreviousNumber uint64          `json:"before,omitempty"` // the Number that the claim had under its previous holder; 0 if there was none
	Holder         topology.NodeID `json:"holder,omitempty"` // the reader; "" if unassigned
	Boot           uint64          `json:"boot,omitempty"`   // incarnation of Holder

	Gen      uint64 `json:"gen"`                // generation that Next belongs to
	Next     uint64 `json:"next,omitempty"`     // all records with lower sequence numbers are acked
	Position []byte `json:"position,omitempty"` // where record Next starts; while Next is 0, the position that Begin stored
	Done     bool   `json:"done,omitempty"`     // the partition was read to its end and is fully acked

	// Delivered applies to a pipeline that runs on a cron schedule. It means that a run has finished since the partition
	// became Done. Whole-input roles emit their results before a run finishes, so none still holds this generation's input.
	Delivered bool `json:"delivered,omitempty"`

	// ReadHistory describes what earlier generations have read of the partition. It may also cover part of the current
	// generation, and covers all of it if Done is set. Only the tap interprets it.
	ReadHistory []byte `json:"ledger,omitempty"`

	// Successor names the node that took over this partition after the cluster was restored from a backup. A partition that
	// is local to one node is called NODE:NAME, and the nodes of a restored cluster may have other names. Successor is the
	// NODE prefix of the new reader. Until a node takes over, Successor is the placeholder Vacant.
	Successor string `json:"heir,omitempty"`

	// All is used only in a Claims command, and means that the command lists all partitions of the role. The claim is
	// skipped if the role already has a partition that is not in the list.
	All bool `json:"all,omitempty"`
}

// Checkpoint reports how far a partition has been acked. Its fields mean the same as those of Claim, and the field
// Claim holds the claim's Number.
type Checkpoint struct {
	Pipeline    string `json:"pipeline"`
	Role        string `json:"role"`
	Partition   string `json:"partition"`
	Claim       uint64 `json:"claim"`
	Gen         uint64 `json:"gen"`
	Next        uint64 `json:"next"`
	Position    []byte `json:"position,omitempty"`
	Done        bool   `json:"done,omitempty"`
	ReadHistory []byte `json:"ledger,omitempty"` // if empty, the claim keeps its read history
}

// Claim returns the claim on a partition of a role, if there is one.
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

// Claims returns a command that assigns each listed partition to the Holder given for it. An element of claims is
// skipped unless its Number equals the one that the State has for the partition. Number 0 adds a partition that has no
// claim yet, and only then are Gen and Shared used.
//
// A node claims its local partitions itself. The leader assigns the shared ones, which a node reports by a claim
// without a Holder.
func Claims(pipeline string, claims ...Claim) Command {
	return Command{Version: commandVersion, Kind: kindClaim, Name: pipeline, Claims: withoutReadHistory(claims...)}
}

// Begin returns a command that stores the Position after the first record of a generation. That position identifies
// the input, and must be committed before any record of the generation is sent.
func Begin(pipeline string, c Claim) Command {
	return Command{Version: commandVersion, Kind: kindBeginGeneration, Name: pipeline, Claims: withoutReadHistory(c)}
}

// Checkpoints returns a command that advances the checkpoints of partitions. A checkpoint is ignored unless its claim
// number and generation are current. Its position is stored only if it is ahead of the stored one, while Done always
// takes effect.
func Checkpoints(checkpoints ...Checkpoint) Command {
	return Command{Version: commandVersion, Kind: kindCheckpoints, Checkpoints: checkpoints}
}

// Reset returns a command that restarts a partition from its first record. The claim is kept, and the generation
// becomes gen.
func Reset(pipeline string, c Claim, gen uint64) Command {
	return Command{Version: commandVersion, Kind: kindResetPartition, Name: pipeline, Claims: withoutReadHistory(c), Gen: gen}
}

// applyClaims applies a Claims command to the named pipeline.
func (s *State) applyClaims(name string, claims []Claim) error {
	target := s.mutablePipeline(name)
	if target == nil || target.Failed != nil { // Failed is the pipeline's fatal error
		return fmt.Errorf("claim partitions of pipeline %s: the cluster runs none of that name", name)
	}
	p := *target
	p.Claims = slices.Clone(p.Claims)
	for _, c := range claims {
		// Only a source role has partitions. One that an update has removed keeps them while it drains.
		if r, ok := p.WithDraining().Role(c.Role); !ok || !r.Kind.IsSource() {
			return fmt.Errorf("claim %s: pipeline %s has no tap %s", c.Partition, name, c.Role)
		}
		// A role with shards has one partition for the output of each shard, and only the shard's owner may claim it.
		if !p.allowsClaim(c) {
			continue
		}
		// If the partition's input had disappeared, its claim was moved to a list of retired claims, with its checkpoint.
		// reviveForClaim moves it back. A node that was declared lost may not do that until it restarts, and gets false.
		mayClaim, err := s.reviveForClaim(&p, c)
		if err != nil {
			return err
		}
		if !mayClaim {
			continue
		}
		i, exists := p.findClaim(c.Role, c.Partition)
		if role, _ := p.Role(c.Role); !exists {
			// Some roles, such as whole-input roles, are tied to a fixed number of nodes. Once such a role has all of them, no
			// other node may add a partition to it.
			if err := p.MayServe(role, c.Holder); err != nil {
				return err
			}
		}
		switch {
		case exists && (p.Claims[i].Number != c.Number || c.Holder == ""):
			continue // stale claim number, or only a report of a partition that is already known
		case exists:
			current := &p.Claims[i]
			if current.Holder != "" {
				current.PreviousNumber = current.Number
			}
			current.Number, current.Holder, current.Boot, current.Successor = s.Index, c.Holder, c.Boot, c.Successor
		case c.Number != 0:
			continue // the claim no longer exists, because the pipeline failed and the user deployed it again
		case c.All && slices.ContainsFunc(p.Claims, func(o Claim) bool { return o.Role == c.Role && !hasPartition(claims, o) }):
			continue // another node has already reported a different set of partitions
		default:
			if err := s.checkClaimCapacity(p, c); err != nil {
				return err
			}
			c = Claim{Role: c.Role, Partition: c.Partition, Shared: c.Shared, Number: s.Index, Holder: c.Holder, Boot: c.Boot, Gen: c.Gen}
			p.Claims = slices.Insert(p.Claims, i, c)
		}
	}
	*target = p
	return nil
}

func hasPartition(claims []Claim, c Claim) bool {
	return slices.ContainsFunc(claims, func(o Claim) bool { return o.Role == c.Role && o.Partition == c.Partition })
}

// checkClaimCapacity returns an error if adding c would exceed the cluster-wide limits on claims. p is c's pipeline,
// including the changes that the current command has made so far.
func (s *State) checkClaimCapacity(p Pipeline, c Claim) error {
	total, nameBytes := 1, len(c.Role)+len(c.Partition)
	count := func(claims []Claim) {
		total += len(claims)
		for _, c := range claims {
			nameBytes += len(c.Role) + len(c.Partition)
		}
	}
	count(p.Claims)
	for _, other := range s.Pipelines {
		if other.Name != p.Name {
			count(other.Claims)
		}
	}
	switch {
	case total > maxClaims:
		return fmt.Errorf("claim %s: the taps of the cluster have %d partitions, the most that are remembered", c.Partition, maxClaims)
	case nameBytes > maxClaimNameBytes:
		return fmt.Errorf("claim %s: the names of all partitions hold more than %d bytes", c.Partition, maxClaimNameBytes)
	}
	return nil
}

// applyBegin applies Begin. If the position would exceed maxTotalPositionBytes, the claim is left without one.
func (s *State) applyBegin(name string, claims []Claim) error {
	if len(claims) != 1 {
		return errors.New("begin a partition: none is named")
	}
	freeBytes := s.freePositionBytes()
	c := s.mutableClaim(name, claims[0].Role, claims[0].Partition, claims[0].Number, claims[0].Gen)
	if c == nil {
		return fmt.Errorf("begin %s: it has another claim or generation by now", claims[0].Partition)
	}
	if c.Next == 0 && len(c.Position) == 0 && len(claims[0].Position) <= freeBytes {
		c.Position = claims[0].Position
	}
	return nil
}

func (s *State) applyReset(name string, claims []Claim, gen uint64) error {
	if len(claims) != 1 {
		return errors.New("reset a partition: none is named")
	}
	c := s.mutableClaim(name, claims[0].Role, claims[0].Partition, claims[0].Number, claims[0].Gen)
	if c == nil {
		return fmt.Errorf("reset %s: it has another claim or generation by now", claims[0].Partition)
	}
	c.Gen, c.Next, c.Position, c.Done = gen, 0, nil, false
	c.Delivered = false
	// Reset leaves ReadHistory empty, which keeps the stored read history. Continue, a variant of Reset, supplies a new
	// one.
	s.setReadHistory(c, claims[0].ReadHistory)
	return nil
}

// applyCheckpoints applies Checkpoints. It reports whether a partition became done or got a new read history. All
// nodes, including observers, must be notified of that immediately.
func (s *State) applyCheckpoints(checkpoints []Checkpoint) (notify bool) {
	freeBytes := s.freePositionBytes()
	for _, cp := range checkpoints {
		c := s.mutableClaim(cp.Pipeline, cp.Role, cp.Partition, cp.Claim, cp.Gen)
		if c == nil {
			continue
		}
		if growth := len(cp.Position) - len(c.Position); cp.Next > c.Next && growth <= freeBytes {
			c.Next, c.Position = cp.Next, cp.Position
			freeBytes -= growth
		}
		// Store the read history. Done always notifies, even if the partition was done before.
		notify = s.setReadHistory(c, cp.ReadHistory) || notify || cp.Done
		c.Done = c.Done || cp.Done
	}
	return notify
}

// freePositionBytes returns the number of bytes by which all stored positions together may still grow.
func (s *State) freePositionBytes() int {
	free := maxTotalPositionBytes
	for _, p := range s.Pipelines {
		for _, c := range p.Claims {
			free -= len(c.Position)
		}
	}
	return free
}

// mutableClaim returns a writable claim, or nil if none matches the number and generation. It clones the slices that
// contain the claim, so that the previous State is not modified.
func (s *State) mutableClaim(pipeline, role, partition string, number, gen uint64) *Claim {
	p := s.mutablePipeline(pipeline)
	if p == nil {
		return nil
	}
	i, exists := p.findClaim(role, partition)
	if !exists || p.Claims[i].Number != number || p.Claims[i].Gen != gen {
		return nil
	}
	p.Claims = slices.Clone(p.Claims)
	return &p.Claims[i]
}

// currentCheckpoints returns the stored checkpoints of the partitions in claims. A voter attaches them to a log entry
// that changes these claims, so that its observers catch up on the checkpoints that they have missed.
func (s *State) currentCheckpoints(name string, claims []Claim) (cps []Checkpoint) {
	p, _ := s.Pipeline(name)
	for _, c := range claims {
		if c, ok := p.Claim(c.Role, c.Partition); ok && c.Next > 0 {
			cps = append(cps, Checkpoint{name, c.Role, c.Partition, c.Number, c.Gen, c.Next, c.Position, c.Done, nil})
		}
	}
	return cps
}

// pruneClaims returns a copy of claims without those whose role is missing from p or emits no source records.
func pruneClaims(p topology.Pipeline, claims []Claim) []Claim {
	return slices.DeleteFunc(slices.Clone(claims), func(c Claim) bool {
		r, exists := p.Role(c.Role)
		return !exists || !r.Kind.IsSource()
	})
}

// Agreed returns the part of the State on which all nodes agree. It omits Next and Position of each claim, because
// observers miss most updates of them.
func (s *State) Agreed() *State {
	agreed := *s
	agreed.Pipelines = slices.Clone(s.Pipelines)
	for i := range agreed.Pipelines {
		claims := slices.Clone(agreed.Pipelines[i].Claims)
		for k := range claims {
			claims[k].Next, claims[k].Position = 0, nil
		}
		agreed.Pipelines[i].Claims = claims
	}
	return &agreed
}
