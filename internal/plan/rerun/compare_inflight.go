package rerun

// This file has the rules of Compare for records in flight.
//
// After a crash, unacked records are redelivered, and a sink or a role with state drops those that it already has by
// their IDs. An ID depends on the path that the record takes and on its framing (single lines or blocks of lines), so an
// edit of either would cause duplicates.

import (
	"cmp"
	"maps"
	"slices"

	"weir/internal/configkey"
	"weir/internal/plan"
)

// checkRecordIDs rejects an edit after which records in flight would reach dest, a sink or a role with state, under
// different IDs. It returns the reason, or nil if the edit is safe.
func (d *planDiff) checkRecordIDs(dest string) *Reason {
	// previousDest is the role that wrote to the same output in the old plan, which may have had another name.
	newRole, previousDest := d.newPlan.Roles[dest], cmp.Or(d.previousWriter(dest), dest)
	// The edit is safe in any of these cases:
	//
	//   - No records are in flight to dest.
	//   - dest is new, so it has none of the records yet.
	//   - dest is a dedupe that still has the keys of all earlier lines, and so drops a repeated line whatever its ID.
	//   - dest is a sink for which a repeated line is harmless, or that now writes to a different output.
	isSafe := !slices.Contains(d.progress.InFlight, previousDest) || !d.inBothPlans(dest) && previousDest == dest || d.isCompleteDedupe(dest) ||
		newRole.Kind == plan.KindSink && (newRole.Writes == WriteIdempotent || newRole.Output != d.oldPlan.Roles[previousDest].Output)
	// The output journal of a role with side effects also recognizes records by their IDs.
	mayRepeatCalls := len(d.progress.InFlight) > 0 && d.mayHaveHadSideEffects(dest)
	if isSafe && !mayRepeatCalls {
		return nil
	}
	// Keeps is the kind of state that a role retains, or "" if it has none. A role with state emits records with new IDs,
	// so edits upstream of it do not matter to dest.
	hasState := func(name string) bool { return d.newPlan.Roles[name].Keeps != "" }
	rolesOnPath := append(d.newPlan.upstream(dest, hasState), dest)
	if inserted := d.insertedStep(dest); inserted != "" { // dest recognizes records by the IDs with which they reach that step
		rolesOnPath = d.newPlan.upstream(inserted, hasState)
	}
	changedUpstream := make(map[string]string) // maps a role to an upstream role that was edited, and whose output may differ now
	for _, name := range rolesOnPath {
		if d.hasChangedLogic(name) {
			for _, downstream := range reachable(name, d.successors, hasState) {
				changedUpstream[downstream] = name
			}
		}
	}
	for _, name := range rolesOnPath {
		edit := d.idChangingEdit(name, dest)
		// Splits is set if the content of a line decides how it is routed to this role. If an upstream edit changes that
		// content, the line may take another path, and so get another ID.
		if edit == nil && changedUpstream[name] != "" && d.newPlan.Roles[name].Splits && (name == dest || !hasState(name)) {
			edit = mayRouteDifferently.with(changedUpstream[name])
		}
		if edit != nil {
			return editInFlight.with(edit, d.newPlan.declaredName(dest))
		}
	}
	return nil
}

// checkFraming checks for roles that should emit single lines, but must continue to emit blocks because their earlier
// runs did. That matters if the lines are divided among branches that rejoin: the lines of a block then arrive branch by
// branch, and not in their original order.
//
// If the edit has caused that problem, checkFraming returns a rejection. If the pipeline already ran that way, it
// returns r with a warning added. framingOf returns the framing that a role will use. oldPlan is zero if no fingerprint
// was stored.
func (r CompareResult) checkFraming(oldPlan Fingerprint, framingOf func(role string) string) CompareResult {
	// LinesFor is the reason why a role should emit single lines, if any.
	for _, name := range slices.Sorted(maps.Keys(r.PlanFingerprint.Roles)) {
		reason := r.PlanFingerprint.Roles[name].LinesFor
		if reason == "" || framingOf(name) != plan.Blocks {
			continue
		}
		problem := blocksAreSplit.with(r.PlanFingerprint.declaredName(name), reason)
		if oldRole, known := oldPlan.Roles[name]; known && oldRole.LinesFor == "" {
			return CompareResult{Rejection: orStartOver(undoEdit.with(problem))}
		}
		r.Notes = append(r.Notes, startOverForOrder.with(problem).asWarning())
	}
	return r
}

