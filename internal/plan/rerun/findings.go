package rerun

// This file finds the reasons why resuming would not give the output of a fresh run. An update starts over because of
// them, and any other run records them.

import (
	"maps"
	"slices"

	"weir/internal/configkey"
	"weir/internal/connector"
	"weir/internal/connector/kinds"
	"weir/internal/plan"
)

// findings lists what has changed since the provenance was stored, without the defect that it already has.
func (f Facts) findings() (all []Finding) {
	r := f.Results
	switch {
	case r == nil || r.IsFirstRun:
		return nil
	case r.Recorded == nil:
		return []Finding{newFinding(unknownVersion).asDoubt()}
	case r.Recorded.Pipeline != r.Plan.File().Pipeline.Name:
		return []Finding{newFinding(pipelineRenamed, r.Recorded.Pipeline, r.Plan.File().Pipeline.Name)}
	case r.CloseFailed:
		all = append(all, newFinding(closeFailed))
	case r.AuditFailed:
		all = append(all, newFinding(auditFailed))
	case f.Local.Pending.Rebuild != nil && f.Local.Pending.Rebuild.HasAllFailed && !f.Directory.isReplaying():
		all = append(all, newFinding(allLinesFailed))
	}
	all = append(all, r.EditedInRun...)
	// A new role explains why its neighbors have another place in the graph, so it comes first.
	for _, name := range r.Plan.Roles() {
		if _, isRecorded := r.Recorded.Roles[name]; !isRecorded {
			finding := newFinding(roleIsNew, r.Plan.File().DeclaredName(name))
			finding.EditedRole, finding.IsRedone = name, f.isRedoneForNewOutputs(name)
			all = append(all, finding)
		}
	}
	for _, find := range []func(role string) []Finding{f.findEdit, f.findChangedInput, f.findDroppedInput, f.findNewSchema, f.findChangedOutput, f.findLateInput} {
		for _, name := range r.Plan.Roles() {
			all = append(all, find(name)...)
		}
	}
	for _, responses := range f.Responses {
		if responses.Forget {
			all = append(all, newFinding(responsesForgotten, responses.Role).asDoubt())
		}
	}
	hasNoResults := f.Directory.Unfinished && f.hasNoResults() // Then only lines that were filtered out may be affected.
	for i := range all {
		all[i].IsDoubt = all[i].IsDoubt || all[i].IsRedone || hasNoResults
	}
	return all
}

// hasNoResults reports whether no line has reached a sink or a role with state.
func (f Facts) hasNoResults() bool {
	return !f.hasUsed(func(r StoredRole) bool { return r.Kind == plan.KindSink || r.Keeps != "" })
}

// hasUsed reports whether some role of the last run that satisfies matches may have processed a line.
func (f Facts) hasUsed(matches func(StoredRole) bool) bool {
	return slices.ContainsFunc(f.Progress.Used, func(name string) bool { return f.Old.Roles == nil || matches(f.Old.Roles[name]) })
}

func (f Facts) findEdit(role string) []Finding {
	p, now := f.Results.Plan, f.Results.Versions[role]
	old, isRecorded := f.Results.Recorded.Roles[role]
	reason := old.edit(p.File().DeclaredName(role), now)
	if !isRecorded || reason == nil {
		return nil
	}
	isStateless := slices.Contains([]plan.Kind{plan.KindProgram, plan.KindEndpoint, plan.KindStep}, p.Kind(role))
	return []Finding{{Reason: reason, EditedRole: role, IsChangedRead: old.editOfCode(role, now) == nil,
		IsUndoable: isStateless && old.Settings[edgesSetting] == now.Settings[edgesSetting], IsRedone: f.isRedoneForNewOutputs(role)}}
}

// hasOtherSelections reports whether the pattern of some tap was edited. r may be nil.
func (r *ResultFacts) hasOtherSelections() bool {
	return r != nil && r.Recorded != nil && slices.ContainsFunc(r.Plan.Roles(), r.hasOtherSelection)
}

