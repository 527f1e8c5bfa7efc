package state

import (
	"errors"
	"fmt"
	"slices"

	"weir/internal/base/delta"
	"weir/internal/base/varint"
	"weir/internal/formatversion"
)

// The read history of a glob has an entry for each file, and changes with each new one. Once histories are large, only
// their changes are written:
//
//   - A command carries a patch against the history that the proposer's State has. If the claim has another one by the time
//     that the command is applied, it is rejected, and the proposer sends the complete history.
//   - A State is stored without its histories, which go to a delta.File.

const (
	// These kinds are like kindCheckpoints and kindResetPartition, but have a patch in place of each history.
	kindPatchedCheckpoints Kind = "patch_marks"
	kindPatchedReset       Kind = "patch_reset"
)

// HasLargeHistories reports whether the read histories of all claims together are large enough for patches.
func (s *State) HasLargeHistories() bool {
	total := 0
	for _, p := range s.Pipelines {
		total += HistoryBytes(p.Claims) + HistoryBytes(p.Retired.Claims)
	}
	return total >= delta.MinValueBytes
}

// HistoryBytes returns the total size of the claims' read histories.
func HistoryBytes(claims []Claim) (total int) {
	for _, c := range claims {
		total += len(c.ReadHistory)
	}
	return total
}

// WithPatches returns c with patches in place of its read histories, and whether that is supported and smaller. If the
// result is rejected, the caller must propose c itself.
func (s *State) WithPatches(c Command) (_ Command, ok bool) {
	switch {
	case s.FeatureVersion < formatversion.HistoryPatches:
		return c, false
	case c.Kind == kindCheckpoints:
		c.Kind = kindPatchedCheckpoints
	case c.Kind == kindResetPartition:
		c.Kind = kindPatchedReset
	default:
		return c, false
	}
	savedBytes := 0
	c = s.mapHistories(c, func(current Claim, history []byte) []byte {
		patch := delta.Diff(current.ReadHistory, s.truncateHistory(&current, history))
		savedBytes += len(history) - len(patch)
		return patch
	})
	return c, savedBytes > 0
}

// applyPatched applies a command from WithPatches.
func (s *State) applyPatched(e *Entry, c Command) (rejection error) {
	c = s.mapHistories(c, func(current Claim, patch []byte) []byte {
		history, err := delta.Apply(current.ReadHistory, ReadHistoryBytesMax, patch)
		if err != nil {
			rejection = fmt.Errorf("change the read history of %s: %w", current.Partition, err)
		}
		return history
	})
	switch {
	case rejection != nil:
		return rejection
	case c.Kind == kindPatchedReset:
		return s.applyReset(c.Name, c.Claims, c.Gen)
	}
	e.CheckpointsOnly = !s.applyCheckpoints(c.Checkpoints)
	return nil
}

// mapHistories returns a copy of c in which convert has replaced each read history that is not empty. current is the claim
// that s has on the same partition, or the zero value.
func (s *State) mapHistories(c Command, convert func(current Claim, value []byte) []byte) Command {
	replace := func(pipeline, role, partition string, value *[]byte) {
		if len(*value) > 0 {
			p, _ := s.Pipeline(pipeline)
			current, _ := p.Claim(role, partition)
			*value = convert(current, *value)
		}
	}
	c.Claims, c.Checkpoints = slices.Clone(c.Claims), slices.Clone(c.Checkpoints)
	for i, claim := range c.Claims {
		replace(c.Name, claim.Role, claim.Partition, &c.Claims[i].ReadHistory)
	}
	for i, cp := range c.Checkpoints {
		replace(cp.Pipeline, cp.Role, cp.Partition, &c.Checkpoints[i].ReadHistory)
	}
	return c
}

// ClaimLists points to lists of claims whose read histories are stored apart from them.
type ClaimLists []*[]Claim

// CopyWithClaimLists returns a shallow copy of s, and all its lists of claims.
func (s *State) CopyWithClaimLists() (_ *State, lists ClaimLists) {
	s = new(*s)
	s.Pipelines = slices.Clone(s.Pipelines)
	for i := range s.Pipelines {
		lists = append(lists, &s.Pipelines[i].Claims, &s.Pipelines[i].Retired.Claims)
	}
	return s, lists
}

// DetachHistories replaces each list by a copy without read histories, and returns those, each prefixed with its length.
func (lists ClaimLists) DetachHistories() (histories []byte) {
	for _, claims := range lists {
		for _, c := range *claims {
			histories = varint.AppendBytes(histories, c.ReadHistory)
		}
		*claims = withoutReadHistory(*claims...)
	}
	return histories
}

// AttachHistories is the inverse of DetachHistories. It modifies the claims in place.
func (lists ClaimLists) AttachHistories(histories []byte) error {
	r := varint.Reader{Rest: histories}
	for _, claims := range lists {
		for i := range *claims {
			(*claims)[i].ReadHistory = append([]byte(nil), r.Bytes()...)
		}
	}
	if r.Short || len(r.Rest) > 0 {
		return errors.New("the read histories do not match the partitions")
	}
	return nil
}
