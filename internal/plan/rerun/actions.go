package rerun

// This file turns an outcome into the actions of weir run or weir up. Their order decides what a crash leaves:
//
//  1. Whatever can fail without any change comes first.
//  2. A start over stores its marker before it deletes anything. A run that finds the marker completes the start over.
//  3. The work that is left to the end of the input is stored before the actions that depend on it.
//  4. BeginRun stores the worst case for the run, before any node starts.
//
// The run may stop after any action. The next one then decides again, and may repeat an action.

import (
	"maps"
	"math"
	"slices"
	"time"

	"weir/internal/configkey"
	"weir/internal/responsecache"
)

// An Action is a step of a run that needs I/O. messages.go declares all actions, and the value of each is its wording.
type Action string

// A PendingUpdate is what an update leaves to whichever run reaches the end of the input. A data directory stores it as JSON.
type PendingUpdate struct {
	Redo responsecache.Redo `json:"redo,omitzero"`
	// Tables lists the sinks with upsert whose tables had rows when the update started over, and may keep some of those.
	Tables []string `json:"tables,omitempty"`
	// Rebuild is nil unless a run has begun to replace an output, and has yet to publish it.
	Rebuild *Rebuild `json:"rebuild,omitempty"`
}

// IsEmpty reports whether no work is left.
func (u PendingUpdate) IsEmpty() bool {
	return u.Redo.IsEmpty() && len(u.Tables) == 0 && u.Rebuild == nil
}

// withActions completes a verdict that lets the run start. It may still reject the run.
func (f Facts) withActions(v Verdict) Verdict {
	l, r, startsOver := f.Local, v.Request, v.Outcome == StartOver
	v.Pending = f.pendingAfter(v)
	hasStaged := len(v.Pending.Rebuild.StagedSinks(l.Plan)) > 0
	if hasStaged && l.Plan.Endless() {
		v.Outcome, v.Rejection, v.suggestsStartOver = Reject, andAlso.join(rebuildHasNoEnd.with(), f.StartOverCaveats()), true
		return v
	}
	if rejection := f.checkReplayedFiles(); rejection != nil && !startsOver {
		v.Outcome, v.Rejection = Reject, rejection
		return v
	}
	add := func(action Action, isDue bool) {
		if isDue {
			v.Actions = append(v.Actions, action)
		}
	}
	hasDir, isNewRebuild := l.Plan.RunMode().DataDir, v.Pending.Rebuild != nil && l.Pending.Rebuild == nil
	hasNewRedo := !slices.Equal(v.Pending.Redo.Filters, l.Pending.Redo.Filters) || !slices.Equal(v.Pending.Redo.Files, l.Pending.Redo.Files)

	add(LoadFunctions, startsOver && r.Update && !l.IsResetting)
	add(MarkReplacedLetters, len(v.Replaced) > 0)
	add(FlushState, len(v.Flush) > 0 && !l.IsResetting)
	add(LockOutputs, hasStaged || startsOver)
	add(SavePublishedProgress, hasDir && isNewRebuild)
	if startsOver {
		v.Actions = append(v.Actions, BeginReset, ResetOffsets, ResetFiles, DiscardUnpublished)
		add(MarkOutputsObsolete, hasDir && f.lostInput() == nil)
		add(DropLettersOfPresentFiles, len(v.KeptInputs) > 0 && len(v.KeepOutput) == 0)
		add(FinishReset, true)
	}
	add(CheckNodes, hasDir)
	add(SavePending, hasDir && !startsOver && (isNewRebuild || hasNewRedo))
	add(PrepareStaging, hasStaged)
	if !startsOver {
		v = f.withRetries(v)
		add(RedoNamedFiles, len(r.RedoFiles) > 0)
		add(RestartUnfinishedFiles, len(r.KeepResults) > 0 && len(l.Plan.PerInputTaps()) > 0)
		add(RedoReplayedFiles, len(l.ReplayedFiles) > 0)
		add(RetryInputs, len(v.RetriedInputs) > 0)
	}
	isUpdateOver := startsOver && r.Update // The lines of the dead letters, and those of missing outputs, are read again.
	add(SettleDeletedInputs, len(v.DroppedInputs)+len(v.KeptInputs) > 0)
	add(RedoMissingOutputs, l.RedoMissing && !isUpdateOver || v.redoesMissing)
	add(SelectDeadLetters, l.ReplaysLetters && !isUpdateOver)
	add(BeginRun, true)
	add(UpdateResponses, len(f.Responses) > 0)

	v.RedoSinceNS = math.MaxInt64
	if !hasNewRedo && len(r.KeepResults) == 0 { // The same command resumes its redo, unless it may bring another edit.
		v.RedoSinceNS = time.UnixMilli(v.Pending.Redo.SinceMS).UnixNano()
	}
	return f.withLocalNotes(v)
}