func (r *ResultFacts) hasOtherSelection(tap string) bool {
	old, isRecorded := r.Recorded.Roles[tap]
	return isRecorded && old.Selection != r.Versions[tap].Selection
}

func (f Facts) findChangedInput(tap string) (all []Finding) {
	r, p := f.Results, f.Results.Plan
	switch f.inputBehavior(tap) {
	case connector.InputRepeated:
		if f.IsPlain && f.isQuery(tap) { // checkPositions has found that the query can continue.
			return nil
		}
		finding := newFinding(cannotTellNewInput, tap)
		if p.Traits(tap).Tap.Stdin {
			finding = newFinding(cannotCompareStdin, tap)
		}
		finding.IfRead = []string{tap}
		return []Finding{finding}
	case connector.InputCompared:
	default:
		return nil
	}
	changes := r.Inputs[tap]
	if !changes.IsComplete {
		finding := newFinding(inputNotCompared, tap).asDoubt()
		finding.IfRead = []string{tap}
		return []Finding{finding}
	}
	if RedoesFiles(p, tap) {
		return nil
	}
	if len(changes.Revised) > 0 && !f.addsReplacedFiles(tap) {
		all = append(all, newFinding(linesChanged, formatSorted(changes.Revised)))
	}
	ordered, usesNames := orderedRole(p, tap), p.File().Roles[tap].Origin || p.TapConfig(tap, p.File().Roles[tap].Records).NamesFiles ||
		r.Versions[tap].Settings["tap.hive"] != ""
	if inspection := f.Inspections[tap]; r.hasOtherSelection(tap) {
		if finding := newFinding(readsOtherFiles, tap); len(inspection.Missing)+len(inspection.Changes.Copied) > 0 {
			all = append(all, finding)
		} else if !inspection.Verified || ordered != "" || usesNames {
			all = append(all, finding.asDoubt())
		}
	}
	if len(changes.Renamed) > 0 && (ordered != "" || usesNames) {
		all = append(all, newFinding(inputRenamed, formatSorted(changes.Renamed)).asDoubt())
	}
	if ordered != "" && (len(changes.Misplaced) > 0 || f.Directory.Unfinished && r.hasFileWithinListing()) {
		all = append(all, newFinding(linesOutOfOrder, ordered).asDoubt())
	}
	return all
}

// findNewSchema covers what the comparison of lines misses: a file can have the same rows in other types, and a sink chooses its
// columns only once.
func (f Facts) findNewSchema(sink string) []Finding {
	recorded := f.Results.Recorded.Roles[sink].InputSchemas
	isNew := func(digest string) bool { return !slices.Contains(recorded, digest) }
	// With {input}, each output has the columns of its own input, which is redone if they change.
	if !slices.ContainsFunc(f.Results.Versions[sink].InputSchemas, isNew) || isRedoneByFile(f.Results.Plan, sink) {
		return nil
	}
	return []Finding{newFinding(otherSchema, sink).asDoubt()}
}

func isSubset(part, all []string) bool {
	all = slices.Sorted(slices.Values(all))
	return !slices.ContainsFunc(part, func(name string) bool { _, found := slices.BinarySearch(all, name); return !found })
}

func formatSorted(names []string) string { return connector.FormatNames(configkey.SortedUnique(names)) }

// hasFileWithinListing reports whether the paths up to the last one of the recorded listing have changed. A tap finishes its
// pass over the files of an interrupted run before it reads any other.
func (r *ResultFacts) hasFileWithinListing() bool {
	n, _ := slices.BinarySearch(r.Paths, r.Recorded.Listing.Last+"\x00")
	return ListingOf(r.Paths[:n]) != r.Recorded.Listing
}

// orderedRole returns a role whose result depends on the order of the lines of from, or "". A total starts another order.
func orderedRole(p *plan.Plan, from string) string {
	for _, name := range downstreamUntilTotals(p, from) {
		if p.File().Roles[name].Order {
			return p.File().DeclaredName(name)
		}
	}
	return ""
}

