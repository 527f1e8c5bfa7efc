package rerun

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"weir/internal/configkey"
	"weir/internal/pipefile"
	"weir/internal/plan"
)

// Progress describes how far the roles of the stored plan got.
type Progress struct {
	Used     []string // roles that have run on some input: they may have read, stored or written a line
	Pending  []string // roles that may hold input whose result they have not emitted
	Emitted  []string // roles that have emitted a result for their entire input
	InFlight []string // roles that may have stored unacked records, which will be redelivered

	// StoppedCleanly is true if all records in flight stem from Ctrl-C, and none from a kill or a failure.
	StoppedCleanly bool
	// Insertable has the InsertableSteps of the new plan.
	Insertable []string
}

// A CompareResult is the outcome of Compare.
type CompareResult struct {
	// Rejection has the edit, what would go wrong, and the remedy. If it is nil, the pipeline can continue.
	Rejection *Reason
	// Notes has a reason for each edit that applies only to new input.
	Notes []*Reason
	// BeginFiles lists the names of the sinks that would overwrite an existing file. The file would then have only the
	// results of the new input.
	BeginFiles []string
	// PlanFingerprint is the fingerprint to store if the pipeline continues. The next edit is compared against it.
	PlanFingerprint Fingerprint
}

// Compare is the first stage of Decide.
//
// It checks whether a pipeline that has made progress under oldPlan still produces correct results if it
// continues under newPlan. It applies each rule to each role, and reports the first rejection. Every rejection also
// offers the flag --from-start, which discards all progress.
func Compare(oldPlan Fingerprint, progress Progress, newPlan Fingerprint) CompareResult {
	d := newPlanDiff(oldPlan, progress, newPlan)
	result := CompareResult{PlanFingerprint: newPlan}
	for _, name := range slices.Sorted(maps.Keys(oldPlan.Roles)) {
		result.Rejection = cmp.Or(result.Rejection, d.checkStateLoss(name))
	}
	for _, name := range d.names {
		result.Rejection = cmp.Or(result.Rejection, d.checkStateLocation(name), d.checkPartialUpsert(name), d.checkRereads(name),
			d.checkFramingChange(name), d.checkOutputDamage(name), d.checkRecordIDs(name))
		if notice := d.editNotice(name); notice != nil {
			result.Notes = append(result.Notes, notice)
		}
		if d.replacesFile(name) {
			result.BeginFiles = append(result.BeginFiles, name)
		}
	}
	if result.Rejection != nil {
		return CompareResult{Rejection: orStartOver(result.Rejection)}
	}
	if name := d.changedLockFile(); name != "" {
		result.Notes = append(result.Notes, lockFileChanged.with(name))
	}
	result.PlanFingerprint.Roles = d.rolesToStore()
	// A later edit may restore a tap that this one removes, or point a sink back at a file that it no longer writes. So
	// store the removed taps, as Retired, and those files, as LeftFiles.
	result.PlanFingerprint.Retired = d.removedTaps()
	result.PlanFingerprint.LeftFiles = d.abandonedFiles()
	return result
}

// A planDiff is the change from one Fingerprint to the next. Its check methods are the rules of Compare. Each returns
// nil or a rejection, to which Compare appends --from-start as the last remedy.
type planDiff struct {
	oldPlan, newPlan Fingerprint
	progress         Progress
	names            []string            // role names of newPlan, sorted
	successorsOf     map[string][]string // the roles directly downstream of each role of newPlan
}

func newPlanDiff(oldPlan Fingerprint, progress Progress, newPlan Fingerprint) *planDiff {
	d := &planDiff{oldPlan: oldPlan, newPlan: newPlan, progress: progress, names: slices.Sorted(maps.Keys(newPlan.Roles)),
		successorsOf: make(map[string][]string)}
	for _, name := range d.names {
		for _, from := range newPlan.Roles[name].From { // From lists the roles directly upstream
			d.successorsOf[from] = append(d.successorsOf[from], name)
		}
	}
	return d
}

// inBothPlans reports whether a role exists before and after the edit. A renamed pipeline shares no role with the old
// one.
func (d *planDiff) inBothPlans(name string) bool {
	_, inOld := d.oldPlan.Roles[name]
	_, inNew := d.newPlan.Roles[name]
	return inOld && inNew && d.oldPlan.Pipeline == d.newPlan.Pipeline
}

// hasProgress reports whether a role of the old plan may have read, stored or written a line.
func (d *planDiff) hasProgress(name string) bool { return slices.Contains(d.progress.Used, name) }

// resumes reports whether a role of the new plan continues from its own earlier progress.
func (d *planDiff) resumes(name string) bool { return d.inBothPlans(name) && d.hasProgress(name) }

// changedKey returns the path of the first key in a role's configuration that has changed and has one of the given
// effects, or "" if there is none. Each key declares the effect of editing it, such as invalidating the role's state.
func (d *planDiff) changedKey(name string, effects ...configkey.EditEffect) string {
	oldKeys, newKeys := d.oldPlan.Roles[name].Keys, d.newPlan.Roles[name].Keys
	for _, path := range slices.Sorted(slices.Values(slices.Concat(slices.Collect(maps.Keys(oldKeys)), slices.Collect(maps.Keys(newKeys))))) {
		isNoEdit := path == cursorKey && oldKeys[path] == "" || addsFormerValue(path, oldKeys[path], newKeys[path])
		if oldKeys[path] != newKeys[path] && !isNoEdit && slices.Contains(effects, pipefile.RoleEditEffects()[path]) {
			return path
		}
	}
	return ""
}

