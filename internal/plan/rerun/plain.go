package rerun

// A plain run is one without --update, --resume or --from-start. A plain run that ends is an update that takes no liberties:
// it never removes a result that it cannot make again, and spends no money twice. Where --update would, a plain run is rejected,
// and names the choices. This file has the rules in which the two differ.

import (
	"slices"

	"weir/internal/plan"
)

// checkPlainStartOver says what a start over would do that needs the user's word, with the choices. It returns nil for an update
// that the user has asked for.
func (f Facts) checkPlainStartOver() *Reason {
	p, d := f.Results.Plan, f.diff()
	if f.IsPlain && len(f.Progress.Used) > 0 && slices.ContainsFunc(p.Roles(), f.Local.isIncomparable) {
		return replaceEarlierResults.with()
	}
	if !f.IsPlain || f.hasNoResults() {
		return nil
	}
	isEdited := slices.ContainsFunc(f.findings(), func(finding Finding) bool { return finding.EditedRole != "" })
	if isEdited && f.hasUnfinishedResults() {
		return discardUnfinished.with()
	}
	if role := f.paidRole(); role != "" {
		return repeatPaidCalls.with(role)
	}
	for _, name := range p.Roles() {
		switch {
		case f.hasMovedFiles(name):
			return remakeMovedFiles.with(name)
		// The file table knows who has written an output with {input}, and a fingerprint without roles knows no output.
		case f.hasOlderOutput(name) && !p.Traits(name).Sink.PerInput && f.Old.Roles != nil:
			return replaceOlderOutput.with(name)
		}
	}
	if tap := f.uncheckedTap(d); tap != "" {
		return replaceUnchecked.with(tap)
	}
	if f.onlyReadsChanged() {
		return remakeAll.with()
	}
	return nil
}

// paidRole returns an endpoint, or a role with `rate`, all of whose calls a start over would repeat, or "".
func (f Facts) paidRole() string {
	p, d := f.Results.Plan, f.diff()
	for _, name := range p.Roles() {
		r := p.File().Roles[name]
		mayBePaid := (p.Kind(name) == plan.KindEndpoint || r.Rate > 0) && r.Remember == nil
		if hasResponded := slices.ContainsFunc(d.successors(name), d.hasProgress); mayBePaid && hasResponded && d.mayHaveCalled(name) {
			return name
		}
	}
	return ""
}

// hasUnfinishedResults reports whether the last run is unfinished, and sinks may hold some of its results.
func (f Facts) hasUnfinishedResults() bool {
	return f.Directory.Unfinished && f.Directory.SinksHaveRecords
}

// uncheckedTap returns a tap, perhaps a removed one, that may be unable to deliver the input of stored results again, or "".
func (f Facts) uncheckedTap(d *planDiff) string {
	p := f.Results.Plan
	for _, tap := range append(f.inputOf(d, d.names).unverified, f.unreadTaps(d)...) {
		if !slices.Contains(p.Roles(), tap) || storesResultsOf(p, tap) && d.hasProgress(tap) && !dropsInput(p, tap) {
			return tap
		}
	}
	return ""
}

// hasMovedFiles reports whether a plain run finds some numbered files of a sink gone. Their consumer may have taken them.
func (f Facts) hasMovedFiles(sink string) bool {
	return f.IsPlain && f.Results.Plan.Traits(sink).Sink.Rotates && len(f.Results.Outputs[sink].Missing) > 0
}

// withoutPastDefects returns the facts without the defect that earlier runs have recorded, if a plain run must not repair that
// because the output holds history. Those runs had --resume, or were the plain runs of an earlier release.
func (f Facts) withoutPastDefects() Facts {
	if !f.IsPlain || f.Results.Recorded == nil {
		return f
	}
	holdsHistory := func(name string) bool { return f.hasMovedFiles(name) || f.keepsLostInput(name) }
	if f.lostInput() == nil && !slices.ContainsFunc(f.Results.Plan.Roles(), holdsHistory) {
		return f
	}
	results, recorded := *f.Results, *f.Results.Recorded
	recorded.removeCause("")
	if len(recorded.Causes) == 0 { // Release 0.10.0 has stored no causes.
		recorded.Defect, recorded.DefectIfRead, recorded.Doubt = "", "", ""
	}
	f.Results, results.Recorded = &results, &recorded
	return f
}

// withAssumedProvenance lets a plain run take the results of a release that has recorded no versions for those of the present
// roles, unless the fingerprint shows an edit.
func (f Facts) withAssumedProvenance() Facts {
	if !f.IsPlain || f.Results.Recorded != nil || f.Results.IsFirstRun {
		return f
	}
	if edits := f.compare(); edits.Rejection != nil || len(edits.Notes) > 0 {
		return f
	}
	results := *f.Results
	results.Recorded = new(results.freshProvenance())
	f.Results = &results
	return f
}

// adviseResuming returns the remedy for a rejected plain run that --resume would let start, or nil.
func (f Facts) adviseResuming() *Reason {
	if !f.IsPlain {
		return nil
	}
	f.Update, f.IsPlain = false, false
	isComparable := !slices.ContainsFunc(f.Results.Plan.Roles(), f.Local.isIncomparable)
	switch resumes := f.decideResume().Outcome == Continue; {
	case resumes && isComparable:
		return resumeForUnread.with()
	case resumes:
		return resumeForNewLines.with("--resume")
	}
	if f.AllowDuplicates = true; !isComparable && f.decideResume().Outcome == Continue {
		return resumeForNewLines.with("--resume --allow-duplicates")
	}
	return nil
}

// adviseUpdating returns the remedy for a rejected plain run that --update would let start, or nil.
func (f Facts) adviseUpdating() *Reason {
	isPlain := f.IsPlain
	if f.IsPlain = false; !isPlain || f.decideUpdate().Outcome != StartOver {
		return nil
	}
	return updateAnyway.with()
}

// checkPositions rejects an update of a tap whose position on a server does not show what has changed there.
func (f Facts) checkPositions(tap string) *Reason {
	p := f.Results.Plan
	traits := p.Traits(tap).Tap
	if !storesResultsOf(p, tap) || f.Results.Recorded == nil || f.hasNoResults() {
		return nil
	}
	switch isRead := slices.Contains(f.Progress.Emitted, tap); {
	case traits.LacksCursor && isRead:
		return tableLacksCursor.with(tap)
	case f.IsPlain && f.isQuery(tap) && (isRead && !f.Directory.isReplaying() || len(f.findEdit(tap)) > 0):
		return andAlso.join(queryHasRun.with(tap), f.adviseResuming())
	}
	return nil
}

// isQuery reports whether a tap can continue only within one result of a server, and the user has not said what a later run does.
func (f Facts) isQuery(tap string) bool {
	traits := f.Results.Plan.Traits(tap).Tap
	return traits.Remote && traits.Spent != "" && !traits.IsSnapshot
}