// mayDuplicateLines reports whether a role was edited while its results for a block may be partly stored. The block is
// then processed again. Results that differ from the stored ones have other IDs, so the sink stores them too.
func (d *planDiff) mayDuplicateLines(name string) bool {
	if !d.inBothPlans(name) || !d.hasChangedLogic(name) {
		return false
	}
	hasState := func(role string) bool { return d.newPlan.Roles[role].Keeps != "" }
	affected := append(reachable(name, d.successors, hasState), name)
	// Results may be partly stored only if some role emits a separate record for each line of a block (Divides).
	return slices.ContainsFunc(affected, func(role string) bool { return d.newPlan.Roles[role].Divides }) &&
		slices.ContainsFunc(affected, func(role string) bool { return slices.Contains(d.progress.InFlight, role) })
}

// hasChangedLogic reports whether a role's step, command or script was edited, so that it may give another result for
// the same line.
func (d *planDiff) hasChangedLogic(name string) bool {
	oldRole, newRole := d.oldPlan.Roles[name], d.newPlan.Roles[name]
	hasNewCommand := slices.ContainsFunc([]string{"exec", "sh", "function", "args"}, func(key string) bool {
		return oldRole.Keys[key] != newRole.Keys[key]
	})
	return newRole.Kind == plan.KindStep && d.changedKey(name, configkey.ChangesResults) != "" ||
		newRole.Kind == plan.KindProgram && (hasNewCommand || d.changedScript(name) != "")
}

// idChangingEdit describes the edit of a role that changes the IDs of its records on their path to dest. It returns nil
// if there is no such edit.
func (d *planDiff) idChangingEdit(name, dest string) *Reason {
	// The declared name is the one in the user's file, which differs from name for a role that weir has generated.
	oldRole, newRole, declaredName := d.oldPlan.Roles[name], d.newPlan.Roles[name], d.newPlan.declaredName(name)
	effects := []configkey.EditEffect{configkey.ChangesRecordIDs}
	switch {
	case newRole.Kind == plan.KindTap:
		effects = append(effects, configkey.ChangesLocation, configkey.ResetsPosition)
	case name == dest: // the settings of dest affect only the records that leave it
		effects = nil
	}
	switch key := d.changedKey(name, effects...); {
	case !d.inBothPlans(name):
		return roleIsNew.with(declaredName)
	case oldRole.Inserted && !d.labelsOutputs(name):
		return insertedStepChanged.with(declaredName)
	case key != "":
		return hasOtherKey.with(declaredName, key)
	case oldRole.Edges != newRole.Edges && (name == dest || newRole.Keeps == ""): // Edges is a digest of the edges on which the role's record IDs depend
		return hasOtherEdges.with(declaredName)
	// Records is the framing. AnyRecords means that the role can use either framing, and so can keep the old one.
	case oldRole.Records != newRole.Records && !newRole.AnyRecords && name != dest:
		return hasOtherRecords.with(declaredName, newRole.Records)
	}
	return nil
}

// checkChangedCalls rejects an edit that may change the unacked lines for which a role with side effects has made calls.
// Its output journal would take them for new lines.
func (f Facts) checkChangedCalls() *Reason {
	d := f.diff()
	hasState := func(name string) bool { return f.New.Roles[name].Keeps != "" } // Such a role resends its stored output.
	for _, dest := range d.names {
		hasUnackedCalls := f.New.Roles[dest].NonIdempotent && slices.Contains(f.Progress.InFlight, dest)
		if !hasUnackedCalls || f.AllowDuplicates {
			continue
		}
		for _, name := range f.New.upstream(dest, hasState) {
			if edit := cmp.Or(d.changedKey(name, configkey.ChangesResults), d.changedScript(name)); edit != "" {
				return editRepeatsCalls.with(f.New.declaredName(name), edit, dest)
			}
		}
	}
	return nil
}
