package rerun

import (
	"maps"
	"slices"

	"weir/internal/configkey"
	"weir/internal/plan"
)

// checkPerInputRereads rejects resuming if a tap would read files again for its sinks with {input}, and another role would get
// their lines twice.
func (f Facts) checkPerInputRereads() *Reason {
	if f.Results == nil || f.AllowDuplicates || f.Old.Roles == nil {
		return nil
	}
	for _, tap := range f.Results.Plan.PerInputTaps() {
		harmed, cause := RoleHarmedByRepeats(f.Results.Plan, tap), f.causeOfRereads(tap)
		if harmed != "" && cause != nil && slices.Contains(f.Progress.Used, tap) {
			return rereadDoubles.with(cause, harmed, f.AdviceToUpdate())
		}
	}
	return nil
}

// causeOfRereads says why some files that a tap has read may lack their outputs, or returns nil.
func (f Facts) causeOfRereads(tap string) *Reason {
	r := f.Results
	if cause := f.causeOfFullReread(tap); cause != nil {
		return cause
	}
	if r.Recorded != nil && r.hasOtherSelection(tap) {
		return otherInputNames.with(tap)
	}
	if revised := r.Inputs[tap].Revised; len(revised) > 0 {
		return needsEntireFile.with(formatSorted(revised))
	}
	return nil
}

// causeOfFullReread says why a tap must read all its files again, or returns nil. The cause is a sink with {input} that was added
// since the last run, or writes to other files now.
func (f Facts) causeOfFullReread(tap string) *Reason {
	if f.Old.Roles == nil {
		return nil
	}
	oldRoles := slices.Collect(maps.Values(f.Old.Roles))
	for _, sink := range f.Results.Plan.PerInputSinksOf(tap) {
		if !slices.ContainsFunc(oldRoles, func(old StoredRole) bool { return old.Output == f.New.Roles[sink].Output }) {
			return needsAllFiles.with(sink, tap)
		}
	}
	return nil
}

// isRedoneForNewOutputs reports whether a run that resumes redoes all input of a role for a sink with new outputs, and the role is new, or
// differs only in its edges and the name of its file. Any other edit leaves stale outputs for the files that are not redone,
// because they have expired or the run stops early.
func (f Facts) isRedoneForNewOutputs(role string) bool {
	p, taps := f.Results.Plan, tapsOf(f.Results.Plan, role)
	if p.Kind(role) == plan.KindTap {
		taps = []string{role}
	}
	if len(taps) != 1 || f.causeOfFullReread(taps[0]) == nil || !RedoesFiles(p, taps[0]) {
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
	return !hasOtherSetting && old.edit(role, now) == nil
}

// checkReplayedFiles rejects a replay that must redo files, if some role would get their other lines twice.
func (f Facts) checkReplayedFiles() *Reason {
	p, files := f.Local.Plan, formatSorted(f.Local.AllReplayedFiles())
	for _, role := range slices.Sorted(maps.Keys(f.Local.ReplayedFiles)) {
		tap := PerInputTapOf(p, role)
		switch harmed := RoleHarmedByRepeats(p, tap); {
		case !RedoesFiles(p, tap):
			return replayDoublesShared.with(files, tap)
		case harmed != "" && !f.AllowDuplicates:
			return replayRepeatsEffects.with(files, harmed)
		}
	}
	return nil
}

// PerInputTapOf returns the tap of a sink with {input} that a role's records reach, or "".
func PerInputTapOf(p *plan.Plan, role string) string {
	for _, tap := range p.PerInputTaps() {
		reaches := func(sink string) bool { return sink == role || p.Upstream(sink)[role] }
		if slices.ContainsFunc(p.PerInputSinksOf(tap), reaches) {
			return tap
		}
	}
	return ""
}

// withRetries lets an update that resumes redo the files whose results were not published, since the cause of their dead letters
// may have been outside the pipeline.
func (f Facts) withRetries(v Verdict) Verdict {
	absent := configkey.SortedUnique(slices.Concat(v.KeptInputs, v.DroppedInputs))
	inputs := slices.DeleteFunc(slices.Clone(f.Local.WithheldInputs), func(path string) bool {
		_, isAbsent := slices.BinarySearch(absent, path)
		return isAbsent
	})
	if !f.Update || len(inputs) == 0 {
		return v
	}
	if v.isIdle {
		v.Summary = nil
	}
	cause := attemptNotPublished.with(formatSorted(inputs))
	for _, tap := range f.Local.Plan.PerInputTaps() {
		if role := RoleHarmedByRepeats(f.Local.Plan, tap); role != "" {
			v.Warnings, v.SkipsRetry = append(v.Warnings, retryIsSkipped.with(cause, role)), true
			return v
		}
	}
	v.Summary, v.RetriedInputs = andAlso.join(v.Summary, redoingFiles.with(cause)), inputs
	return v
}