// reachable returns the roles that can be reached from a role by following next one or more times, sorted. A role for
// which stop returns true is included, but the search does not continue past it.
func reachable(from string, next func(string) []string, stop func(string) bool) []string {
	found := make(map[string]bool)
	for queue := []string{from}; len(queue) > 0; queue = queue[1:] {
		for _, name := range next(queue[0]) {
			if !found[name] && !stop(name) {
				queue = append(queue, name)
			}
			found[name] = true
		}
	}
	return slices.Sorted(maps.Keys(found))
}

func (d *planDiff) successors(name string) []string { return d.successorsOf[name] }

// upstream returns the roles upstream of a role, sorted. The search ends at roles that satisfy stop.
func (f Fingerprint) upstream(name string, stop func(string) bool) []string {
	return reachable(name, func(role string) []string { return f.Roles[role].From }, stop)
}

// resumingTap returns a tap that is upstream of the named role and will not reread its earlier input, or "" if there is
// none. Only a tap that stores a position can resume. The fingerprint of such a tap lists its files or topics in Inputs,
// which is empty for any other role.
func (d *planDiff) resumingTap(name string) string {
	for _, tap := range d.newPlan.upstream(name, neverStop) {
		if d.resumes(tap) && len(d.newPlan.Roles[tap].Inputs) > 0 {
			return tap
		}
	}
	return ""
}

// newlyConnectedTap returns a resuming tap whose lines reach a role only in the new plan, or "" if there is none.
func (d *planDiff) newlyConnectedTap(name string) string {
	oldUpstream := d.oldPlan.upstream(name, neverStop)
	for _, tap := range d.newPlan.upstream(name, neverStop) {
		if d.resumes(tap) && len(d.newPlan.Roles[tap].Inputs) > 0 && !slices.Contains(oldUpstream, tap) {
			return tap
		}
	}
	return ""
}

// getsEntireInput reports whether every tap upstream of a role is known to read its input from the start.
func (d *planDiff) getsEntireInput(name string) bool {
	return !slices.ContainsFunc(d.newPlan.upstream(name, neverStop), func(role string) bool {
		r := d.newPlan.Roles[role]
		return r.Kind == plan.KindTap && (d.resumes(role) || len(r.Inputs) == 0)
	})
}

func neverStop(string) bool { return false }

// declaredName returns the name under which the pipeline file declares a role. An aggregate in the file becomes two
// roles in the plan: the first computes partial results, and a generated one of KindTotal adds them up. declaredName
// maps the second to the first.
func (f Fingerprint) declaredName(name string) string {
	if f.Roles[name].Kind == plan.KindTotal {
		return strings.TrimSuffix(name, pipefile.TotalSuffix)
	}
	return name
}

// changedScript returns the name of a script of a role whose content has changed, or "" if there is none. A script that
// only one of the fingerprints has is unknown, and does not count.
func (d *planDiff) changedScript(name string) string {
	oldDigests, newDigests := d.oldPlan.Roles[name].Scripts, d.newPlan.Roles[name].Scripts
	for _, script := range slices.Sorted(maps.Keys(newDigests)) {
		if oldDigests[script] != "" && oldDigests[script] != newDigests[script] {
			return script
		}
	}
	return ""
}

// changedLockFile returns the name of a lock file of the project that is new or edited since some role has run, or "".
func (d *planDiff) changedLockFile() string {
	before, now := d.oldPlan.Environment, d.newPlan.Environment
	if before == nil || now == nil {
		before, now = d.oldPlan.LockFiles, d.newPlan.LockFiles
	}
	if len(before) == 0 || len(d.progress.Used) == 0 {
		return ""
	}
	for _, name := range slices.Sorted(maps.Keys(now)) {
		if before[name] != now[name] {
			return name
		}
	}
	return ""
}

// editNotice returns a message about a consequence of the edit for a role that the user may not expect, or nil.
func (d *planDiff) editNotice(name string) *Reason {
	newRole, displayName, tap := d.newPlan.Roles[name], d.newPlan.declaredName(name), d.resumingTap(name)
	// Keeps is the kind of state that a role retains between runs. A role that was stateless ("") counts as new.
	isNew := !d.inBothPlans(name) || d.oldPlan.Roles[name].Keeps == "" && newRole.Keeps != ""
	edited := cmp.Or(d.changedKey(name, configkey.ChangesResults, configkey.InvalidatesState), d.changedScript(name))
	switch {
	case d.resumes(name) && d.changedKey(name, configkey.ChangesStartPosition) != "":
		return startHasNoEffect.with(name, d.changedKey(name, configkey.ChangesStartPosition)).asWarning()
	case tap == "":
		return nil
	case d.mayDuplicateLines(name):
		return linesMayRepeat.with(name).asWarning()
	case isNew && newRole.Keeps != "", d.windowsChanged(name):
		return startsWithEmptyState.with(displayName, tap).asWarning()
	case newRole.Keeps != "" && d.newlyConnectedTap(name) != "":
		return lacksEarlierLines.with(displayName, d.newlyConnectedTap(name)).asWarning()
	case newRole.Kind == plan.KindTotal:
		return nil // The first role of its aggregate has the same settings, and gets the notice.
	case newRole.Kind == plan.KindSink && (isNew || newRole.Output != d.oldPlan.Roles[name].Output):
		if newRole.PerInput {
			return nil
		}
		return getsOnlyNewResults.with(name)
	case !isNew && edited != "":
		return appliesToNewInput.with(edited, name)
	}
	return nil
}
