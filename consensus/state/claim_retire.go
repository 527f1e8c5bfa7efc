package state

import (
	"cmp"
	"slices"
)

// This file retires partitions whose input no longer exists: the node-local partitions of a node that was declared
// lost, and the partitions of a deleted topic. A node-local partition, such as a local file, can be read by only one
// node. A shared partition (Claim.Shared) can be read by any node of the tap. A claim's holder is the node that reads
// the partition.
//
// A retired partition's claim is removed from Pipeline.Claims, so nothing waits for it and it counts against no claim
// limit. The most recently retired claims are kept in Pipeline.Retired with their positions. If the input comes back
// after all, the claim is revived: it moves back to Pipeline.Claims, and reading resumes where it stopped.

const (
	kindRetirePartitions Kind = "retire"

	// featureRetirement is the feature version (State.Rules) that introduced Pipeline.Retired.
	featureRetirement = 5

	// maxRetiredBytes limits the retired claims of all pipelines together. It is enough for about 3,000 followed files, or
	// for one claim with the largest read history (Claim.Ledger).
	maxRetiredBytes = 1 << 20
	// claimOverhead is the number of bytes that JSON field names and numbers add to a claim.
	claimOverhead = 200
)

// Retired holds what a pipeline remembers about its retired partitions.
type Retired struct {
	Claims    []Claim `json:"claims,omitempty"`    // oldest first; the positions are identical on all nodes
	Forgotten int     `json:"forgotten,omitempty"` // number of older claims that were evicted for lack of space
}

// IsZero reports whether no partition is retired.
func (r Retired) IsZero() bool { return len(r.Claims) == 0 && r.Forgotten == 0 }

// Retire returns a command that retires the partitions of the given claims, of which there may be at most
// CheckpointsMax. It skips a partition whose claim has changed, and a node-local partition whose holder has not been
// declared lost. The command raises the feature version, so all nodes must support the newest one (NewestRules).
func Retire(pipeline string, claims ...Claim) Command {
	c := Command{Version: commandVersion, Kind: kindRetirePartitions, Name: pipeline}
	for _, claim := range claims {
		c.Claims = append(c.Claims, Claim{Role: claim.Role, Partition: claim.Partition, Number: claim.Number})
	}
	return c
}

// applyRetire applies Retire. The size of a claim depends on its checkpoint, but non-voting nodes do not receive
// routine checkpoints. So applyRetire adds the latest checkpoints of the claims to e, the entry that those nodes get.
// All nodes then compute the same sizes, and evict the same retired claims.
func (s *State) applyRetire(e *Entry, cmd Command) error {
	s.applyCheckpoints(e.Checkpoints)
	e.Checkpoints = s.currentCheckpoints(cmd.Name, cmd.Claims)
	if p := s.mutablePipeline(cmd.Name); p != nil {
		p.Claims = slices.Clone(p.Claims)
		for _, ref := range cmd.Claims {
			i, exists := p.findClaim(ref.Role, ref.Partition)
			// A shared partition is visible to all nodes. Any other is retired only if its holder was declared lost.
			if exists && p.Claims[i].Number == ref.Number && (p.Claims[i].Shared || s.Orphaned(p.Claims[i])) {
				p.retireClaim(i)
				s.Epoch++
			}
		}
		s.trimRetired()
	}
	return s.raiseFeatureVersion(featureRetirement)
}

// Orphaned reports whether the node incarnation that holds c was declared lost. GaveUp says that the node was declared
// lost, and HasLeft that the incarnation c.Boot is gone. The incarnation matters, because a restarted node may claim a
// partition before it is admitted to the roster.
func (s *State) Orphaned(c Claim) bool { return s.GaveUp(c.Holder) && s.HasLeft(c.Holder, c.Boot) }

// retireClaim moves p.Claims[i] to p.Retired. The caller must have cloned p.Claims.
func (p *Pipeline) retireClaim(i int) {
	c := p.Claims[i]
	if c.Shared && c.Holder != "" { // the leader reassigns a shared partition if it comes back
		c.Before = c.Number // Before is the number of the previous claim
		c.Holder = ""
		c.Boot = 0
	}
	p.Claims = slices.Delete(p.Claims, i, i+1)
	p.Retired.Claims = append(slices.Clip(p.Retired.Claims), c)
}

