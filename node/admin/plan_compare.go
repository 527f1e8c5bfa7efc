package admin

import (
	"slices"

	"weir/consensus"
	"weir/internal/plan"
	"weir/topology"
)

// compareVersions decides whether a running pipeline still produces correct results if it continues from its current
// progress with the edited definition p. Each version has a plan fingerprint, which summarizes what the stored positions
// and state depend on, and compareVersions compares the two. The fields that hold a fingerprint are named Basis. Unless
// both versions have one, nothing is rejected.
//
// compareVersions also returns the fingerprint to store in the Raft log with p. It is a pure function.
func compareVersions(s *consensus.State, old consensus.Pipeline, p topology.Pipeline) (result plan.CompareResult, fingerprint string) {
	oldPlan, hasOldPlan := plan.ParseFingerprint(old.Basis)
	newPlan, hasNewPlan := plan.ParseFingerprint(p.Basis)
	switch {
	case !hasNewPlan:
		return result, ""
	case !s.GoesOn(old): // the pipeline will start over instead of resuming, so there is no progress to protect
		return result, newPlan.Encode()
	case !hasOldPlan:
		result.Basis = newPlan
	default:
		result = plan.Compare(oldPlan, pipelineProgress(old, oldPlan), newPlan)
	}
	// A running role keeps the framing that it started with, which is in its field Records, even if the new plan prefers
	// another. CheckFraming reports a role that thus continues to emit blocks, although the new plan needs single lines to
	// keep the lines in order downstream. Revise computes the pipeline as it would be after the edit. The caller reports its
	// error.
	edited, _ := s.Revise(p)
	result = result.CheckFraming(oldPlan, func(role string) string {
		r, _ := edited.Role(role)
		return r.Records
	})
	return result, result.Basis.Encode()
}

// pipelineProgress derives from the replicated state which roles have handled input, and which of them have emitted
// their results. It reports no records as in flight: the edit cannot lose any, because an edge that it removes stays
// open until its records are acked.
func pipelineProgress(p consensus.Pipeline, fingerprint plan.Fingerprint) (progress plan.Progress) {
	claimed, hasRead := make(map[string]bool), make(map[string]bool)
	// A claim is retired when the input of its partition no longer exists. It still shows that the role has read something.
	for _, c := range slices.Concat(p.Claims, p.Retired.Claims) {
		claimed[c.Role] = true
		// A tap has read something if it has an acked sequence number (Next), a position, or a read history (Ledger).
		hasRead[c.Role] = hasRead[c.Role] || c.Next > 0 || len(c.Position) > 0 || len(c.Ledger) > 0
	}
	for _, shard := range p.Shards {
		claimed[shard.Role] = true
	}
	hadInput := false
	for name, r := range fingerprint.Roles {
		// Inputs lists the inputs for which a tap stores positions. Without any, the state cannot show whether it has read
		// anything, so assume that it has.
		hadInput = hadInput || r.Kind == plan.KindTap && (hasRead[name] || len(r.Inputs) == 0)
	}
	// Pending lists the whole-input roles that have not emitted their results. Unfinished finds them, but returns none for a
	// failed pipeline, so clear the failure first. p is only a copy.
	p.Failed = nil
	progress.Pending = p.Unfinished()
	for name, r := range fingerprint.Roles {
		switch {
		// Skip a role that has seen no input. That is the case if:
		//   - no tap has read anything;
		//   - no partition was claimed and no sink has opened a file (Opened);
		//   - the role is a tap that has read nothing;
		//   - the role has state, but neither a claim nor a shard.
		case !hadInput, len(p.Claims)+len(p.Retired.Claims)+len(p.Opened) == 0, r.Kind == plan.KindTap && !hasRead[name], r.Kind.HasState() && !claimed[name]:
			continue
		case !slices.Contains(progress.Pending, name):
			progress.Emitted = append(progress.Emitted, name)
		}
		progress.Used = append(progress.Used, name) // the role has handled input
	}
	return progress
}
