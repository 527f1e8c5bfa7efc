package rerun

// A scheduled run only adds the results of new input, and never starts over. Where weir run would start over, the user must choose
// between --from-start and --keep-results. This file rejects the edits of weir apply that would mix old and new results, and finds
// the totals that a run would split. The taps of a node check those before they send a line.

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"weir/internal/configkey"
	"weir/internal/plan"
)

// checkScheduledEdit rejects an edit that changes the results of a scheduled pipeline, unless KeepResults has its role.
func (f Facts) checkScheduledEdit() *Reason {
	if !f.HasScheduledResults {
		return nil
	}
	d, roles := f.diff(), slices.Clone(f.KeepResults)
	var firstEdit *Reason
	for _, name := range d.names {
		declared := f.New.declaredName(name)
		if edit := d.editOfResults(name); edit != nil && !slices.Contains(f.KeepResults, declared) {
			firstEdit, roles = cmp.Or(firstEdit, edit), append(roles, declared)
		}
	}
	if firstEdit == nil {
		return nil
	}
	return scheduleKeepsResults.with(firstEdit, strings.Join(configkey.SortedUnique(roles), ","))
}

// editOfResults says why a role would treat the input of earlier runs differently, or returns nil.
func (d *planDiff) editOfResults(name string) *Reason {
	if !d.dependsOnEarlierInput(name) {
		return nil
	}
	oldRole, newRole, declared := d.oldPlan.Roles[name], d.newPlan.Roles[name], d.newPlan.declaredName(name)
	if newRole.PerInput && newRole.Output != oldRole.Output { // The sink's tap reads each file again that lacks an output.
		return nil
	}
	if !d.inBothPlans(name) {
		return roleIsNew.with(declared)
	}
	effects := []configkey.EditEffect{configkey.ChangesResults, configkey.InvalidatesState, configkey.ChangesRecordIDs, configkey.ChangesFormat}
	if newRole.Kind != plan.KindTap { // A tap recognizes what it has read at another location.
		effects = append(effects, configkey.ChangesLocation)
	}
	if edited := cmp.Or(d.changedKey(name, effects...), d.changedScript(name)); edited != "" {
		return hasOtherKey.with(declared, edited)
	}
	runsProgram := newRole.Keys["exec"] != "" || newRole.Keys["sh"] != "" || newRole.Keys["function"] != ""
	if lockFile := d.changedLockFile(); runsProgram && lockFile != "" {
		return hasOtherLockFile.with(declared, lockFile)
	}
	if d.hasOtherEarlierInput(name) {
		return hasOtherEdges.with(declared)
	}
	return nil
}

// dependsOnEarlierInput reports whether a role is, or follows, a tap that will not deliver its earlier input again.
func (d *planDiff) dependsOnEarlierInput(name string) bool {
	return d.resumingTap(name) != "" || d.resumes(name) && len(d.newPlan.Roles[name].Inputs) > 0
}

// hasOtherEarlierInput reports whether the edges into a role have changed, other than by those of new taps or from a new step,
// which is an edit of its own.
func (d *planDiff) hasOtherEarlierInput(name string) bool {
	oldRole, newRole := d.oldPlan.Roles[name], d.newPlan.Roles[name]
	if slices.Equal(oldRole.From, newRole.From) {
		return oldRole.Edges != newRole.Edges
	}
	upstream := d.newPlan.upstream(name, d.inBothPlans)
	isRemoved := func(from string) bool { return !slices.Contains(upstream, from) }
	isAdded := func(from string) bool {
		return d.inBothPlans(from) && d.dependsOnEarlierInput(from) && !slices.Contains(oldRole.From, from)
	}
	return slices.ContainsFunc(oldRole.From, isRemoved) || slices.ContainsFunc(newRole.From, isAdded)
}

// WithKeptTotals returns f with the totals to which each run may add its own. Those are the roles in kept, and those that old, the
// stored fingerprint, has from an earlier --keep-results.
func (f Fingerprint) WithKeptTotals(old Fingerprint, kept []string) Fingerprint {
	f.Roles = maps.Clone(f.Roles)
	for name, r := range f.Roles {
		isKept := old.Roles[name].AddsTotals || slices.Contains(kept, f.declaredName(name))
		r.AddsTotals = isKept && r.Keeps == RetainUntilEmitted
		f.Roles[name] = r
	}
	return f
}

// splitTotal returns connector.RepeatHarm.SplitTotal for a tap.
func (d *planDiff) splitTotal(tap string) string {
	for _, name := range reachable(tap, d.successors, neverStop) {
		if r := d.newPlan.Roles[name]; r.Keeps == RetainUntilEmitted && !r.AddsTotals {
			return name
		}
	}
	return ""
}
