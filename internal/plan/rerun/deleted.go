package rerun

// This file has the rules for input that a tap has read and no longer finds. weir cannot tell expired input from withdrawn input,
// so the tap's key "deleted" says which it is:
//
//	         outputs that files share              outputs of a single file (RedoesFiles)
//	drop     a finding, so an update starts over   they are removed
//	keep     they stay, and prevent a start over   they stay, also in a start over
//	not set  an update is rejected                 an update is rejected
//
// For a sink with {input}, a file that has only left the tap's pattern counts as gone.
//
// The key "changed" likewise says whether a file that has changed other than by appending replaces its earlier results, which is a
// finding, or adds to them, which prevents a start over. checkChangedKey has the cases without it.

import (
	"maps"
	"slices"

	"weir/internal/configkey"
	"weir/internal/connector"
	"weir/internal/connector/kinds"
	"weir/internal/plan"
)

func deletedKey(p *plan.Plan, tap string) string { return kinds.TapDeleted(p.File().Roles[tap].Tap) }
func changedKey(p *plan.Plan, tap string) string { return kinds.TapChanged(p.File().Roles[tap].Tap) }

// dropsInput reports whether the user wants only the results of a tap's present input.
func dropsInput(p *plan.Plan, tap string) bool {
	return deletedKey(p, tap) == connector.DropDeleted || p.Traits(tap).Tap.IsSnapshot
}

// keepsOwnOutputs reports whether a start over leaves the outputs of a tap's deleted files in place.
func keepsOwnOutputs(p *plan.Plan, tap string) bool {
	return deletedKey(p, tap) == connector.KeepDeleted && RedoesFiles(p, tap)
}

// keepsSharedResults reports whether an update must keep the results of a tap's lost input, which no start over can do.
func (f Facts) keepsSharedResults(tap string) bool {
	return f.Update && deletedKey(f.Results.Plan, tap) == connector.KeepDeleted && !RedoesFiles(f.Results.Plan, tap)
}

// mustFindDeleted reports whether the verdict depends on which input is gone, and so on Facts.Inspections.
func (f Facts) mustFindDeleted() bool {
	r := f.Results
	return r != nil && slices.ContainsFunc(r.Plan.Roles(), func(tap string) bool {
		key := deletedKey(r.Plan, tap)
		matters := key == connector.DropDeleted || key == "" && f.Update && !r.Plan.Traits(tap).Tap.Follows
		changes, isCompared := r.Inputs[tap]
		mayAdd := changedKey(r.Plan, tap) == connector.AddChanged && len(changes.Revised) > 0
		return mayAdd || matters && isCompared && (changes.MayLackInput || r.HasVanishedFiles) && !RedoesFiles(r.Plan, tap)
	})
}

// checkDeletedKey rejects an update that depends on the key "deleted" of a tap that lacks it. It also rejects one that would take
// a missing mount or a wrong pattern for withdrawn input.
func (f Facts) checkDeletedKey(tap string) *Reason {
	p, changes := f.Results.Plan, f.Inspections[tap].Changes
	gone := slices.Clone(changes.Deleted)
	for _, path := range changes.Copied {
		gone = append(gone, "the original of "+path)
	}
	if RedoesFiles(p, tap) {
		gone = f.Results.AbsentInputs[tap]
	}
	switch key, unlisted := deletedKey(p, tap), f.Results.Inputs[tap].Unlisted; {
	case key == connector.DropDeleted && unlisted != "":
		return dropLacksInput.with(tap, unlisted)
	case p.Traits(tap).Tap.Follows || !storesResultsOf(p, tap) || f.hasNoResults():
		return nil
	case key != "" || len(gone) == 0 || len(changes.Versioned) > 0 && changedKey(p, tap) == "":
		return f.checkChangedKey(tap)
	}
	if changedKey(p, tap) == connector.AddChanged {
		return inputIsGone.with(tap, formatSorted(gone))
	}
	return orDropDeleted.with(inputIsGone.with(tap, formatSorted(gone)))
}

// checkChangedKey rejects an update that depends on the key "changed" of a tap that lacks it. The message offers no value that
// would remove results which the user has chosen to keep.
func (f Facts) checkChangedKey(tap string) *Reason {
	p, changes := f.Results.Plan, f.Inspections[tap].Changes
	if changedKey(p, tap) != "" || dropsInput(p, tap) || RedoesFiles(p, tap) {
		return nil
	}
	files, keeps := changes.Uncertain, f.keepsSharedResults(tap)
	if keeps || len(changes.Versioned) > 0 {
		files = changes.Changed
	}
	cause := findsOtherLines.with(tap, formatSorted(files))
	if len(files) == 0 {
		cause = hasReadVersions.with(tap, formatSorted(changes.Versioned))
	}
	switch {
	case len(files) == 0 && (keeps || len(changes.Versioned) == 0):
		return nil
	case len(p.PerInputSinksOf(tap)) > 0: // Lint rejects the other value, as it does with watch.
		return setChangedReplace.with(cause)
	case p.File().Roles[tap].Tap.Watch:
		return setChangedAdd.with(cause)
	case keeps && len(changes.Versioned) > 0:
		return setChangedAdd.with(keepsVersions.with(cause, formatSorted(changes.Versioned)))
	case keeps && len(changes.Deleted) > 0:
		return orRestoreAndReplace.with(setChangedAdd.with(cause), formatSorted(changes.Deleted))
	}
	return orChangedReplace.with(setChangedAdd.with(cause))
}

