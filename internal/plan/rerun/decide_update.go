package rerun

// This file has the rules of an update, which chooses between the two other verdicts:
//
//   - It continues if there is no finding, and --resume would continue. A tap that satisfies RedoesFiles then also processes
//     the files that have changed or lack an output.
//   - Otherwise it starts over, unless that would repeat a side effect, duplicate what a sink has sent, or lack input.
//     A plain run has further reasons not to (plain.go).

import (
	"cmp"
	"slices"

	"weir/internal/connector"
	"weir/internal/connector/kinds"
	"weir/internal/plan"
)

func (f Facts) decideUpdate() Verdict {
	p := f.Results.Plan
	for _, tap := range p.Roles() {
		if problem := f.Results.Inputs[tap].ListError; problem != "" {
			return reject(cannotListInput.with(tap, problem))
		}
		if rejection := cmp.Or(f.checkDeletedKey(tap), f.checkPositions(tap)); rejection != nil {
			return reject(rejection)
		}
	}
	resumed, cause := f.decideResume(), f.reasonToStartOver()
	if cause == nil && resumed.Outcome == Continue {
		return f.applyDeletedKeys(f.resumeForUpdate(resumed))
	}
	harm := f.harmOfStartingOver()
	isOtherCommand := f.Directory.CommandObstacle != "" && f.hasUnfinishedResults()
	if cause == nil && f.IsPlain && (harm != nil || isOtherCommand) { // The rejection of resuming has the milder remedy.
		return resumed
	}
	if cause = cmp.Or(cause, f.reasonForRejection()); harm != nil {
		return rejectWithStartOver(andAlso.join(startOverWould.with(cause, harm), f.adviseUpdating(), f.adviseResuming()))
	}
	return f.startOverForUpdate(cause)
}

// startOverForUpdate returns the verdict on an update that cannot resume, for the given cause.
func (f Facts) startOverForUpdate(cause *Reason) Verdict {
	f.Responses = slices.Clone(f.Responses)
	stale := 0
	for i, r := range f.Responses {
		f.Responses[i].Announced = false
		if !r.Keep && !r.Forget {
			stale += r.Stale
		}
	}
	v := f.decideStartOver()
	if v.Outcome == Reject {
		return rejectWithStartOver(andAlso.join(cause, v.Rejection, f.adviseResuming()))
	}
	if harm := f.checkPlainStartOver(); harm != nil {
		return reject(andAlso.join(startOverWould.with(cause, harm), f.adviseResuming()))
	}
	switch l := f.Local; {
	case l.EmptyTap != "":
		return reject(tapHasNoInput.with(l.EmptyTap, l.EmptyTapError))
	case len(l.ForeignOutputs) > 0:
		return rejectWithStartOver(foreignOutputs.with(connector.FormatNames(l.ForeignOutputs)))
	}
	v.PlanFingerprint = f.Local.Fresh
	if v.Summary = startingOver.with(cause); stale > 0 {
		v.Summary = andAlso.with(v.Summary, countStaleResponses(stale))
	}
	if role := f.paidRole(); role != "" && !f.New.Roles[role].NonIdempotent {
		v.Notes = append(v.Notes, rememberWouldHelp.with(role))
	}
	return f.applyDeletedKeys(v)
}

// reasonToStartOver returns the first reason why an update must not resume, or nil.
func (f Facts) reasonToStartOver() *Reason {
	r, p := f.Results, f.Results.Plan
	if r.IsFirstRun {
		return nil
	}
	for _, finding := range f.findings() {
		if !finding.IsUnexpected && !(finding.IsOrderOnly && f.IsPlain) {
			return finding.Reason
		}
	}
	if defect := cmp.Or(r.Recorded.Defect, r.Recorded.DefectIfRead, r.Recorded.Doubt); defect != "" {
		return Quote(defect)
	}
	if r.Recorded.Disorder != "" && !f.IsPlain {
		return Quote(r.Recorded.Disorder)
	}
	if f.RedoWhere != "" && !slices.Contains(f.Local.Pending.Redo.Filters, f.RedoWhere) {
		return redoWhereRepeats.with()
	}
	isStreamed := func(tap string) bool { return f.inputBehavior(tap) == connector.InputStreamed }
	for _, name := range p.Roles() {
		isPrinted := kinds.SinkUpdate(p.File().Roles[name].Sink) == connector.OutputPrinted
		switch {
		case len(f.RedoFiles) > 0 && slices.Contains(p.FileTaps(), name) && !RedoesFiles(p, name):
			return cannotRedoFiles.with(name)
		case isPrinted && !f.IsPlain && !slices.ContainsFunc(tapsOf(p, name), isStreamed):
			return printsOnlyWhatIsRead.with(name)
		}
	}
	return nil
}

// reasonForRejection explains why the run cannot resume although there is no finding.
func (f Facts) reasonForRejection() *Reason {
	for _, tap := range f.Results.Plan.Roles() {
		if files := f.Results.Inputs[tap].Revised; len(files) > 0 {
			return inputChanged.with(formatSorted(files))
		}
	}
	return notResumable.with()
}

