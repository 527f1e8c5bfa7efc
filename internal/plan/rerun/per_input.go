package rerun

import (
	"fmt"
	"maps"
	"slices"

	"weir/internal/plan"
)

// checkPerInputRereads rejects resuming if a tap would read files again for its sinks with {input}, and another role would get
// their lines twice.
func (f Facts) checkPerInputRereads() string {
	if f.Results == nil || f.AllowDuplicates || f.Old.Roles == nil {
		return ""
	}
	for _, tap := range f.Results.Plan.PerInputTaps() {
		harmed, cause := RoleHarmedByRepeats(f.Results.Plan, tap), f.causeOfRereads(tap)
		if harmed != "" && cause != "" && slices.Contains(f.Progress.Used, tap) {
			return fmt.Sprintf("%s, so role %s would get lines twice: %s", cause, harmed, f.AdviceToUpdate())
		}
	}
	return ""
}

// causeOfRereads says why some files that a tap has read may lack their outputs, or returns "".
func (f Facts) causeOfRereads(tap string) string {
	r := f.Results
	if cause := f.causeOfFullReread(tap); cause != "" {
		return cause
	}
	if r.Recorded != nil && r.hasOtherSelection(tap) {
		return "the new pattern of role " + tap + " may give {input} other values"
	}
	if revised := r.Inputs[tap].Revised; len(revised) > 0 {
		return formatSorted(revised) + " was changed or renamed, and {input} needs all of it"
	}
	return ""
}

// causeOfFullReread says why a tap must read all its files again, or returns "". The cause is a sink with {input} that was added
// since the last run, or writes to other files now.
func (f Facts) causeOfFullReread(tap string) string {
	if f.Old.Roles == nil {
		return ""
	}
	oldRoles := slices.Collect(maps.Values(f.Old.Roles))
	for _, sink := range f.Results.Plan.PerInputSinksOf(tap) {
		if !slices.ContainsFunc(oldRoles, func(old StoredRole) bool { return old.Output == f.New.Roles[sink].Output }) {
			return fmt.Sprintf("role %s needs all files of role %s", sink, tap)
		}
	}
	return ""
}

// isRedoneForNewOutputs reports whether a run that resumes redoes all input of a role for a sink with new outputs, and the role is new, or
// differs only in its edges and the name of its file. Any other edit leaves stale outputs for the files that are not redone,
// because they have expired or the run stops early.
func (f Facts) isRedoneForNewOutputs(role string) bool {
	p, taps := f.Results.Plan, tapsOf(f.Results.Plan, role)
	if p.Kind(role) == plan.KindTap {
		taps = []string{role}
	}
	if len(taps) != 1 || f.causeOfFullReread(taps[0]) == "" || !RedoesFiles(p, taps[0]) {
		return false
	}
	old, isRecorded := f.Results.Recorded.Roles[role]
	if !isRecorded {
		return true
	}
	now := f.Results.Versions[role]
	isOtherEdit := func(key string) bool { return key != edgesSetting && key != "sink" && key != "sink.file" }
	hasOtherSetting := slices.ContainsFunc(old.Settings.ChangedIn(now.Settings), isOtherEdit)
	old.Settings = now.Settings
	return !hasOtherSetting && old.edit(role, now) == ""
}