// RedoesFiles reports whether each file of a tap has outputs of its own, and can therefore be processed again by itself.
func RedoesFiles(p *plan.Plan, tap string) bool {
	return slices.Contains(p.FileTaps(), tap) && !slices.ContainsFunc(slices.Collect(maps.Keys(p.Downstream(tap))), func(name string) bool {
		sink := kinds.SinkUpdate(p.File().Roles[name].Sink)
		return p.Kind(name).HasState() || sink != "" && sink != connector.OutputNamed && sink != connector.OutputDiscarded
	})
}

// isRedoneByFile reports whether all taps of a sink satisfy RedoesFiles.
func isRedoneByFile(p *plan.Plan, sink string) bool {
	return !slices.ContainsFunc(tapsOf(p, sink), func(tap string) bool { return !RedoesFiles(p, tap) })
}

func tapsOf(p *plan.Plan, role string) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(p.Upstream(role))), func(name string) bool { return p.Kind(name) != plan.KindTap })
}

func (f Facts) findChangedOutput(sink string) []Finding {
	r, p, output := f.Results, f.Results.Plan, f.Results.Outputs[sink]
	recordedBytes, isMeasured := r.Recorded.OutputBytes[sink]
	// A run that is not finished has added to the output, and so may others with append. Merging can shrink a Parquet file.
	appends := p.File().Roles[sink].Sink != nil && p.File().Roles[sink].Sink.Append
	mayHaveGrown := f.Directory.Unfinished || appends
	mayHaveShrunk := f.Directory.Unfinished && p.Traits(sink).Sink.HoldsAcks
	recordedJournal := r.Recorded.JournalDigests[sink]
	hasOtherJournal := recordedJournal != 0 && output.JournalDigest != 0 && output.JournalDigest != recordedJournal
	switch {
	case slices.Contains(f.Local.Pipes, sink), f.hasMovedFiles(sink) && !output.HasLostRecord:
	case len(output.Missing) > 0 && !isRedoneByFile(p, sink):
		return []Finding{newFinding(outputMissing, sink, formatSorted(output.Missing))}
	case isMeasured && (output.Bytes < recordedBytes && !mayHaveShrunk || output.Bytes > recordedBytes && !mayHaveGrown):
		return []Finding{newFinding(outputModified, sink)}
	case hasOtherJournal && !appends:
		return []Finding{newFinding(outputOfOtherRun, sink)}
	}
	return nil
}

// findLateInput finds the lines that would reach a role too late: after it has emitted totals that it cannot revise, or, as
// replayed dead letters, after lines that they precede.
func (f Facts) findLateInput(role string) (all []Finding) {
	r, p := f.Results, f.Results.Plan
	isReplayed := slices.ContainsFunc(f.Directory.ReplayedRoles, func(name string) bool { return name == role || p.Upstream(role)[name] })
	if isReplayed && p.File().Roles[role].Order {
		finding := newFinding(lettersOutOfOrder, p.File().DeclaredName(role)).asDoubt()
		finding.IsOrderOnly = true
		all = append(all, finding)
	}
	hasEmitted := slices.Contains(f.Progress.Emitted, role) || slices.Contains(r.Emitting, role)
	if keeps := f.New.Roles[role].Keeps; !hasEmitted || keeps != RetainUntilEmitted && keeps != RetainUntilFinal {
		return all
	}
	finding := newFinding(totalsEmitted, p.File().DeclaredName(role))
	hasUnread, mayHaveUnread := isReplayed, false
	for _, tap := range tapsOf(p, role) {
		behavior := f.inputBehavior(tap)
		hasUnread = hasUnread || r.Inputs[tap].HasUnread
		mayHaveUnread = mayHaveUnread || behavior != connector.InputCompared && behavior != connector.InputGenerated
	}
	if !hasUnread {
		finding.IfRead, finding.IsUnexpected = tapsOf(p, role), !mayHaveUnread
	}
	return append(all, finding)
}
