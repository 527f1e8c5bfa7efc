package admin

import (
	"slices"

	"weir/consensus"
	"weir/internal/plan"
	"weir/topology"
)

// verdict says whether a pipeline gives a right result if it continues as p, and what the log should store as its basis then.
// It refuses nothing unless both versions have a basis. It is pure.
func verdict(s *consensus.State, old consensus.Pipeline, p topology.Pipeline) (v plan.CompareResult, basis string) {
	was, stored := plan.ParseFingerprint(old.Basis)
	now, given := plan.ParseFingerprint(p.Basis)
	switch {
	case !given:
		return v, ""
	case !s.GoesOn(old):
		return v, now.Encode()
	case !stored:
		v.Basis = now
	default:
		v = plan.Compare(was, progressOf(old, was), now)
	}
	next, _ := s.Revise(p) // The caller reports its error.
	v = v.CheckFraming(was, func(role string) string {
		r, _ := next.Role(role)
		return r.Records
	})
	return v, v.Basis.Encode()
}

// progressOf returns what the log shows of the progress of a pipeline. No record counts as in flight, since edges that end stay open
// until their records are acked.
func progressOf(p consensus.Pipeline, basis plan.Fingerprint) (progress plan.Progress) {
	claimed, read := make(map[string]bool), make(map[string]bool)
	for _, c := range slices.Concat(p.Claims, p.Retired.Claims) {
		claimed[c.Role] = true
		read[c.Role] = read[c.Role] || c.Next > 0 || len(c.Position) > 0 || len(c.Ledger) > 0
	}
	for _, shard := range p.Shards {
		claimed[shard.Role] = true
	}
	hadInput := false
	for name, r := range basis.Roles {
		hadInput = hadInput || r.Kind == plan.KindTap && (read[name] || len(r.Inputs) == 0) // The log knows nothing of the second sort.
	}
	p.Failed = nil
	progress.Pending = p.Unfinished()
	for name, r := range basis.Roles {
		switch {
		case !hadInput, len(p.Claims)+len(p.Retired.Claims)+len(p.Opened) == 0, r.Kind == plan.KindTap && !read[name], r.Kind.HasState() && !claimed[name]:
			continue
		case !slices.Contains(progress.Pending, name):
			progress.Emitted = append(progress.Emitted, name)
		}
		progress.Used = append(progress.Used, name)
	}
	return progress
}
