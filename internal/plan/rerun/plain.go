package rerun

// A plain run is one without --update, --resume or --from-start. Where weir can compare all input with what it has read, a plain
// run is an update that takes no liberties: it never removes a result that it cannot make again, and spends no money twice. Where
// --update would, a plain run is rejected, and names the choices. This file has the rules in which the two differ.

import (
	"slices"

	"weir/internal/connector"
	"weir/internal/connector/kinds"
	"weir/internal/plan"
)

// WithDefault returns r with the mode that a run of p in a data directory has unless a flag chooses one. usesPipes means that
// some path of a tap or a sink names a pipe or a device.
func (r Request) WithDefault(p *plan.Plan, usesPipes bool) Request {
	if r.Update || r.Resume || r.FromStart {
		return r
	}
	r.IsPlain = !usesPipes && canCompareAll(p) || slices.ContainsFunc(p.Roles(), func(name string) bool { return p.Traits(name).Tap.IsSnapshot })
	r.Update = r.IsPlain || len(r.KeepResults) > 0
	return r
}

// canCompareAll reports whether an update of p can tell new input from old, and leaves its results where a later one finds them.
func canCompareAll(p *plan.Plan) bool {
	return !p.Endless() && !slices.ContainsFunc(p.Roles(), func(name string) bool {
		r, tap := p.File().Roles[name], p.Traits(name).Tap
		isStream := kinds.TapUpdate(r.Tap) == connector.InputStreamed || tap.Follows
		return isStream || p.MayRepeatInput(name) || kinds.SinkUpdate(r.Sink) == connector.OutputPrinted
	})
}

// AdviceToUpdate returns the words that tell the user to repeat the command as an update.
func (r Request) AdviceToUpdate() string {
	if r.Resume {
		return "give --update instead of --resume"
	}
	return "add --update"
}

// checkPlainStartOver says what a start over would do that needs the user's word, with the choices. It returns "" for an update
// that the user has asked for.
func (f Facts) checkPlainStartOver() string {
	if !f.IsPlain || f.hasNoResults() {
		return ""
	}
	const confirm = ": to accept that, add --update"
	p, d := f.Results.Plan, f.diff()
	isEdited := slices.ContainsFunc(f.findings(), func(finding Finding) bool { return finding.EditedRole != "" })
	if isEdited && f.hasUnfinishedResults() {
		return "discard the results of the unfinished run" + confirm
	}
	if role := f.paidRole(); role != "" {
		return "repeat all calls of role " + role + confirm + ", or give that role remember: true, so that it repeats them only this once"
	}
	for _, name := range p.Roles() {
		switch {
		case f.hasMovedFiles(name):
			return "make the numbered files of role " + name + " again, which were moved away or deleted" + confirm
		// The file table knows who has written an output with {input}, and a fingerprint without roles knows no output.
		case f.hasOlderOutput(name) && !p.Traits(name).Sink.PerInput && f.Old.Roles != nil:
			return "replace the output of role " + name + ", which the last run has not written" + confirm
		}
	}
	if tap := f.uncheckedTap(d); tap != "" {
		return "replace the output, and weir cannot check that role " + tap + " still has all its input" + confirm
	}
	if f.onlyReadsChanged() {
		return "make all results again" + confirm
	}
	return ""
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
	holdsHistory := func(name string) bool { return f.hasMovedFiles(name) || f.keepsLostInput(name) }
	if !f.IsPlain || f.Results.Recorded == nil || !slices.ContainsFunc(f.Results.Plan.Roles(), holdsHistory) {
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
	if edits := f.compare(); edits.Refusal != "" || len(edits.Notes) > 0 {
		return f
	}
	results := *f.Results
	results.Recorded = new(results.freshProvenance())
	f.Results = &results
	return f
}

// adviseResuming returns the end of the rejection of a plain run that --resume would avoid, or "".
func (f Facts) adviseResuming() string {
	isPlain := f.IsPlain
	if f.Update, f.IsPlain = false, false; !isPlain || f.decideResume().Action != Continue {
		return ""
	}
	return "; to add only the results of unread input, add --resume"
}

// adviseUpdating returns the end of the rejection of a plain run that --update would avoid, or "".
func (f Facts) adviseUpdating() string {
	isPlain := f.IsPlain
	if f.IsPlain = false; !isPlain || f.decideUpdate().Action != StartOver {
		return ""
	}
	return "; to start over anyway, add --update"
}

// checkPositions rejects an update of a tap whose position on a server does not show what has changed there.
func (f Facts) checkPositions(tap string) string {
	p := f.Results.Plan
	traits := p.Traits(tap).Tap
	if !storesResultsOf(p, tap) || f.Results.Recorded == nil || f.hasNoResults() {
		return ""
	}
	switch isRead := slices.Contains(f.Progress.Emitted, tap); {
	case traits.LacksCursor && isRead:
		return "role " + tap + " has read its table to the end, and has no cursor that shows what has changed since: " +
			"if rows are only added, in the order of the primary key, set cursor: [KEY] to that key, which keeps the position; " +
			"to read the entire table in each run, set cursor: none"
	case f.IsPlain && f.isQuery(tap) && (isRead && !f.Directory.isReplaying() || len(f.findEdit(tap)) > 0):
		return "role " + tap + " has already run a query, whose rows may have changed: to replace the output, add --update, " +
			"or set cursor: none for every run" + f.adviseResuming()
	}
	return ""
}

// isQuery reports whether a tap can continue only within one result of a server, and the user has not said what a later run does.
func (f Facts) isQuery(tap string) bool {
	traits := f.Results.Plan.Traits(tap).Tap
	return traits.Remote && traits.Spent != "" && !traits.IsSnapshot
}