// trimRetired evicts retired claims until they fit into maxRetiredBytes. It always evicts the oldest claim of the
// pipeline that uses the most space. The caller must have cloned s.Pipelines.
func (s *State) trimRetired() {
	total, bytes := 0, make([]int, len(s.Pipelines))
	for i := range s.Pipelines {
		bytes[i] = claimsSize(s.Pipelines[i].Retired.Claims)
		total += bytes[i]
	}
	for total > maxRetiredBytes {
		largest := slices.Index(bytes, slices.Max(bytes))
		r := &s.Pipelines[largest].Retired
		oldestBytes := claimsSize(r.Claims[:1])
		bytes[largest] -= oldestBytes
		total -= oldestBytes
		r.Claims = r.Claims[1:]
		r.Forgotten++
	}
}

func claimsSize(claims []Claim) (bytes int) {
	for _, c := range claims {
		bytes += claimOverhead + len(c.Role) + len(c.Partition) + len(c.Position) + len(c.Ledger)
	}
	return bytes
}

// reviveForClaim revives the retired partition that c claims. It also revives the holder's other retired partitions in
// that role, which may cover the same files under another name. It reports whether the claim may proceed: a node that
// was declared lost cannot revive anything until it restarts.
func (s *State) reviveForClaim(p *Pipeline, c Claim) (bool, error) {
	if _, exists := p.findClaim(c.Role, c.Partition); exists {
		return true, nil
	}
	shouldRevive := func(old Claim) bool {
		return old.Role == c.Role && (old.Partition == c.Partition || c.Holder != "" && old.Holder == c.Holder)
	}
	if !slices.ContainsFunc(p.Retired.Claims, shouldRevive) {
		return true, nil
	}
	if s.HasLeft(c.Holder, c.Boot) { // this incarnation has left the cluster or was declared lost
		return false, nil
	}
	return true, s.reviveClaims(p, shouldRevive)
}

// reviveClaims moves the wanted claims from p.Retired back to p.Claims, as far as the limits on claims allow. The error
// explains why a wanted claim remains retired.
func (s *State) reviveClaims(p *Pipeline, wanted func(Claim) bool) (err error) {
	var remaining []Claim
	p.Claims = slices.Clone(p.Claims)
	for _, c := range p.Retired.Claims {
		if wanted(c) {
			err = cmp.Or(err, s.checkClaimCapacity(*p, c))
		}
		if !wanted(c) || err != nil {
			remaining = append(remaining, c)
			continue
		}
		i, _ := p.findClaim(c.Role, c.Partition)
		p.Claims = slices.Insert(p.Claims, i, c)
	}
	p.Retired.Claims = remaining
	return err
}

// reconcileRetired runs after a change of the roster or of a graph. It drops the retired claims of deleted taps, and
// revives those whose holder serves the tap again.
func (s *State) reconcileRetired() {
	for _, pipeline := range s.Pipelines {
		if len(pipeline.Retired.Claims) == 0 {
			continue
		}
		p := s.mutablePipeline(pipeline.Name)
		// Drop the claims of deleted taps. Whole returns the graph including the removed taps that are still draining.
		p.Retired.Claims = pruneClaims(p.Whole(), p.Retired.Claims)
		// The error can be ignored: if there is no capacity, the holder's own claim is rejected with the reason.
		_ = s.reviveClaims(p, func(c Claim) bool {
			holder, admitted := s.Node(c.Holder)
			return admitted && p.ServedBy(holder, c.Role)
		})
	}
}

// forRestore returns the retired claims for a cluster that is restored from a backup. Each moves to a new generation,
// or a sink could mistake new records for duplicates of those that it wrote after the backup was taken.
func (r Retired) forRestore(randomGenOffset uint64) Retired {
	r.Claims = slices.Clone(r.Claims)
	for i := range r.Claims {
		r.Claims[i].Gen += randomGenOffset
	}
	return r
}
