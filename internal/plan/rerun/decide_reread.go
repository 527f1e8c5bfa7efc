package rerun

// This file has the rules of Decide for input that is read again, by --from-start or because a file was replaced:
//
//   - Output that cannot be made again is kept, and a total in a table is not replaced by that of a part of the input.
//   - Open windows whose input cannot be read again are emitted first.
//   - A table without upsert does not get the same lines twice. Neither does a role with `idempotent: false`, unless the
//     user starts over.
//   - Calls that will be repeated are announced.

import (
	"maps"
	"slices"

	"weir/internal/configkey"
	"weir/internal/connector"
	"weir/internal/plan"
)

// startOverEffects describes what a start over would do. Its reasons lack their subject, which sentences adds.
type startOverEffects struct {
	rejections     []*Reason
	losses         []*Reason // missing input and repeated calls
	keepOutput     []string  // names of sinks
	flush, windows []string  // the roles to flush, and the windows among them
}

func (f Facts) decideStartOver() Verdict {
	subject, copyName := fromStartFlag, shownCopy
	if f.Update {
		subject, copyName = theStartOver, hiddenCopy
	}
	effects := f.startOverEffects(copyName)
	if len(effects.rejections) > 0 {
		return reject(sentence.with(subject, nextSentence.join(slices.Concat(effects.losses, effects.rejections)...)))
	}
	return Verdict{
		Outcome: StartOver, Notes: append(sentences(subject, effects.losses), f.Responses.Notes()...), PlanFingerprint: f.New,
		KeepOutput: effects.keepOutput, Flush: effects.flush, MustFlush: len(effects.windows) > 0 && !f.AllowPartial,
		LettersKeptMS: f.Old.LettersKeptMS, Replaced: f.replacedBeforeUpsert(), Provenance: f.Results.freshProvenance(),
	}
}

// StartOverCaveats returns what a user must know before following the advice to use --from-start, or nil.
func (f Facts) StartOverCaveats() *Reason {
	effects := f.startOverEffects(shownCopy)
	return caveatsOf(slices.Concat(effects.losses, effects.rejections))
}

// caveatsOf joins some startOverEffects to follow a rejection, and names the flag only once.
func caveatsOf(effects []*Reason) *Reason {
	if len(effects) == 0 {
		return nil
	}
	return sentence.with(fromStartFlag, nextSentence.join(effects...))
}

// sentences gives each of some startOverEffects its subject.
func sentences(subject string, effects []*Reason) (notes []*Reason) {
	for _, effect := range effects {
		notes = append(notes, &Reason{Code: sentence, Subjects: []any{subject, effect}, IsWarning: effect.IsWarning})
	}
	return notes
}

// startOverEffects takes the name under which old output files would be kept.
func (f Facts) startOverEffects(copyName string) (effects startOverEffects) {
	d := f.diff()
	if missing := f.inputOf(d, d.names).missing; len(missing) > 0 {
		loss := cannotReadMissing.with(connector.FormatNames(missing))
		keepsCopy := func(name string) bool {
			return f.New.Roles[name].Keys["sink.file"] != "" && len(f.inputOfOutput(d, name).missing) > 0
		}
		if slices.ContainsFunc(d.names, keepsCopy) {
			loss = keepsOldFiles.with(loss, copyName)
		}
		effects.losses = append(effects.losses, loss)
	}
	if effects.flush, effects.windows = f.rolesToFlush(d); len(effects.windows) > 0 {
		effects.losses = append(effects.losses, emitsWindows.with(roleList(effects.windows)))
	}
	if callers := slices.DeleteFunc(slices.Clone(d.names), func(name string) bool { return !f.repeatsCalls(d, name) }); len(callers) > 0 {
		code := repeatsUnstoredCalls
		if slices.ContainsFunc(callers, func(name string) bool { return f.New.Roles[name].Remembers }) {
			code = repeatsStaleCalls
		}
		effects.losses = append(effects.losses, code.with(roleList(callers)))
	}
	for _, name := range d.names {
		if f.New.Roles[name].Kind == plan.KindSink {
			f.addEffectsOnSink(&effects, d, name)
		}
	}
	return effects
}

