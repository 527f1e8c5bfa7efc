package rerun

// This file has the rules for input that a tap has read and no longer finds, because its file is gone or has other lines. weir
// cannot tell expired input from withdrawn input, so the tap's key "deleted" says which it is:
//
//	         outputs that files share              outputs of a single file (RedoesFiles)
//	drop     a finding, so an update starts over   they are removed
//	keep     they stay, and prevent a start over   they stay, also in a start over
//	not set  an update is rejected                 an update is rejected
//
// The outputs of a single file are always replaced together with that file. For a sink with {input}, a file that has only left the
// tap's pattern counts as gone.

import (
	"maps"
	"slices"

	"weir/internal/configkey"
	"weir/internal/connector"
	"weir/internal/connector/kinds"
	"weir/internal/plan"
)

func deletedKey(p *plan.Plan, tap string) string { return kinds.TapDeleted(p.File().Roles[tap].Tap) }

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
		return matters && isCompared && (changes.MayLackInput || r.HasVanishedFiles) && !RedoesFiles(r.Plan, tap)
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
		gone, changes.Replaced = f.Results.AbsentInputs[tap], nil
	}
	switch key, unlisted := deletedKey(p, tap), f.Results.Inputs[tap].Unlisted; {
	case key == connector.DropDeleted && unlisted != "":
		return dropLacksInput.with(tap, unlisted)
	case key != "" || p.Traits(tap).Tap.Follows || !storesResultsOf(p, tap) || f.hasNoResults():
	case len(gone) > 0:
		return Quote(connector.RejectGoneInput(tap, formatSorted(gone)))
	case len(changes.Replaced) > 0 && f.IsPlain:
		return Quote(connector.RejectReplacedInput(tap, formatSorted(changes.Replaced)))
	}
	return nil
}

// addsReplacedFiles reports whether the files that a tap reads again are new input, as a nightly export is. Once other files of the
// tap have expired, a replaced one may as well be a correction. So may one that has changed since an unfinished run began.
func (f Facts) addsReplacedFiles(tap string) bool {
	if !f.keepsSharedResults(tap) {
		return false
	}
	p, changes := f.Results.Plan, f.Inspections[tap].Changes
	mayBeCorrection := len(changes.Deleted) > 0 || f.hasUnfinishedResults() && !f.Directory.HasSameFiles
	if len(changes.Replaced) == 0 || mayBeCorrection {
		return false
	}
	return len(p.PerInputSinksOf(tap)) == 0 && isSubset(changes.Revised, changes.Overwritten) || RoleHarmedByRepeats(p, tap) == ""
}

// keptReplacedFiles returns the files whose earlier lines have results that must stay. --update takes a file that still has many
// of its lines for a correction, even if it is shorter. So it does any file that has an output with {input}.
func (f Facts) keptReplacedFiles(tap string) []string {
	if !f.keepsSharedResults(tap) || !f.IsPlain && len(f.Results.Plan.PerInputSinksOf(tap)) > 0 {
		return nil
	}
	changes := f.Inspections[tap].Changes
	return slices.DeleteFunc(slices.Clone(changes.Replaced), func(path string) bool {
		return !f.IsPlain && slices.Contains(changes.Revised, path) && !slices.Contains(changes.Overwritten, path)
	})
}

// adviceOnKeptInput returns the first remedies for a start over that would lack the input of a tap with `deleted: keep`, or "".
func (f Facts) adviceOnKeptInput() string {
	for _, tap := range f.Results.Plan.Roles() {
		if f.keepsSharedResults(tap) && len(f.Inspections[tap].Changes.Deleted) > 0 {
			return "restore it, or put {input} into the name of each sink's file, so that each input has its own output; "
		}
	}
	return ""
}

func (f Facts) findDroppedInput(tap string) []Finding {
	inspection, p := f.Inspections[tap], f.Results.Plan
	switch changes := inspection.Changes; {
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
