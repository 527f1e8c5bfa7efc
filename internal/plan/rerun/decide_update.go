package rerun

// This file has the rules of an update, which chooses between the two other verdicts:
//
//   - It continues if there is no finding, and --resume would continue. A tap that satisfies RedoesFiles then also processes
//     the files that have changed or lack an output.
//   - Otherwise it starts over, unless that would repeat a side effect, duplicate what a sink has sent, or lack input.
//     A plain run has further reasons not to (plain.go).

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"weir/internal/connector"
	"weir/internal/connector/kinds"
	"weir/internal/plan"
)

func (f Facts) decideUpdate() Verdict {
	p := f.Results.Plan
	for _, tap := range p.Roles() {
		if problem := f.Results.Inputs[tap].ListError; problem != "" {
			return Verdict{Action: Reject, Refusal: "role " + tap + " cannot list its input: " + problem}
		}
		if rejection := cmp.Or(f.checkDeletedKey(tap), f.checkPositions(tap)); rejection != "" {
			return Verdict{Action: Reject, Refusal: rejection}
		}
	}
	v := f.decideResume()
	reason := f.reasonToStartOver()
	if reason == "" && v.Action == Continue {
		return f.applyDeletedKeys(f.resumeForUpdate(v))
	}
	harm := f.harmOfStartingOver()
	isOtherCommand := f.Directory.CommandObstacle != "" && f.hasUnfinishedResults()
	if reason == "" && f.IsPlain && (harm != "" || isOtherCommand) { // The rejection of resuming has the milder remedy.
		return v
	}
	if reason = cmp.Or(reason, f.reasonForRejection()); harm != "" {
		rejection := reason + "; starting over would " + harm + f.adviseUpdating() + f.adviseResuming()
		return Verdict{Action: Reject, Refusal: rejection, suggestsStartOver: true}
	}
	f.Responses = slices.Clone(f.Responses)
	stale := 0
	for i, r := range f.Responses {
		f.Responses[i].Announced = false
		if !r.Keep && !r.Forget {
			stale += r.Stale
		}
	}
	if v = f.decideStartOver(); v.Action == Reject {
		v.Refusal, v.suggestsStartOver = reason+"; "+v.Refusal+f.adviseResuming(), true
		return v
	}
	if harm := f.checkPlainStartOver(); harm != "" {
		return Verdict{Action: Reject, Refusal: reason + "; starting over would " + harm + f.adviseResuming()}
	}
	if v.Summary = "starting over, because " + reason; stale > 0 {
		v.Summary += "; " + countStaleResponses(stale)
	}
	if role := f.paidRole(); role != "" && !f.New.Roles[role].NonIdempotent {
		v.Notes = append(v.Notes, "with remember: true, role "+role+" would repeat only the calls whose input has changed")
	}
	v.UpsertTables = slices.DeleteFunc(p.Roles(), func(name string) bool {
		return p.Endless() || !p.Traits(name).Sink.Upserts || !f.Inspections[name].HasRows
	})
	for i, note := range v.Notes {
		v.Notes[i] = strings.Replace(strings.Replace(note, "--from-start", "the update", 1), " as NAME.1", " as .NAME.1", 1)
	}
	return f.applyDeletedKeys(v)
}

// reasonToStartOver returns the first reason why an update must not resume, or "".
func (f Facts) reasonToStartOver() string {
	r, p := f.Results, f.Results.Plan
	if r.IsFirstRun {
		return ""
	}
	for _, finding := range f.findings() {
		if !finding.IsUnexpected && !(finding.IsOrderOnly && f.IsPlain) {
			return finding.Reason
		}
	}
	if defect := cmp.Or(r.Recorded.Defect, r.Recorded.DefectIfRead, r.Recorded.Doubt); defect != "" {
		return defect
	}
	if r.Recorded.Disorder != "" && !f.IsPlain {
		return r.Recorded.Disorder
	}
	if f.RedoWhere != "" && !slices.Contains(r.PendingFilters, f.RedoWhere) {
		return "--redo-where repeats some calls"
	}
	for _, name := range p.Roles() {
		isStreamed := func(tap string) bool { return kinds.TapUpdate(p.File().Roles[tap].Tap) == connector.InputStreamed }
		switch {
		case len(f.RedoFiles) > 0 && slices.Contains(p.FileTaps(), name) && !RedoesFiles(p, name):
			return "--redo-file cannot replace the results of single files of role " + name
		case kinds.SinkUpdate(p.File().Roles[name].Sink) == connector.OutputPrinted && !slices.ContainsFunc(tapsOf(p, name), isStreamed):
			return "role " + name + " prints only what a run reads"
		}
	}
	return ""
}

// reasonForRejection explains why the run cannot resume although there is no finding.
func (f Facts) reasonForRejection() string {
	for _, tap := range f.Results.Plan.Roles() {
		if files := f.Results.Inputs[tap].Revised; len(files) > 0 {
			return formatSorted(files) + " has changed"
		}
	}
	return "the last run cannot be resumed"
}

