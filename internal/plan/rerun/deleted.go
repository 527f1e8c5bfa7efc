package rerun

// This file has the rules for input that a tap has read and no longer finds. weir cannot tell an expired file from a withdrawn
// one, so the tap's key "deleted" says which it is:
//
//	         outputs that files share            outputs of a single file (RedoesFiles)
//	drop     a finding, so an update starts over  they are removed
//	keep     they stay, and prevent a start over  they stay, also in a start over
//	not set  they stay, and prevent a start over, with a warning
//
// The outputs of a sink with {input} stay in a start over unless the key is drop. So do those of a file that has only left the
// tap's pattern.

import (
	"fmt"
	"slices"

	"weir/internal/configkey"
	"weir/internal/connector"
	"weir/internal/connector/kinds"
	"weir/internal/plan"
)

// An AbsentInput is a file in the file table that its tap no longer lists, with the locations of its outputs.
type AbsentInput struct {
	Path    string
	Outputs []string
}

func deletedKey(p *plan.Plan, tap string) string { return kinds.TapDeleted(p.File().Roles[tap].Tap) }

// keepsOwnOutputs reports whether a start over leaves the outputs of a tap's deleted files in place.
func keepsOwnOutputs(p *plan.Plan, tap string) bool {
	key := deletedKey(p, tap)
	return (key == connector.KeepDeleted || key == "" && len(p.PerInputSinksOf(tap)) > 0) && RedoesFiles(p, tap)
}

// MustFindDeleted reports whether the verdict depends on which input is gone, and so on Facts.Inspections.
func (f Facts) MustFindDeleted() bool {
	r := f.Results
	return r != nil && slices.ContainsFunc(r.Plan.Roles(), func(tap string) bool {
		key := deletedKey(r.Plan, tap)
		matters := key == connector.DropDeleted || key == "" && f.Update && !r.Plan.Traits(tap).Tap.Follows
		changes, isCompared := r.Inputs[tap]
		return matters && isCompared && (changes.MayLackInput || r.HasVanishedFiles) && !RedoesFiles(r.Plan, tap)
	})
}

// adviceOnDeletedKey completes the rejection of a start over that would lack input, if a tap has not said what that means.
func (f Facts) adviceOnDeletedKey() string {
	p := f.Results.Plan
	for _, tap := range p.Roles() {
		if len(f.Inspections[tap].Changes.Deleted) == 0 || deletedKey(p, tap) != "" || p.Traits(tap).Tap.Follows {
			continue
		}
		if RedoesFiles(p, tap) {
			return "; or give role " + tap + " deleted: keep or deleted: drop"
		}
		return "; if that input was withdrawn, give role " + tap + " deleted: drop"
	}
	return ""
}

// checkDroppingTap rejects an update that would take a missing mount or a wrong pattern for withdrawn input.
func (f Facts) checkDroppingTap(tap string) string {
	problem := f.Results.Inputs[tap].Unlisted
	if problem == "" || deletedKey(f.Results.Plan, tap) != connector.DropDeleted {
		return ""
	}
	return fmt.Sprintf("role %s has deleted: drop, and cannot find all its input (%s): restore the input, or correct the pattern",
		tap, problem)
}

func (f Facts) findDroppedInput(tap string) []Finding {
	inspection, p := f.Inspections[tap], f.Results.Plan
	switch changes := inspection.Changes; {
	case deletedKey(p, tap) != connector.DropDeleted || RedoesFiles(p, tap):
	case len(changes.Dropped) > 0:
		return []Finding{newFinding("%s of role %s is gone", formatSorted(changes.Dropped), tap)}
	case len(changes.Copied) > 0:
		return []Finding{newFinding("%s of role %s has replaced a file that was read", formatSorted(changes.Copied), tap)}
	}
	return nil
}

// applyDeletedKeys completes the verdict on an update.
func (f Facts) applyDeletedKeys(v Verdict) Verdict {
	if v.Action == Reject {
		return v
	}
	p := f.Results.Plan
	for _, tap := range p.Roles() {
		changes := f.Inspections[tap].Changes
		deleted, outputs := slices.Clone(changes.Deleted), []string(nil)
		for _, path := range changes.Copied {
			deleted = append(deleted, "the original of "+path)
		}
		// Beside shared outputs, only a start over removes those of {input}.
		dropsOwnOutputs := deletedKey(p, tap) == connector.DropDeleted &&
			(RedoesFiles(p, tap) || v.Action == StartOver && len(p.PerInputSinksOf(tap)) > 0)
		if RedoesFiles(p, tap) || dropsOwnOutputs {
			deleted = nil
			for _, input := range f.Results.AbsentInputs[tap] {
				deleted, outputs = append(deleted, input.Path), append(outputs, input.Outputs...)
			}
		}
		switch key := deletedKey(p, tap); {
		case len(deleted) == 0 || p.Traits(tap).Tap.Follows:
		case dropsOwnOutputs:
			v.DroppedInputs = append(v.DroppedInputs, deleted...)
		case keepsOwnOutputs(p, tap):
			if v.KeptInputs = append(v.KeptInputs, deleted...); key == "" {
				v.warnOfDeleted(tap, deleted, outputs)
			}
		case key == "" && v.Action == Continue:
			v.warnOfDeleted(tap, deleted, outputs)
		}
	}
	v.DroppedInputs, v.KeptInputs = configkey.SortedUnique(v.DroppedInputs), configkey.SortedUnique(v.KeptInputs)
	if len(v.DroppedInputs) > 0 && v.Action == Continue {
		v.Summary, v.IsIdle = "removing the results of "+formatSorted(v.DroppedInputs)+", which is gone, and resuming", false
	}
	return v
}

func (v *Verdict) warnOfDeleted(tap string, deleted, outputs []string) {
	results := "the results stay in the output"
	if len(outputs) > 0 {
		results = "the results stay in " + formatSorted(outputs)
	}
	warning := fmt.Sprintf("warning: role %s no longer finds %s, which it has read, and %s: "+
		"give the tap deleted: drop to remove them, or deleted: keep", tap, formatSorted(deleted), results)
	if slices.Contains(v.Provenance.WarnedOfDeleted, tap) {
		v.Reminders = append(v.Reminders, warning)
		return
	}
	v.Notes = append(v.Notes, warning)
	v.Provenance.WarnedOfDeleted = append(slices.Clip(v.Provenance.WarnedOfDeleted), tap)
}

// CheckPublishedInput returns why an unfinished update must not replace the published output, or "". published is
// Facts.Published.
func CheckPublishedInput(p *plan.Plan, published map[string]connector.Inspection) string {
	for _, name := range p.Roles() {
		for _, tap := range tapsOf(p, name) {
			if deleted := published[tap].Changes.Deleted; len(deleted) > 0 && storesOutput(p, name) && !keepsOwnOutputs(p, tap) {
				return "the unfinished update would replace the last good output by one that lacks the deleted input " + formatSorted(deleted) +
					": restore that input, or to accept the loss, use --from-start"
			}
		}
	}
	return ""
}