// Steps returns the Actions, followed by those of a run that succeeds.
func (v Verdict) Steps() []Action {
	switch {
	case len(v.Actions) == 0:
		return nil
	case v.Pending.Rebuild == nil:
		return append(slices.Clip(v.Actions), RunPipeline)
	}
	return append(slices.Clip(v.Actions), RunPipeline, Publish)
}

// pendingAfter adds what this run leaves to its end to the work that earlier runs have left.
func (f Facts) pendingAfter(v Verdict) PendingUpdate {
	l, pending := f.Local, f.Local.Pending
	filters := slices.DeleteFunc(append(slices.Clone(pending.Redo.Filters), v.Request.RedoWhere), func(text string) bool { return text == "" })
	filters, files := configkey.SortedUnique(filters), configkey.SortedUnique(slices.Concat(pending.Redo.Files, v.Request.RedoFiles))
	if len(filters)+len(files) > len(pending.Redo.Filters)+len(pending.Redo.Files) {
		pending.Redo = responsecache.Redo{Filters: filters, Files: files, SinceMS: l.NowMS}
	}
	switch {
	case v.Outcome != StartOver && pending.Rebuild == nil && !l.IsUsed:
		pending.Rebuild = l.firstRebuild(l.FilledSinks)
	case v.Outcome == StartOver && (!l.IsResetting || l.Flags.FromStart):
		pending.Rebuild = l.rebuildForStartOver(v.KeepOutput)
	}
	if v.Outcome == StartOver && !l.IsResetting {
		pending.Tables = slices.DeleteFunc(l.Plan.Roles(), func(name string) bool {
			return !f.Update || l.Plan.Endless() || !l.Plan.Traits(name).Sink.Upserts || !f.Inspections[name].HasRows
		})
	}
	return pending
}

// withLocalNotes adds the notes on the actions. An update that keeps results or responses which a fresh run might not get shows
// its warnings even in a quiet run.
func (f Facts) withLocalNotes(v Verdict) Verdict {
	if v.Request.Update && (v.Outcome == Continue || f.Responses.HasSuspects()) {
		isWarning := func(note *Reason) bool { return note.IsWarning }
		v.Warnings = append(slices.DeleteFunc(slices.Clone(v.Notes), func(note *Reason) bool { return !isWarning(note) }), v.Warnings...)
		v.Notes = slices.DeleteFunc(v.Notes, isWarning)
	}
	if f.Local.IsResetting && !v.Request.FromStart && v.Pending.Rebuild == nil {
		v.Notes = append(v.Notes, completesReset.with())
	}
	if slices.Contains(v.Actions, RedoReplayedFiles) {
		v.Notes = append(v.Notes, replayRedoesFiles.with(formatSorted(f.Local.AllReplayedFiles())))
	}
	return v
}

// AllReplayedFiles returns the ReplayedFiles of all roles, sorted.
func (l *LocalFacts) AllReplayedFiles() []string {
	return configkey.SortedUnique(slices.Concat(slices.Collect(maps.Values(l.ReplayedFiles))...))
}
