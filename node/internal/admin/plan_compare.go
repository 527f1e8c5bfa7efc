package admin

import (
	"context"
	"slices"

	"weir/consensus/state"
	"weir/internal/plan"
	"weir/internal/plan/rerun"
	"weir/node/api"
)

// storedFacts returns what the Raft log knows about replacing the pipeline old by one with the encoded fingerprint basis.
// It returns false if basis is no fingerprint.
func storedFacts(old state.Pipeline, basis string) (facts rerun.Facts, isValid bool) {
	if oldPlan, ok := rerun.ParseFingerprint(old.PlanFingerprint); ok {
		facts.Old, facts.Progress = oldPlan, pipelineProgress(old, oldPlan)
	}
	facts.New, isValid = rerun.ParseFingerprint(basis)
	return facts, isValid
}

// editFacts returns the facts about continuing the pipeline old with a revision, without the inspections.
// The facts are zero if the revision has no fingerprint, so that nothing is rejected.
func editFacts(s *state.State, old state.Pipeline, rev api.Revision) rerun.Facts {
	facts, isValid := storedFacts(old, rev.Pipeline.PlanFingerprint)
	switch {
	case !isValid:
		return rerun.Facts{}
	case !s.Resumes(old): // the pipeline will start over instead of resuming, so there is no progress to protect
		return rerun.Facts{New: facts.New}
	}
	facts.KeepResults = rev.KeepResults
	facts.HasScheduledResults = (old.Schedule.Reads() || rev.Pipeline.Schedule.Reads()) && hasAckedInput(old)
	// A running role keeps the framing that it started with, even if the new plan prefers another. Revise computes the
	// pipeline as it would be after the edit. The caller reports its error.
	edited, _ := s.Revise(rev.Pipeline)
	facts.Framings = make(map[string]string)
	for _, r := range edited.Roles {
		facts.Framings[r.Name] = r.Records
	}
	return facts
}

// decideEdit returns the verdict on continuing the pipeline old with a revision.
func (a *Admin) decideEdit(ctx context.Context, s *state.State, old state.Pipeline, rev api.Revision, isPreview bool) rerun.Verdict {
	facts := editFacts(s, old, rev)
	facts.IsPreview = isPreview
	if facts.NeedsDetails() {
		// The inspections only add to the advice here, so an unreachable node must not hold up the edit.
		ctx, cancel := context.WithTimeout(ctx, convergeTimeout)
		defer cancel()
		facts.Inspections, _ = a.inspectRoles(ctx, s, facts)
	}
	return rerun.Decide(facts)
}

// hasAckedInput reports whether some records of a pipeline have been processed to the end.
func hasAckedInput(p state.Pipeline) bool {
	return slices.ContainsFunc(slices.Concat(p.Claims, p.Retired.Claims), func(c state.Claim) bool { return c.Next > 0 || len(c.ReadHistory) > 0 })
}

// basisToStore returns the encoded fingerprint that goes into the Raft log with a revision, or "" if that has none.
func (a *Admin) basisToStore(ctx context.Context, s *state.State, old state.Pipeline, rev api.Revision) string {
	facts := editFacts(s, old, rev)
	basis := rerun.Decide(facts).PlanFingerprint.WithKeptTotals(facts.Old, rev.KeepResults)
	if basis.Roles == nil {
		return ""
	}
	basis.LettersKeptMS = facts.Old.LettersKeptMS
	if facts.Old.Roles == nil { // The pipeline starts a new read history.
		basis.LettersKeptMS = a.cfg.Letters.NewestTimeMS(ctx, rev.Pipeline.Name)
	}
	return basis.Encode()
}

// pipelineProgress derives from the replicated state which roles have handled input, and which of them have emitted
// their results. It reports no records as in flight: the edit cannot lose any, because an edge that it removes stays
// open until its records are acked.
func pipelineProgress(p state.Pipeline, fingerprint rerun.Fingerprint) (progress rerun.Progress) {
	claimed, hasRead := make(map[string]bool), make(map[string]bool)
	// A claim is retired when the input of its partition no longer exists. It still shows that the role has read something.
	for _, c := range slices.Concat(p.Claims, p.Retired.Claims) {
		claimed[c.Role] = true
		// A tap has read something if it has an acked sequence number (Next), a position, or a read history.
		hasRead[c.Role] = hasRead[c.Role] || c.Next > 0 || len(c.Position) > 0 || len(c.ReadHistory) > 0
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