func (f Facts) addEffectsOnSink(effects *startOverEffects, d *planDiff, name string) {
	r, upstream, table, input := f.New.Roles[name], d.newPlan.upstream(name, neverStop), f.Inspections[name], f.inputOfOutput(d, name)
	getsFlushedRows := slices.ContainsFunc(effects.windows, func(role string) bool { return slices.Contains(upstream, role) })
	if getsFlushedRows || len(input.missing)+len(input.unverified) > 0 {
		effects.keepOutput = append(effects.keepOutput, name)
	}
	follows := func(kept ...Retention) bool {
		return slices.ContainsFunc(upstream, func(role string) bool { return slices.Contains(kept, f.New.Roles[role].Keeps) })
	}
	hasTotals := r.Writes == WriteIdempotent && follows(RetainAllInput, RetainUntilFinal, RetainRunningState)
	getsLinesTwice := r.Writes == WriteAppend && input.isRepeated && !f.AllowDuplicates
	replacesFiles := r.Keys["sink.directory"] != "" && r.Writes == WriteIdempotent && len(input.missing) > 0 && d.previousWriter(name) != ""
	var rejection *Reason
	switch {
	case replacesFiles && !f.AllowPartial && follows(RetainUntilEmitted):
		rejection = partialTotalsInDirectory.with(name)
	case replacesFiles:
		effects.losses = append(effects.losses, keepsNoCopy.with(name).asWarning())
	case getsFlushedRows && table.Table != "" && hasTotals && !f.AllowPartial:
		rejection = partialWindows.with(describeTable(table))
	case getsFlushedRows && table.Table != "" && getsLinesTwice:
		rejection = duplicateWindows.with(describeTable(table))
	case !table.HasRows:
	case getsLinesTwice && len(input.missing) > 0:
		rejection = duplicateRows.with(describeTable(table), avoidDuplicates.with(saveRowsFirst.with(emptyTable.with())))
	case getsLinesTwice:
		rejection = duplicateRows.with(describeTable(table), avoidDuplicates.with(emptyTableFirst.with()))
	case !hasTotals || f.AllowPartial:
	case len(input.missing) > 0:
		rejection = partialTotals.with(describeTable(table))
	case slices.ContainsFunc(input.unverified, f.readsFiles):
		rejection = uncheckedTotals.with(describeTable(table))
	case len(input.unverified) > 0:
		effects.losses = append(effects.losses, replacesUncheckedTotals.with(table.Table, input.unverified[0]).asWarning())
	}
	if rejection != nil {
		effects.rejections = append(effects.rejections, rejection)
	}
}

// rolesToFlush returns the stored roles that may hold lines which no tap delivers again. The roles that wait for the end
// of their input are not among them, because a total of some of the input would be wrong.
func (f Facts) rolesToFlush(d *planDiff) (roles, windows []string) {
	isUnrepeatable := func(name string) bool {
		return f.Old.Roles[name].Transient || len(f.Inspections[name].Missing) > 0
	}
	for _, name := range slices.Sorted(maps.Keys(f.Old.Roles)) {
		keeps := f.Old.Roles[name].Keeps
		if !d.hasProgress(name) || !slices.Contains([]Retention{RetainRunningState, RetainDedupeKeys, RetainPeriod}, keeps) {
			continue
		}
		if slices.ContainsFunc(f.Old.upstream(name, neverStop), isUnrepeatable) {
			roles = append(roles, name)
			if keeps == RetainRunningState {
				windows = append(windows, name)
			}
		}
	}
	return roles, windows
}

// readsFiles reports whether a tap reads files or objects, as opposed to the messages or rows of a server.
func (f Facts) readsFiles(tap string) bool {
	return inputsMayOverlap(f.New.Roles[tap].Inputs, []string{"file:*", "object:*"})
}

// repeatsCalls reports whether a role would call its program or endpoint for lines that are read again.
func (f Facts) repeatsCalls(d *planDiff, name string) bool {
	return d.mayHaveCalled(name) && (!f.New.Roles[name].Remembers || f.Responses.RepeatsCalls(name))
}

// mayHaveHadSideEffects reports whether a role has `idempotent: false`, and may have made calls in earlier runs.
func (d *planDiff) mayHaveHadSideEffects(name string) bool {
	return d.newPlan.Roles[name].NonIdempotent && d.mayHaveCalled(name)
}

