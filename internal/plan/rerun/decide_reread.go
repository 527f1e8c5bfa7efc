package rerun

// This file has the rules of Decide for input that is read again, by --from-start or because a file was replaced:
//
//   - Output that cannot be made again is kept, and a total in a table is not replaced by that of a part of the input.
//   - Open windows whose input cannot be read again are emitted first.
//   - A table without upsert does not get the same lines twice. Neither does a role with `idempotent: false`, unless the
//     user starts over.
//   - Calls that will be repeated are announced.

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"weir/internal/configkey"
	"weir/internal/connector"
	"weir/internal/plan"
)

// startOverEffects describes what --from-start would do. Each message is a sentence that names the flag.
type startOverEffects struct {
	rejections     []string
	losses         []string // missing input and repeated calls
	keepOutput     []string // names of sinks
	flush, windows []string // the roles to flush, and the windows among them
}

func (f Facts) decideStartOver() Verdict {
	effects := f.startOverEffects()
	if len(effects.rejections) > 0 {
		return Verdict{Action: Reject, Refusal: JoinCaveats(f.StartOverCaveats())}
	}
	return Verdict{
		Action: StartOver, Notes: append(effects.losses, f.Responses.Notes()...), PlanFingerprint: f.New, KeepOutput: effects.keepOutput,
		Flush: effects.flush, MustFlush: len(effects.windows) > 0 && !f.AllowPartial, LettersKeptMS: f.Old.LettersKeptMS,
		Replaced: f.replacedBeforeUpsert(), LacksInput: f.lostInput() != "", Provenance: f.Results.freshProvenance(),
	}
}

// StartOverCaveats returns what a user must know before following the advice to use --from-start.
func (f Facts) StartOverCaveats() []string {
	effects := f.startOverEffects()
	return slices.Concat(effects.losses, effects.rejections)
}

