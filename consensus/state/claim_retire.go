package state

import (
	"slices"

	"weir/internal/formatversion"
)

// This file retires partitions whose input no longer exists: the node-local partitions of a node that was declared
// lost, and the partitions of a deleted topic. A node-local partition, such as a local file, can be read by only one
// node. A shared partition (Claim.Shared) can be read by any node of the tap. A claim's holder is the node that reads
// the partition.
//
// A retired partition's claim is removed from Pipeline.Claims, so nothing waits for it, and it no longer counts toward
// the limits on the number and size of a cluster's claims. The most recently retired claims are kept in Pipeline.Retired
// with their positions. If the input comes back after all, the claim is revived: it moves back to Pipeline.Claims, and
// reading resumes where it stopped.

const (
	kindRetirePartitions Kind = "retire"

	// maxRetiredBytes limits the retired claims of all pipelines together. It is enough for about 3,000 followed files, or
	// for one claim whose read history has the maximum size.
	maxRetiredBytes = 1 << 20
	// claimOverhead is the number of bytes that JSON field names and numbers add to a claim.
	claimOverhead = 200
)

// Retired holds what a pipeline remembers about its retired partitions.
type Retired struct {
	Claims    []Claim `json:"claims,omitempty"`    // oldest first; unlike those of active claims, their checkpoints are current on observers too
	Forgotten int     `json:"forgotten,omitempty"` // number of older claims that were discarded for lack of space
}

// IsZero reports whether no partition is retired.
func (r Retired) IsZero() bool { return len(r.Claims) == 0 && r.Forgotten == 0 }

// Retire returns a command that retires the partitions of the given claims. There may be at most CheckpointsMax of them,
// because the log entry will carry a checkpoint for each. The command skips a partition that has been claimed anew in
// the meantime, and a node-local partition whose holder has not been declared lost.
//
// The command also raises the cluster's feature version to formatversion.RetiredPartitions.
func Retire(pipeline string, claims ...Claim) Command {
	c := Command{Version: commandVersion, Kind: kindRetirePartitions, Name: pipeline}
	for _, claim := range claims {
		c.Claims = append(c.Claims, Claim{Role: claim.Role, Partition: claim.Partition, Number: claim.Number})
	}
	return c
}

// applyRetire applies Retire. All nodes must discard the same retired claims, so they must compute the same size for
// each. That size depends on the claim's checkpoint, which observers may lack: they are not sent routine checkpoints.
//
// On a voter, applyRetire therefore adds the current checkpoints of the claims to e, the entry that is passed on to the
// observers. On an observer, it first applies those checkpoints.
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
	return s.raiseFeatureVersion(formatversion.RetiredPartitions)
}

// Orphaned reports whether c has lost its holder for good. That requires two things: the node was declared lost (GaveUp),
// and the incarnation that made the claim, c.Boot, has left the cluster. The first alone is not enough, because such a
// node may restart, and claim a partition before it is admitted to the roster again.
func (s *State) Orphaned(c Claim) bool { return s.GaveUp(c.Holder) && s.HasLeft(c.Holder, c.Boot) }

// retireClaim moves p.Claims[i] to p.Retired. The caller must have cloned p.Claims.
func (p *Pipeline) retireClaim(i int) {
	c := p.Claims[i]
	if c.Shared && c.Holder != "" { // Unassign a shared partition. The leader assigns it anew if it comes back.
		c.PreviousNumber = c.Number // For the next holder, this claim is the one that came before.
		c.Holder = ""
		c.Boot = 0
	}
	p.Claims = slices.Delete(p.Claims, i, i+1)
	p.Retired.Claims = append(slices.Clip(p.Retired.Claims), c)
}

// trimRetired discards retired claims until they fit into maxRetiredBytes. It always discards the oldest claim of the
// pipeline that uses the most space. The caller must have cloned s.Pipelines.
func (s *State) trimRetired() {
	total, pipelineBytes := 0, make([]int, len(s.Pipelines))
	for i := range s.Pipelines {
		pipelineBytes[i] = claimsSize(s.Pipelines[i].Retired.Claims)
		total += pipelineBytes[i]
	}
	for total > maxRetiredBytes {
		largest := slices.Index(pipelineBytes, slices.Max(pipelineBytes))
		r := &s.Pipelines[largest].Retired
		oldestBytes := claimsSize(r.Claims[:1])
		pipelineBytes[largest] -= oldestBytes
		total -= oldestBytes
		r.Claims = r.Claims[1:]
		r.Forgotten++
	}
}

func claimsSize(claims []Claim) (bytes int) {
	for _, c := range claims {
		bytes += claimOverhead + len(c.Role) + len(c.Partition) + len(c.Position) + len(c.ReadHistory)
	}
	return bytes
}

// reviveForClaim revives the retired partition that c claims. It also revives the holder's other retired partitions in
// that role, because an edit of the tap may have renamed a partition, and what was read is then recorded under the old
// name. It reports whether the claim may proceed: a node that was declared lost cannot revive anything until it restarts.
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
		if wanted(c) && err == nil {
			err = s.checkClaimCapacity(*p, c)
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
		// Drop the claims of deleted taps. A removed tap that is still draining counts as present.
		p.Retired.Claims = pruneClaims(p.WithDraining(), p.Retired.Claims)
		// An error means that a claim stays retired because the limits on claims are reached. It can be ignored here, since the
		// holder gets the same error when it tries to claim the partition.
		_ = s.reviveClaims(p, func(c Claim) bool {
			holder, admitted := s.Node(c.Holder)
			return admitted && p.ServedBy(holder, c.Role)
		})
	}
}

// forRestore returns the retired claims for a cluster that is restored from a backup. Each moves to a new generation,
// which gives its records new IDs. In the old one, the tap would reuse the IDs of the records that it sent after the
// backup was taken, and a sink could drop new records as duplicates.
func (r Retired) forRestore(randomGenOffset uint64) Retired {
	r.Claims = slices.Clone(r.Claims)
	for i := range r.Claims {
		r.Claims[i].Gen += randomGenOffset
	}
	return r
}