// checkEditedPatterns rejects a tap whose new pattern matches nothing, which would otherwise pass for input that has expired.
func (f Facts) checkEditedPatterns() *Reason {
	r := f.Results
	if r == nil || r.Recorded == nil || r.Plan.Endless() {
		return nil
	}
	for _, tap := range r.Plan.Roles() {
		isEdited := func(key string) bool { return r.Recorded.Roles[tap].Settings[key] != r.Versions[tap].Settings[key] }
		if problem := r.Inputs[tap].NoMatch; problem != "" && (r.hasOtherSelection(tap) || slices.ContainsFunc(selectionKeys, isEdited)) {
			return patternFindsNothing.with(tap, problem)
		}
	}
	return nil
}

// addsReplacedFiles reports whether all files that a tap reads again are new input, as a nightly export is.
func (f Facts) addsReplacedFiles(tap string) bool {
	changes := f.Inspections[tap].Changes
	return f.Results != nil && changedKey(f.Results.Plan, tap) == connector.AddChanged && len(changes.Changed) > 0 &&
		isSubset(changes.Revised, changes.Changed)
}

// keptReplacedFiles returns the files whose earlier lines have results that an update must keep.
func (f Facts) keptReplacedFiles(tap string) []string {
	p, changes := f.Results.Plan, f.Inspections[tap].Changes
	switch key := changedKey(p, tap); {
	case !f.Update || key == connector.ReplaceChanged || dropsInput(p, tap) || RedoesFiles(p, tap):
		return nil
	case key == connector.AddChanged:
		return slices.Concat(changes.Versioned, changes.Changed)
	}
	return slices.Concat(changes.Versioned, changes.Uncertain)
}

// keepsLostInput reports whether the output holds results of a tap that no start over can make again, and that must stay.
func (f Facts) keepsLostInput(tap string) bool {
	keepsExpired := f.keepsSharedResults(tap) || f.Results.Plan.Traits(tap).Tap.Follows
	inspection := f.Inspections[tap]
	return keepsExpired && len(inspection.Missing) > len(inspection.Changes.Versioned) || len(f.keptReplacedFiles(tap)) > 0
}

// adviceOnKeptInput returns the first remedy for a start over that would lack the input of a tap with `deleted: keep`, or nil.
func (f Facts) adviceOnKeptInput() *Reason {
	for _, tap := range f.Results.Plan.Roles() {
		if f.keepsSharedResults(tap) && len(f.Inspections[tap].Changes.Deleted) > 0 {
			return restoreInput.with()
		}
	}
	return nil
}

func (f Facts) findDroppedInput(tap string) []Finding {
	p := f.Results.Plan
	printsTotals := !storesResultsOf(p, tap) && slices.ContainsFunc(downstreamUntilTotals(p, tap), p.IsTotaling)
	switch changes := f.Inspections[tap].Changes; {
	case printsTotals && deletedKey(p, tap) == "" && len(changes.Deleted) > 0 && !p.Traits(tap).Tap.Follows: // No stored result is lost.
		return []Finding{newFinding(inputDropped, formatSorted(changes.Deleted), tap)}
	case deletedKey(p, tap) != connector.DropDeleted || RedoesFiles(p, tap):
	case len(changes.Dropped) > 0:
		return []Finding{newFinding(inputDropped, formatSorted(changes.Dropped), tap)}
	case len(changes.Copied) > 0:
		return []Finding{newFinding(inputCopied, formatSorted(changes.Copied), tap)}
	}
	return nil
}

// applyDeletedKeys completes the verdict on an update with the deleted files that have outputs of their own.
func (f Facts) applyDeletedKeys(v Verdict) Verdict {
	if v.Outcome == Reject {
		return v
	}
	p := f.Results.Plan
	for _, tap := range p.Roles() {
		// Beside shared outputs, only a start over removes those of {input}.
		removesOwnOutputs := RedoesFiles(p, tap) || v.Outcome == StartOver && len(p.PerInputSinksOf(tap)) > 0
		switch {
		case deletedKey(p, tap) == connector.DropDeleted && removesOwnOutputs:
			v.DroppedInputs = append(v.DroppedInputs, f.Results.AbsentInputs[tap]...)
		case keepsOwnOutputs(p, tap):
			v.KeptInputs = append(v.KeptInputs, f.Results.AbsentInputs[tap]...)
		}
	}
	v.DroppedInputs, v.KeptInputs = configkey.SortedUnique(v.DroppedInputs), configkey.SortedUnique(v.KeptInputs)
	if len(v.DroppedInputs) > 0 && v.Outcome == Continue {
		v.Summary, v.isIdle = removingResults.with(formatSorted(v.DroppedInputs)), false
	}
	return v
}

// storesResultsOf reports whether the lines of a tap reach some output that outlasts the run.
func storesResultsOf(p *plan.Plan, tap string) bool {
	return slices.ContainsFunc(slices.Collect(maps.Keys(p.Downstream(tap))), func(name string) bool { return storesOutput(p, name) })
}
