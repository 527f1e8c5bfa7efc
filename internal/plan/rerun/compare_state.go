package rerun

// This file has the rules of Compare for roles with state. They reject an edit that would lose stored state or make a
// result wrong.

import (
	"maps"
	"slices"
	"strings"

	"weir/internal/configkey"
	"weir/internal/pipefile"
	"weir/internal/plan"
)

// holdsState reports whether a role of the old plan has state on which later results depend.
func (d *planDiff) holdsState(name string) bool {
	switch d.oldPlan.Roles[name].Keeps { // Keeps says what the role retains between runs.
	case "":
		return false
	case RetainPeriod: // the input of the current time period
		return d.hasProgress(name) && slices.Contains(d.progress.InFlight, name)
	case RetainUntilEmitted, RetainUntilFinal: // the input, until its result has been emitted
		return d.hasProgress(name) && slices.Contains(d.progress.Pending, name)
	}
	return d.hasProgress(name)
}

// checkStateLoss rejects an edit that would drop the state of a role of the old plan, or mix it with state that was
// built with different settings.
func (d *planDiff) checkStateLoss(name string) *Reason {
	if !d.holdsState(name) {
		return nil
	}
	oldRole, newRole, declared := d.oldPlan.Roles[name], d.newPlan.Roles[name], d.oldPlan.declaredName(name)
	if d.inBothPlans(name) && newRole.Kind == oldRole.Kind {
		// State is a digest of the settings that define the state. It stays the same if a value is only spelled differently.
		if key := d.changedKey(name, configkey.InvalidatesState); key != "" && newRole.State != oldRole.State {
			return stateOfOtherSettings.with(declared, key)
		}
		return nil
	}
	// The role was removed or changed its kind. A new role with the same state settings suggests that it was renamed. That
	// is harmless only if its taps read their entire input again, from which it can rebuild the state.
	for _, other := range d.names {
		r := d.newPlan.Roles[other]
		if d.oldPlan.Pipeline == d.newPlan.Pipeline && !d.inBothPlans(other) && r.Kind == oldRole.Kind && r.State == oldRole.State &&
			!d.getsEntireInput(other) {
			return stateOfRenamedRole.with(declared, d.newPlan.declaredName(other))
		}
	}
	switch finished := !slices.Contains(d.progress.Pending, name); {
	// A role that has emitted everything retains these two kinds of state only for its own later runs, so nothing is lost.
	case finished && (oldRole.Keeps == RetainDedupeKeys || oldRole.Keeps == RetainAllInput):
		return nil
	case oldRole.Keeps == RetainDedupeKeys:
		return removedDedupe.with(declared)
	case !d.inBothPlans(declared):
		return removedState.with(declared)
	case oldRole.Kind == plan.KindOperator: // a stateful step; here, a window over unbounded input
		return lostWindows.with(declared)
	case d.checkPartialUpsert(declared) != nil: // Running the earlier file to its end would not help.
		return d.checkPartialUpsert(declared)
	}
	return otherStateFormat.with(declared)
}

// checkStateLocation rejects an edit after which a role would not find its state, because it expects it in another kind
// of storage or on another node. Adding nodes to a sharded role is safe, because its shards do not change.
func (d *planDiff) checkStateLocation(name string) *Reason {
	oldRole, newRole := d.oldPlan.Roles[name], d.newPlan.Roles[name]
	switch {
	case !d.resumes(name) || oldRole.Kind != newRole.Kind:
	case oldRole.Sharded && !newRole.Sharded:
		return stateInShards.with(d.newPlan.declaredName(name))
	case !oldRole.Sharded && oldRole.Nodes != newRole.Nodes && d.holdsState(name):
		return stateOnOneNode.with(d.newPlan.declaredName(name), oldRole.Nodes)
	}
	return nil
}

// checkPartialUpsert rejects an edit after which a role would see only a part of the input, and would overwrite the
// result of the entire input in an upsert table, a database table whose rows a sink replaces by key.
func (d *planDiff) checkPartialUpsert(name string) *Reason {
	oldRole, newRole, declared := d.oldPlan.Roles[name], d.newPlan.Roles[name], d.newPlan.declaredName(name)
	// RetainAllInput and RetainUntilFinal are used only by roles whose results go to an upsert table.
	upserts := newRole.Keeps == RetainAllInput || newRole.Keeps == RetainUntilFinal || newRole.Upserts
	total := name + pipefile.TotalSuffix
	// A live window is an aggregate over unbounded input. It runs as a single role, so it lacks the sums that the
	// aggregate's total held before the edit.
	becameLiveWindow := newRole.Keeps == RetainRunningState && d.hasProgress(total) &&
		slices.Contains([]Retention{RetainAllInput, RetainUntilFinal}, d.oldPlan.Roles[total].Keeps)
	// tap is an upstream tap that resumes, and so does not deliver its earlier input again.
	tap := d.resumingTap(name)
	var edit Code
	switch {
	case tap == "" || !upserts && !becameLiveWindow:
		return nil
	case becameLiveWindow:
		edit = nowUnbounded
	case !d.inBothPlans(name) || oldRole.Kind != newRole.Kind:
		edit = roleIsNew
	case d.newlyConnectedTap(name) != "":
		tap = d.newlyConnectedTap(name)
		edit = hasOtherInput
	// The role has received nothing yet, has retained all its input, or goes on retaining it as before.
	case !d.hasProgress(name) || oldRole.Keeps == RetainAllInput || oldRole.Keeps == newRole.Keeps:
		return nil
	// The role may have discarded input, at the end of a period or when it emitted a result.
	case oldRole.Keeps == RetainPeriod || slices.Contains(d.progress.Emitted, name):
		edit = hasDiscardedLines
	default:
		return nil
	}
	return partialUpsert.with(edit.with(declared), tap)
}

// windowsChanged reports whether the window definition of an aggregate has changed. The aggregate then cannot determine
// which of the new windows overlap those that it has already emitted.
func (d *planDiff) windowsChanged(name string) bool {
	total := name + pipefile.TotalSuffix
	if !d.resumes(name) || d.oldPlan.Roles[total].State == d.newPlan.Roles[total].State {
		return false
	}
	// Keys maps the dotted path of each key in the pipeline file to a digest of its value.
	oldDigests, newDigests := d.oldPlan.Roles[name].Keys, d.newPlan.Roles[name].Keys
	for path := range newDigests {
		if strings.HasPrefix(path, "aggregate.window.") && pipefile.RoleEditEffects()[path] == configkey.InvalidatesState && oldDigests[path] != newDigests[path] {
			return true
		}
	}
	return false
}

// rolesToStore returns the descriptions of the roles that are stored after the edit, and with which the next edit is
// compared. A dedupe role that was connected to a tap midway has never seen that tap's earlier lines, and will never
// recognize them as duplicates. rolesToStore marks it with the flag Forgets, which all later edits preserve.
// The flag Inserted depends on earlier edits too.
func (d *planDiff) rolesToStore() map[string]StoredRole {
	roles := maps.Clone(d.newPlan.Roles)
	for name, r := range roles {
		if r.Keeps == RetainDedupeKeys && (d.newlyConnectedTap(name) != "" || d.inBothPlans(name) && d.oldPlan.Roles[name].Forgets) {
			r.Forgets = true
		}
		r.Inserted = d.labelsOutputs(name)
		roles[name] = r
	}
	return roles
}