// mayHaveCalled reports whether a role may have called its program or endpoint in earlier runs.
func (d *planDiff) mayHaveCalled(name string) bool {
	makesCalls := func(r StoredRole) bool { return r.Kind == plan.KindProgram || r.Kind == plan.KindEndpoint }
	mayHaveCalled := d.oldPlan.Roles == nil
	for oldName, oldRole := range d.oldPlan.Roles { // A role that has left the plan may have been renamed to this one.
		mayHaveCalled = mayHaveCalled || makesCalls(oldRole) && (oldName == name || !makesCalls(d.newPlan.Roles[oldName]))
	}
	return makesCalls(d.newPlan.Roles[name]) && mayHaveCalled && len(d.progress.Used) > 0
}

// earlierInput describes whether some taps can deliver their input again.
type earlierInput struct {
	missing    []string // descriptions of the input that they cannot deliver, sorted
	unverified []string // the taps that may lack more than that
	isRepeated bool     // some tap delivers earlier lines again
}

// inputOfOutput describes the input from which the existing output of a sink was made.
func (f Facts) inputOfOutput(d *planDiff, sink string) earlierInput {
	upstream := d.newPlan.upstream(sink, neverStop)
	input := f.inputOf(d, upstream)
	// The output also has the lines of the taps that fed it before this edit.
	previous := f.inputOf(d, f.Old.upstream(d.previousWriter(sink), neverStop))
	input.missing, input.unverified = append(input.missing, previous.missing...), append(input.unverified, previous.unverified...)

	if f.hasOlderOutput(sink) {
		input.unverified = append(input.unverified, slices.DeleteFunc(upstream, func(role string) bool { return f.New.Roles[role].Kind != plan.KindTap })...)
	}
	return input
}

// hasOlderOutput reports whether a sink has output that the last run did not write. That may be older than the read history, which
// each start over deletes.
func (f Facts) hasOlderOutput(sink string) bool {
	hasSameOutput := func(r StoredRole) bool { return r.Output == f.New.Roles[sink].Output }
	exists := f.Inspections[sink].HasRows || f.Inspections[sink].HasFiles
	return exists && len(f.Progress.Used) > 0 && !slices.ContainsFunc(slices.Collect(maps.Values(f.Old.Roles)), hasSameOutput)
}

// inputOf describes the input of the taps among roles. The input of a removed tap counts as missing for all roles,
// because a fingerprint does not record which of them it has reached.
func (f Facts) inputOf(d *planDiff, roles []string) (input earlierInput) {
	for _, name := range roles {
		switch r := f.New.Roles[name]; {
		case r.Kind != plan.KindTap:
		case !r.Transient:
			input.isRepeated = true
			if !f.Update || !keepsOwnOutputs(f.Results.Plan, name) {
				input.missing = slices.Concat(input.missing, f.Inspections[name].Missing, f.Published[name].Missing)
			}
			// Stdin or a program cannot check the input that the role read as another kind of tap.
			old := f.Old.Roles[name]
			if !f.Inspections[name].Verified || d.hasProgress(name) && (old.Transient || len(old.Inputs) > 0 && len(r.Inputs) == 0) {
				input.unverified = append(input.unverified, name)
			}
		case d.hasProgress(name):
			input.missing = append(input.missing, receivedLines.with(name).String())
		}
	}
	unread := f.unreadTaps(d)
	for _, tap := range unread {
		input.missing = append(input.missing, inputOfRemovedTap.with(tap).String())
	}
	for _, tap := range f.Old.Retired { // An earlier edit has deleted their read histories.
		if !slices.Contains(unread, tap.Role) {
			input.unverified = append(input.unverified, tap.Role)
		}
	}
	input.missing = configkey.SortedUnique(input.missing)
	return input
}

// unreadTaps returns the removed taps whose input no present tap reads.
func (f Facts) unreadTaps(d *planDiff) (taps []string) {
	removed := slices.Clone(f.Old.Retired)
	for _, name := range slices.Sorted(maps.Keys(f.Old.Roles)) {
		if r := f.Old.Roles[name]; r.Kind == plan.KindTap && d.hasProgress(name) && f.New.Roles[name].Kind != plan.KindTap && (r.Transient || len(r.Inputs) > 0) {
			removed = append(removed, RetiredTap{name, r.Inputs})
		}
	}
	for _, tap := range removed {
		if !slices.ContainsFunc(d.names, func(name string) bool { return inputsMayOverlap(tap.Inputs, f.New.Roles[name].Inputs) }) {
			taps = append(taps, tap.Role)
		}
	}
	return taps
}

