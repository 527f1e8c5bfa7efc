package state

import (
	"cmp"
	"slices"
)

// Partitions whose input is gone: those of a node that was given up, and those of a deleted topic.
//
// A retired partition leaves Pipeline.Claims, so nothing waits for it, and it counts against no limit. The newest ones keep their
// positions in Pipeline.Retired, and continue there if their input returns after all.

const (
	kindRetire Kind = "retire"

	// rulesRetire is the first version of the rules that has Pipeline.Retired.
	rulesRetire = 5

	// retiredBytesMax limits the retired claims of all pipelines. It holds some 3,000 of followed files, or the largest ledger.
	retiredBytesMax = 1 << 20
	// claimBytes is the size of a claim's field names and numbers.
	claimBytes = 200
)

// Retired is what a pipeline remembers of its retired partitions.
type Retired struct {
	Claims    []Claim `json:"claims,omitempty"`    // The oldest is first. Their positions are the same on all nodes.
	Forgotten int     `json:"forgotten,omitempty"` // So many older ones were dropped for lack of room.
}

// IsZero reports whether no partition is retired.
func (r Retired) IsZero() bool { return len(r.Claims) == 0 && r.Forgotten == 0 }

// Retire retires at most CheckpointsMax partitions of a pipeline's taps. It skips one whose claim has changed, and one that only its
// holder sees unless that was given up. It raises the rules, so all nodes must know NewestRules.
func Retire(pipeline string, cs ...Claim) Command {
	c := Command{Version: commandVersion, Kind: kindRetire, Name: pipeline}
	for _, claim := range cs {
		c.Claims = append(c.Claims, Claim{Role: claim.Role, Partition: claim.Partition, Number: claim.Number})
	}
	return c
}

// retire carries out Retire. The entry brings the last checkpoints to the watchers, so that all nodes keep and drop the same.
func (s *State) retire(e *Entry, cmd Command) error {
	s.checkpoint(e.Checkpoints)
	e.Checkpoints = s.checkpointsOf(cmd.Name, cmd.Claims)
	if p := s.editPipeline(cmd.Name); p != nil {
		p.Claims = slices.Clone(p.Claims)
		for _, named := range cmd.Claims {
			k, there := p.findClaim(named.Role, named.Partition)
			if there && p.Claims[k].Number == named.Number && (p.Claims[k].Shared || s.Orphaned(p.Claims[k])) {
				p.retireClaim(k)
				s.Epoch++
			}
		}
		s.trimRetired()
	}
	return s.raise(rulesRetire)
}

// Orphaned reports whether the start of a node that made a claim was given up. A later start may claim before it is admitted.
func (s *State) Orphaned(c Claim) bool { return s.GaveUp(c.Holder) && s.HasLeft(c.Holder, c.Boot) }

// retireClaim moves a claim to Retired. The caller has copied Claims.
func (p *Pipeline) retireClaim(k int) {
	c := p.Claims[k]
	if c.Shared && c.Holder != "" { // The leader assigns it anew if it returns.
		c.Before = c.Number
		c.Holder = ""
		c.Boot = 0
	}
	p.Claims = slices.Delete(p.Claims, k, k+1)
	p.Retired.Claims = append(slices.Clip(p.Retired.Claims), c)
}

// trimRetired drops retired claims until all fit. The pipeline with the most bytes loses its oldest. The caller has copied Pipelines.
func (s *State) trimRetired() {
	total, bytes := 0, make([]int, len(s.Pipelines))
	for i := range s.Pipelines {
		bytes[i] = sizeOf(s.Pipelines[i].Retired.Claims)
		total += bytes[i]
	}
	for total > retiredBytesMax {
		most := slices.Index(bytes, slices.Max(bytes))
		r := &s.Pipelines[most].Retired
		oldest := sizeOf(r.Claims[:1])
		bytes[most] -= oldest
		total -= oldest
		r.Claims = r.Claims[1:]
		r.Forgotten++
	}
}

func sizeOf(cs []Claim) (bytes int) {
	for _, c := range cs {
		bytes += claimBytes + len(c.Role) + len(c.Partition) + len(c.Position) + len(c.Ledger)
	}
	return bytes
}

// reviveFor brings back the retired partition that c claims, and the others of c's holder in that role, which may have the same files
// under another name. It reports whether the claim may go on. A node that was given up brings nothing back before it starts again.
func (s *State) reviveFor(p *Pipeline, c Claim) (bool, error) {
	if _, there := p.findClaim(c.Role, c.Partition); there {
		return true, nil
	}
	wanted := func(old Claim) bool {
		return old.Role == c.Role && (old.Partition == c.Partition || c.Holder != "" && old.Holder == c.Holder)
	}
	if !slices.ContainsFunc(p.Retired.Claims, wanted) {
		return true, nil
	}
	if s.HasLeft(c.Holder, c.Boot) {
		return false, nil
	}
	return true, s.revive(p, wanted)
}

// revive moves the wanted claims back from Retired, as far as there is room. The error says why one has stayed.
func (s *State) revive(p *Pipeline, wanted func(Claim) bool) (full error) {
	var rest []Claim
	p.Claims = slices.Clone(p.Claims)
	for _, c := range p.Retired.Claims {
		if wanted(c) {
			full = cmp.Or(full, s.roomFor(*p, c))
		}
		if !wanted(c) || full != nil {
			rest = append(rest, c)
			continue
		}
		k, _ := p.findClaim(c.Role, c.Partition)
		p.Claims = slices.Insert(p.Claims, k, c)
	}
	p.Retired.Claims = rest
	return full
}

// reviewRetired follows a change of the roster or of a graph. It drops the retired claims of taps that are gone, and brings back
// those whose holder serves their tap again.
func (s *State) reviewRetired() {
	for _, before := range s.Pipelines {
		if len(before.Retired.Claims) == 0 {
			continue
		}
		p := s.editPipeline(before.Name)
		p.Retired.Claims = claimsOf(p.Whole(), p.Retired.Claims)
		_ = s.revive(p, func(c Claim) bool { // If there is no room, the holder's claim is refused with the reason.
			holder, admitted := s.Node(c.Holder)
			return admitted && p.ServedBy(holder, c.Role)
		})
	}
}

// restored returns the retired claims for a restored cluster: each in another generation, as Restored explains.
func (r Retired) restored(random uint64) Retired {
	r.Claims = slices.Clone(r.Claims)
	for i := range r.Claims {
		r.Claims[i].Gen += random
	}
	return r
}