// resumeForUpdate completes v, the verdict that lets the run resume.
func (f Facts) resumeForUpdate(v Verdict) Verdict {
	r, p := f.Results, f.Results.Plan
	v.Notes = f.Responses.Notes() // The other notes are about edits that no result depends on.
	var reasons []string
	hasUnread := f.Directory.isReplaying()
	for _, name := range p.Roles() {
		behavior, changes := kinds.TapUpdate(p.File().Roles[name].Tap), r.Inputs[name]
		hasUnread = hasUnread || changes.HasUnread || behavior == connector.InputContinued || behavior == connector.InputStreamed
		if len(changes.Revised) > 0 && !f.addsReplacedFiles(name) { // decideResume has checked the side effects.
			reasons = append(reasons, formatSorted(changes.Revised)+" changed")
		}
		if cause := f.causeOfFullReread(name); cause != "" { // checkPerInputRereads covers the side effects.
			reasons = append(reasons, cause)
		}
		taps, before := []string{name}, len(reasons)
		if len(f.RedoFiles) > 0 && RedoesFiles(p, name) && !r.IsFirstRun {
			reasons = append(reasons, "--redo-file names them")
		}
		if missing := r.Outputs[name].Missing; len(missing) > 0 && !f.hasMovedFiles(name) {
			reasons, taps = append(reasons, formatSorted(missing)+" went missing"), tapsOf(p, name)
			v.RedoesMissing = true
		}
		for _, tap := range taps {
			if role := f.harmOfRepeats(f.diff(), tap).SideEffect; role != "" && len(reasons) > before && !f.AllowDuplicates {
				rejection := "files must be redone, because " + reasons[len(reasons)-1] + "; that would " + repeatedSideEffects(role)
				return Verdict{Action: Reject, Refusal: rejection, suggestsStartOver: true}
			}
		}
	}
	switch {
	case r.IsFirstRun && f.IsPlain:
	case r.IsFirstRun:
		v.Summary = "reading all input, because there are no earlier results"
	case len(reasons) > 0:
		v.Summary = "redoing single files, because " + strings.Join(slices.Compact(reasons), ", and ")
	case f.Directory.Unfinished:
		v.Summary = "resuming, because the results of the unfinished run are still valid"
	case hasUnread:
		v.Summary = "resuming, because the earlier results are still valid, and new ones can be added"
	default:
		v.Summary, v.IsIdle = idleSummary, true
	}
	return v
}

const duplicatesConfirmation = ": confirm with --allow-duplicates, or use --from-start"

func repeatedSideEffects(role string) string {
	return "repeat the side effects of role " + role + duplicatesConfirmation
}

// harmOfStartingOver says what an update must not do without being told to, with the remedy. It returns "" if there is no harm
// besides that for which --from-start is rejected too.
func (f Facts) harmOfStartingOver() string {
	if lost := f.lostInput(); lost != "" {
		return "lack " + lost + ": " + f.adviceOnKeptInput() + "to accept that, use --from-start"
	}
	p, d, hasWritten := f.Results.Plan, f.diff(), f.hasUsed(func(r StoredRole) bool { return r.Kind == plan.KindSink })
	for _, name := range p.Roles() {
		sink, output := p.File().Roles[name].Sink, f.Results.Outputs[name]
		switch {
		case output.HasReplacedInput:
			return "lack the input that role " + name + " has overwritten: to accept that, use --from-start"
		// A command may have --allow-duplicates for a single replaced file, or for totals. That must not repeat every call.
		case f.IsPlain && d.mayHaveHadSideEffects(name):
			return "repeat the side effects of role " + name + ": confirm with --update --allow-duplicates, or use --from-start"
		case f.AllowDuplicates:
		case d.mayHaveHadSideEffects(name):
			return repeatedSideEffects(name)
		case kinds.SinkUpdate(sink) == connector.OutputSent && !output.IsEmpty && hasWritten:
			return fmt.Sprintf("duplicate what role %s has sent to %s%s", name, kinds.DescribeDestination(sink), duplicatesConfirmation)
		}
	}
	return ""
}

// lostInput names the input of stored results that a start over would not find again, or returns "".
func (f Facts) lostInput() string {
	if f.Results == nil || len(f.Progress.Used) == 0 && !f.FromStart {
		return ""
	}
	p := f.Results.Plan
	for _, name := range p.Roles() {
		if kinds.TapUpdate(p.File().Roles[name].Tap) == connector.InputStreamed || f.New.Roles[name].Transient {
			return "the part of the stream that role " + name + " has already read"
		}
		if !storesOutput(p, name) {
			continue
		}
		for _, tap := range tapsOf(p, name) {
			if deleted := f.Inspections[tap].Changes.Deleted; len(deleted) > 0 && !(f.Update && keepsOwnOutputs(p, tap)) {
				return "the deleted input " + formatSorted(deleted)
			}
			if replaced := f.keptReplacedFiles(tap); len(replaced) > 0 {
				return "the earlier content of " + formatSorted(replaced)
			}
		}
		if p.HasUnrepeatableInput(name) {
			return "the lines that role " + name + " has collected from earlier runs"
		}
	}
	return ""
}

func storesOutput(p *plan.Plan, role string) bool {
	behavior := kinds.SinkUpdate(p.File().Roles[role].Sink)
	return behavior != "" && behavior != connector.OutputPrinted && behavior != connector.OutputDiscarded
}

// WarnsOfDefects reports whether a plain run of p that is no update warns of a defect of its output. isNew is the result of
// Provenance.EndRun. A pipeline that --update cannot start over is warned only once, and one without an end has no final output.
func WarnsOfDefects(p *plan.Plan, isNew bool) bool {
	cannotStartOver := func(name string) bool {
		r := p.File().Roles[name]
		return r.NonIdempotent() || kinds.SinkUpdate(r.Sink) == connector.OutputSent || kinds.TapUpdate(r.Tap) == connector.InputStreamed ||
			p.HasUnrepeatableInput(name)
	}
	hasOutput := slices.ContainsFunc(p.Roles(), func(name string) bool { return storesOutput(p, name) })
	return hasOutput && !p.Endless() && (isNew || !slices.ContainsFunc(p.Roles(), cannotStartOver))
}