// checkReplacedFiles rejects a run that would read a replaced file into a table that may already have some of its lines,
// or into a role whose calls for them must not be repeated.
func (f Facts) checkReplacedFiles() (rejection *Reason, warnings []*Reason) {
	d := f.diff()
	taps, harms := f.harmByTap()
	for _, tap := range taps {
		files := connector.FormatNames(configkey.SortedUnique(f.Inspections[tap].Reread))
		if files == "" || f.AllowDuplicates {
			continue
		}
		if rejection := harms[tap].RejectRepeat(rereadsReplaced.with(tap, files).String()); rejection != "" {
			return Quote(rejection), nil
		}
		for _, sink := range harms[tap].Tables {
			switch table := f.Inspections[sink]; {
			case table.Table == "": // The table was not inspected.
			case f.addsReplacedFiles(tap):
			case table.HasRows:
				remedy := emptyTableAndStartOver.with()
				if len(f.inputOf(d, d.newPlan.upstream(sink, neverStop)).missing) > 0 {
					remedy = saveRowsFirst.with(remedy)
				}
				rejection = rereadDuplicatesRows.with(tap, files, describeTable(table), avoidDuplicates.with(remedy))
				return andAlso.join(rejection, caveatsOf(f.startOverEffects(shownCopy).losses)), nil
			default:
				warnings = append(warnings, tableGetsOnlyNew.with(table.Table).asWarning())
			}
		}
	}
	return nil, warnings
}

// checkRecount rejects a run in which the totals for a table would count the lines of a replaced file again.
func (f Facts) checkRecount() *Reason {
	taps, harms := f.harmByTap()
	for _, tap := range taps {
		if files := configkey.SortedUnique(f.Inspections[tap].Reread); len(files) > 0 && harms[tap].Total != "" {
			cause := linesChanged.with(connector.FormatNames(files)).String()
			return Quote(connector.DownstreamAccumulators{By: harms[tap].Total}.Twice(cause).Error())
		}
	}
	return nil
}

// checkResentTotals rejects new or replayed lines that would make a total repeat the calls for its earlier result.
func (f Facts) checkResentTotals() *Reason {
	d := f.diff()
	for _, name := range d.names {
		isReplayed := f.Directory.isReplaying() && slices.Contains(f.Directory.ReplayedRoles, name)
		if !isReplayed && !f.Inspections[name].HasNewInput {
			continue
		}
		if harm := f.harmOfRepeats(d, name); slices.Contains(f.Progress.Emitted, harm.ResentTotal) {
			return Quote(harm.RejectResentTotals())
		}
	}
	return nil
}

// replacedBeforeUpsert returns Verdict.Replaced.
func (f Facts) replacedBeforeUpsert() (all []ReplacedInput) {
	taps, harms := f.harmByTap()
	for _, tap := range taps {
		if files, roles := f.Inspections[tap].Reread, harms[tap].BeforeUpsert; len(files) > 0 && len(roles) > 0 {
			all = append(all, ReplacedInput{files, roles})
		}
	}
	return all
}

// RoleHarmedByRepeats returns a role that would count, store or act on a file twice if a tap sent it again, or "".
func RoleHarmedByRepeats(p *plan.Plan, tap string) string {
	for _, name := range slices.Sorted(maps.Keys(p.Downstream(tap))) {
		r := p.File().Roles[name]
		if p.Kind(name).HasState() || p.Kind(name) == plan.KindSink && !replacesResults(p.Traits(name).Sink) && !r.Sink.Discard {
			return p.File().DeclaredName(name)
		}
	}
	return FingerprintOf(p).HarmOfRepeats(tap).SideEffect
}

// ReplacesResults reports whether some sink downstream of a tap replaces the earlier result of a file.
func ReplacesResults(p *plan.Plan, tap string) bool {
	return slices.ContainsFunc(slices.Collect(maps.Keys(p.Downstream(tap))), func(name string) bool { return replacesResults(p.Traits(name).Sink) })
}

func replacesResults(s connector.SinkTraits) bool {
	return s.RecordName != "" || s.PerInput || s.Upserts
}