func (f Facts) startOverEffects() (effects startOverEffects) {
	d := f.diff()
	if missing := f.inputOf(d, d.names).missing; len(missing) > 0 {
		loss := "--from-start cannot read the input that is missing (" + connector.FormatNames(missing) + "), so the new results lack its lines"
		keepsCopy := func(name string) bool {
			return f.New.Roles[name].Keys["sink.file"] != "" && len(f.inputOfOutput(d, name).missing) > 0
		}
		if slices.ContainsFunc(d.names, keepsCopy) {
			loss += ", and old output files are kept as NAME.1"
		}
		effects.losses = append(effects.losses, loss)
	}
	if effects.flush, effects.windows = f.rolesToFlush(d); len(effects.windows) > 0 {
		effects.losses = append(effects.losses, "--from-start first emits the open windows of role "+
			strings.Join(effects.windows, " and role ")+", because their input cannot be read again")
	}
	if callers := slices.DeleteFunc(slices.Clone(d.names), func(name string) bool { return !f.repeatsCalls(d, name) }); len(callers) > 0 {
		reason := ", because no responses are stored"
		if slices.ContainsFunc(callers, func(name string) bool { return f.New.Roles[name].Remembers }) {
			reason = " for which no stored response applies"
		}
		effects.losses = append(effects.losses, "--from-start repeats the calls of role "+strings.Join(callers, " and role ")+reason)
	}
	for _, name := range d.names {
		r := f.New.Roles[name]
		if r.Kind != plan.KindSink {
			continue
		}
		upstream, table := d.newPlan.upstream(name, neverStop), f.Inspections[name]
		input := f.inputOfOutput(d, name)
		getsFlushedRows := slices.ContainsFunc(effects.windows, func(role string) bool { return slices.Contains(upstream, role) })
		if getsFlushedRows || len(input.missing)+len(input.unverified) > 0 {
			effects.keepOutput = append(effects.keepOutput, name)
		}
		hasTotals := r.Writes == WriteIdempotent && slices.ContainsFunc(upstream, func(role string) bool {
			return slices.Contains([]Retention{RetainAllInput, RetainUntilFinal, RetainRunningState}, f.New.Roles[role].Keeps)
		})
		switch {
		case r.Keys["sink.directory"] != "" && r.Writes == WriteIdempotent && len(input.missing) > 0 && d.previousWriter(name) != "":
			if !f.AllowPartial && slices.ContainsFunc(upstream, func(role string) bool { return f.New.Roles[role].Keeps == RetainUntilEmitted }) {
				effects.rejections = append(effects.rejections, "--from-start would replace the totals in the directory of role "+name+
					" with totals of only part of the input: restore the missing input, use another directory, or confirm with --allow-partial")
			} else {
				effects.losses = append(effects.losses, "warning: --from-start keeps no copy of the files that role "+name+" replaces in its directory")
			}
		case getsFlushedRows && hasTotals && table.Table != "" && !f.AllowPartial:
			effects.rejections = append(effects.rejections, "--from-start would replace the totals in "+describeTable(table)+
				" with totals of only part of the input, if more lines arrive for those windows: confirm with --allow-partial")
		case getsFlushedRows && r.Writes == WriteAppend && table.Table != "" && input.isRepeated && !f.AllowDuplicates:
			effects.rejections = append(effects.rejections, "--from-start would duplicate rows in "+describeTable(table)+
				", even if it is empty, because the input that remains may also be in those windows: "+
				"restore the missing input, or confirm with --allow-duplicates")
		case !table.HasRows:
		case r.Writes == WriteAppend && input.isRepeated && !f.AllowDuplicates:
			effects.rejections = append(effects.rejections, "--from-start would duplicate rows in "+describeTable(table)+": "+
				duplicatesRemedy("empty the table first", len(input.missing) > 0))
		case !hasTotals || f.AllowPartial:
		case len(input.missing) > 0:
			effects.rejections = append(effects.rejections, "--from-start would replace the totals in "+describeTable(table)+" with totals of only part of the input: "+
				"restore the missing input, use another table, empty the table, or confirm with --allow-partial")
		case slices.ContainsFunc(input.unverified, f.readsFiles):
			effects.rejections = append(effects.rejections, "--from-start would replace the totals in "+describeTable(table)+
				", and cannot check that all their input files still exist: use another table, empty the table, or confirm with --allow-partial")
		case len(input.unverified) > 0:
			effects.losses = append(effects.losses, fmt.Sprintf("warning: --from-start replaces the totals in %s, and cannot check whether role %s still has all its input",
				table.Table, input.unverified[0]))
		}
	}
	return effects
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
			input.missing = append(input.missing, "the lines that role "+name+" has received")
		}
	}
	unread := f.unreadTaps(d)
	for _, tap := range unread {
		input.missing = append(input.missing, "the input of the removed role "+tap)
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
func (f Facts) checkReplacedFiles() (rejection string, warnings []string) {
	d := f.diff()
	taps, harms := f.harmByTap()
	for _, tap := range taps {
		files := connector.FormatNames(configkey.SortedUnique(f.Inspections[tap].Reread))
		if files == "" || f.AllowDuplicates {
			continue
		}
		if rejection := harms[tap].RejectRepeat("role " + tap + " would read the replaced " + files + " again"); rejection != "" {
			return rejection, nil
		}
		for _, sink := range harms[tap].Tables {
			switch table := f.Inspections[sink]; {
			case table.Table == "": // The table was not inspected.
			case f.addsReplacedFiles(tap):
			case table.HasRows:
				remedy := duplicatesRemedy("empty the table and use --from-start", len(f.inputOf(d, d.newPlan.upstream(sink, neverStop)).missing) > 0)
				rejection = fmt.Sprintf("role %s would read the replaced %s again, and may duplicate rows in %s: %s", tap, files, describeTable(table), remedy)
				return withCaveats(rejection, f.startOverEffects().losses), nil
			default:
				warnings = append(warnings, "warning: "+table.Table+" is empty, and gets only new and replaced files; "+reprocessHint)
			}
		}
	}
	return "", warnings
}

// duplicatesRemedy lists the ways to avoid duplicate rows, of which emptyTable is the first.
func duplicatesRemedy(emptyTable string, isInputMissing bool) string {
	if isInputMissing {
		emptyTable = "save the rows of the missing input, then " + strings.TrimSuffix(emptyTable, " first")
	}
	return emptyTable + ", use --from-start with a new table that has upsert, or confirm with --allow-duplicates"
}

func describeTable(table connector.Inspection) string {
	if table.TableError != "" {
		return table.Table + ", which could not be checked for rows (" + table.TableError + ")"
	}
	return table.Table
}

// JoinCaveats joins sentences about --from-start to follow a rejection, and names the flag only once.
func JoinCaveats(caveats []string) (text string) {
	for i, caveat := range caveats {
		if caveat = strings.TrimPrefix(caveat, "warning: "); i > 0 {
			caveat = ". It" + strings.TrimPrefix(caveat, "--from-start")
		}
		text += caveat
	}
	return text
}

func withCaveats(rejection string, caveats []string) string {
	return strings.TrimSuffix(rejection+"; "+JoinCaveats(caveats), "; ")
}

// checkRecount rejects a run in which the totals for a table would count the lines of a replaced file again.
func (f Facts) checkRecount() string {
	taps, harms := f.harmByTap()
	for _, tap := range taps {
		if files := configkey.SortedUnique(f.Inspections[tap].Reread); len(files) > 0 && harms[tap].Total != "" {
			cause := "lines of " + connector.FormatNames(files) + " have changed since they were read"
			return connector.DownstreamAccumulators{By: harms[tap].Total}.Twice(cause).Error()
		}
	}
	return ""
}

// checkResentTotals rejects new or replayed lines that would make a total repeat the calls for its earlier result.
func (f Facts) checkResentTotals() string {
	d := f.diff()
	for _, name := range d.names {
		isReplayed := f.Directory.isReplaying() && slices.Contains(f.Directory.ReplayedRoles, name)
		if !isReplayed && !f.Inspections[name].HasNewInput {
			continue
		}
		if harm := f.harmOfRepeats(d, name); slices.Contains(f.Progress.Emitted, harm.ResentTotal) {
			return harm.RejectResentTotals()
		}
	}
	return ""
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