// resumeForUpdate completes v, the verdict that lets the run resume.
func (f Facts) resumeForUpdate(v Verdict) Verdict {
	r, p := f.Results, f.Results.Plan
	v.Notes = append(f.Directory.notes(), f.Responses.Notes()...) // The other notes are about edits that no result depends on.
	var causes []*Reason                                          // of redoing single files
	hasUnread := f.Directory.isReplaying()
	for _, name := range p.Roles() {
		behavior, changes := f.inputBehavior(name), r.Inputs[name]
		hasUnread = hasUnread || changes.HasUnread || behavior == connector.InputContinued || behavior == connector.InputStreamed
		var revised, named, missing *Reason
		if len(changes.Revised) > 0 && !f.addsReplacedFiles(name) {
			revised = filesRevised.with(formatSorted(changes.Revised))
		}
		if len(f.RedoFiles) > 0 && RedoesFiles(p, name) && !r.IsFirstRun {
			named = filesNamed.with()
		}
		taps := []string{name}
		if outputs := r.Outputs[name].Missing; len(outputs) > 0 && !f.hasMovedFiles(name) {
			missing, taps, v.redoesMissing = outputsWentMissing.with(formatSorted(outputs)), tapsOf(p, name), true
		}
		for _, cause := range []*Reason{revised, f.causeOfFullReread(name), named, missing} {
			causes = appendNew(causes, cause)
		}
		for _, tap := range taps { // decideResume has checked the side effects for the other two causes.
			if role := f.harmOfRepeats(f.diff(), tap).SideEffect; role != "" && cmp.Or(missing, named) != nil && !f.AllowDuplicates {
				return rejectWithStartOver(redoRepeatsEffects.with(cmp.Or(missing, named), repeatEffects.with(role)))
			}
		}
	}
	switch {
	case r.IsFirstRun && f.IsPlain:
	case r.IsFirstRun:
		v.Summary = readingAll.with()
	case len(causes) > 0:
		v.Summary = redoingFiles.with(andToo.join(causes...))
	case f.Directory.Unfinished:
		v.Summary = resumingUnfinished.with()
	case hasUnread:
		v.Summary = addingResults.with()
	default:
		v.Summary, v.isIdle = nothingToDo.with(), true
	}
	return v
}

// harmOfStartingOver says what an update must not do without being told to, with the remedy. It returns nil if there is no harm
// besides that for which --from-start is rejected too.
func (f Facts) harmOfStartingOver() *Reason {
	if lost := f.lostInput(); lost != nil {
		return lackInput.with(lost, andAlso.join(f.adviceOnKeptInput(), acceptByFromStart.with()))
	}
	p, d, hasWritten := f.Results.Plan, f.diff(), f.hasUsed(func(r StoredRole) bool { return r.Kind == plan.KindSink })
	for _, name := range p.Roles() {
		sink, output := p.File().Roles[name].Sink, f.Results.Outputs[name]
		switch {
		case output.HasReplacedInput:
			return lackInput.with(overwrittenInput.with(name), acceptByFromStart.with())
		// A command may have --allow-duplicates for a single replaced file, or for totals. That must not repeat every call.
		case f.IsPlain && d.mayHaveHadSideEffects(name):
			return repeatEffectsInPlainRun.with(name)
		case f.AllowDuplicates:
		case d.mayHaveHadSideEffects(name):
			return repeatEffects.with(name)
		case slices.Contains(ReplacedObjectSinks(p), name) && !slices.Contains(f.Local.UnmarkedSinks, name):
		case kinds.SinkUpdate(sink) == connector.OutputSent && !output.IsEmpty && hasWritten:
			return duplicateMessages.with(name, kinds.DescribeDestination(sink))
		}
	}
	return nil
}

// lostInput names the input of stored results that a start over would not find again, or returns nil.
func (f Facts) lostInput() *Reason {
	if f.Results == nil || len(f.Progress.Used) == 0 && !f.FromStart {
		return nil
	}
	p := f.Results.Plan
	for _, name := range p.Roles() {
		if f.inputBehavior(name) == connector.InputStreamed || f.New.Roles[name].Transient {
			return earlierStream.with(name)
		}
		if !storesOutput(p, name) {
			continue
		}
		for _, tap := range tapsOf(p, name) {
			deleted := f.Inspections[tap].Changes.Deleted
			if len(deleted) > 0 && p.Traits(tap).Tap.Follows {
				return rotatedInput.with(formatSorted(deleted))
			}
			if len(deleted) > 0 && !(f.Update && keepsOwnOutputs(p, tap)) {
				return deletedInput.with(formatSorted(deleted))
			}
			if replaced := f.keptReplacedFiles(tap); len(replaced) > 0 {
				return earlierContent.with(formatSorted(replaced))
			}
		}
		if p.HasUnrepeatableInput(name) {
			return collectedLines.with(name)
		}
	}
	return nil
}

func storesOutput(p *plan.Plan, role string) bool {
	behavior := kinds.SinkUpdate(p.File().Roles[role].Sink)
	return behavior != "" && behavior != connector.OutputPrinted && behavior != connector.OutputDiscarded
}
