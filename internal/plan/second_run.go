package plan

// This file decides what each role does when a pipeline runs a second time, restarts, or replays dead letters. The hard
// case is a totaling role, which computes one result from its entire input, as an aggregate or sort does: it must
// neither count a line twice nor replace a complete total with a partial one. Package rerun decides whether such a run
// may start.
//
// An aggregate in the pipeline file becomes two roles in the plan. The first computes partial results, and the second,
// of KindTotal, adds them up. The "state owner" of a role in the file is the role in the plan that holds its state. That
// is the second role for an aggregate, and otherwise the role itself.

import (
	"fmt"
	"maps"
	"slices"

	"weir/internal/connector"
	"weir/internal/connector/fileseries"
)

// RerunBehavior describes what a role does in a second run. Each value completes a sentence whose subject is the role,
// and weir lint --explain prints it.
type RerunBehavior string

const (
	RerunStateless RerunBehavior = "" // The role retains nothing between runs.

	// Behaviors of taps, and of roles with state.
	RerunResumes      RerunBehavior = "resumes from its checkpoint"
	RerunStartsOver   RerunBehavior = "starts over"
	RerunReadsOnlyNew RerunBehavior = "takes only what arrives while it runs"
	RerunKeepsState   RerunBehavior = "continues with its state"
	RerunKeepsWindows RerunBehavior = "continues with its open windows, and closed ones stay closed"
	RerunStartsEmpty  RerunBehavior = "starts with empty state"

	// Behaviors of totaling roles. They also apply to replayed dead letters.
	RerunSeparateResult   RerunBehavior = "emits a result of the new lines"
	RerunCumulativeResult RerunBehavior = "emits a result of all lines so far"
	RerunRejectsInput     RerunBehavior = "rejects new lines" // Neither a separate nor a cumulative result would be correct for all sinks.

	// Behaviors of sinks.
	RerunAppends           RerunBehavior = "appends"
	RerunReplacesFile      RerunBehavior = "replaces its file"
	RerunReplacesSomeFiles RerunBehavior = "replaces the files for which it has lines, and keeps the others"
	RerunRenamesFile       RerunBehavior = "renames its old file, and writes a new one"
	RerunAddsFiles         RerunBehavior = "adds files, or replaces those of the same name"
	RerunUpserts           RerunBehavior = "replaces rows by their key"
)

// rerunBehavior returns what a role does in a second run.
func (p *Plan) rerunBehavior(name string) RerunBehavior {
	r := p.role(name)
	switch {
	case r.tapTraits.IsPushed():
		return RerunReadsOnlyNew
	// The tap has a stored position, either in the run's data directory or outside weir.
	case r.kind == KindTap && (r.tapTraits.Resumes && p.runMode.DataDir || p.commitsExternally(name)):
		return RerunResumes
	case r.tapTraits.SkipsOld: // Without a stored position, the tap starts at the current end of its input.
		return RerunReadsOnlyNew
	case r.kind == KindTap:
		return RerunStartsOver
	case r.kind.HasState() && !p.runMode.DataDir:
		return RerunStartsEmpty
	case r.kind == KindOperator && r.stepTraits.Window != nil: // KindOperator is a stateful step.
		return RerunKeepsWindows
	case r.kind == KindOperator:
		return RerunKeepsState
	case r.kind.HasState():
		return p.LateInputPolicy(name)
	case r.sinkTraits.Upserts:
		return RerunUpserts
	case r.kind != KindSink, r.Sink.Discard, r.sinkTraits.Results: // A Results sink only returns each record to the submitter of its job.
		return RerunStateless
	case r.sinkTraits.RecordName != "", r.sinkTraits.PerInput: // The sink writes a file or object for each record, or for each input.
		return RerunAddsFiles
	case r.sinkTraits.File == "", r.sinkTraits.Rotates, r.Sink.Append, p.runMode.DataDir:
		return RerunAppends
	case p.upstreamTaps(name).Continues && !(p.runMode.Keep && p.upstreamTaps(name).Restarts):
		return RerunAppends
	case p.runMode.Keep, p.upstreamTaps(name).Streams: // Keep preserves the file of any earlier run.
		return RerunRenamesFile
	case fileseries.HasField(r.sinkTraits.File): // The file name contains a field of the line, so there is a file for each value.
		return RerunReplacesSomeFiles
	}
	return RerunReplacesFile
}

// MayRepeatInput reports whether a role is a bounded tap that stores no position, such as stdin. Such a tap may deliver
// the same lines again at its next start.
func (p *Plan) MayRepeatInput(name string) bool {
	r := p.role(name)
	return r.kind == KindTap && !r.tapTraits.Resumes && !r.tapTraits.Endless
}

// IsTotaling reports whether a role computes one result from its entire input. Such a role is the second role of an
// aggregate or has "mode: whole", and does not emit periodically, as it would with the key "every".
func (p *Plan) IsTotaling(name string) bool {
	r := p.role(name)
	return (r.kind == KindTotal || r.kind == KindWhole) && r.Every == 0
}

// FeedsWholeInputRole reports whether a role that collects its entire input is downstream of a role. That is a program
// in "mode: whole" or the second role of an aggregate. Both ack their input before they have emitted a result for it.
func (p *Plan) FeedsWholeInputRole(name string) bool {
	// stepTraits.Stateful marks the other kind of role with state: a stateful step, such as dedupe.
	return p.anyRole(p.Downstream(name), func(r *roleInfo) bool { return r.kind.HasState() && !r.stepTraits.Stateful })
}

// hasVolatileAcks reports whether a crash can lose lines of a tap that were already acked. That happens if a whole-input
// role has acked them, and the run has no data directory in which they would survive. Such a tap must not commit offsets
// outside weir.
func (p *Plan) hasVolatileAcks(tap string) bool {
	return !p.runMode.DataDir && p.FeedsWholeInputRole(tap)
}

// commitsExternally reports whether a tap stores its position outside weir, as a Kafka consumer group does.
func (p *Plan) commitsExternally(tap string) bool {
	return p.role(tap).tapTraits.Commits && !p.hasVolatileAcks(tap)
}

// upstreamTaps summarizes how the taps upstream of a sink behave in a second run without stored positions.
func (p *Plan) upstreamTaps(sink string) (taps connector.UpstreamTaps) {
	taps.Fleeting = p.HasUnrepeatableInput(sink)
	for name := range p.Upstream(sink) {
		switch t := p.role(name).tapTraits; {
		case t.IsPushed():
			taps.Continues, taps.IsPushed = true, true
		case p.commitsExternally(name):
			taps.Continues = true
		default:
			taps.Restarts = taps.Restarts || t.Resumes
			taps.Streams = taps.Streams || t.ReadsStream()
		}
	}
	return taps
}

// LateInputPolicy decides what a role with state does with late input. That means lines which arrive after the role has
// emitted its first result, as those of a second run or a replay do:
//
//   - RerunSeparateResult: it emits a result for the new lines alone. That is correct if no upsert sink receives the
//     result, or if every run delivers the entire input.
//   - RerunCumulativeResult: it retains all input and emits the result of all lines so far, because that result
//     replaces the previous one in an upsert table.
//   - RerunRejectsInput: an upsert sink needs the cumulative result, but that would be wrong elsewhere, for example in
//     a second sink that appends.
func (p *Plan) LateInputPolicy(name string) RerunBehavior {
	if !p.IsTotaling(name) {
		return RerunSeparateResult
	}
	var reachesUpsert, reachesAppend, hasOtherState bool
	for downstream := range p.ReachableVia(name, IsResultEdge) {
		switch r := p.role(downstream); {
		case r.kind.HasState():
			hasOtherState = true
		case r.sinkTraits.Upserts:
			reachesUpsert = true
		case r.kind == KindSink:
			reachesAppend = true
		}
	}
	if !reachesUpsert {
		return RerunSeparateResult
	}
	rereadsAll := true   // Every run delivers the entire input.
	readsOnlyNew := true // A second run delivers only unseen lines, or its tap detects that the input changed.
	for upstream := range p.Upstream(name) {
		switch r := p.role(upstream); {
		case r.stepTraits.DropsRepeats: // A dedupe drops what an earlier run delivered.
			rereadsAll = false
		case r.kind.HasState():
			hasOtherState = true
		case r.kind == KindTap:
			rereadsAll = rereadsAll && p.MayRepeatInput(upstream)
			readsOnlyNew = readsOnlyNew && (r.tapTraits.Rereadable || r.tapTraits.Commits)
		}
	}
	window := p.role(name).stepTraits.Window
	// A late line may join two session windows, and an upsert cannot delete the row of the second one.
	hasSessions := window != nil && window.Sessions
	switch {
	case rereadsAll:
		return RerunSeparateResult
	case reachesAppend, hasOtherState, !readsOnlyNew, hasSessions:
		return RerunRejectsInput
	}
	return RerunCumulativeResult
}

// downstreamTotals names the roles downstream of a tap whose results would be wrong if the tap reread or skipped lines.
// The tap uses this to reject a start at a position that would have that effect.
func (p *Plan) downstreamTotals(tap string) (c connector.DownstreamAccumulators) {
	for _, name := range slices.Sorted(maps.Keys(p.Downstream(tap))) {
		// By names a role by which reread lines would be counted twice. ForEver means that this role retains its lines even
		// after it has emitted its result. Such a role takes precedence.
		if p.IsTotaling(name) && !c.ForEver {
			c.By = name
			c.ForEver = p.LateInputPolicy(name) == RerunCumulativeResult
		}
		// A tap that commits its position outside weir may continue from there, and so skip lines that no role has received.
		// Keeper names a role that keeps state, and whose output would then differ.
		if p.role(tap).tapTraits.Commits && p.Kind(name).HasState() {
			c.Keeper = p.file.DeclaredName(name)
		}
		// Replaces names a role whose partial result would then replace a complete total in a table.
		if p.role(tap).tapTraits.Commits && p.LateInputPolicy(name) != RerunSeparateResult {
			c.Replaces = p.file.DeclaredName(name)
		}
	}
	return c
}

// WouldCountTwice reports whether a role would count the lines of a tap twice if the tap started over. A dedupe between
// the two prevents that.
func (p *Plan) WouldCountTwice(tap, name string) bool {
	dropsRepeats := func(role string) bool { return p.role(role).stepTraits.DropsRepeats }
	return p.role(name).kind.HasState() && !dropsRepeats(name) && p.index.Downstream(dropsRepeats, tap)[name]
}

// CheckSchedule returns an error if the pipeline has a schedule under which a later run could not produce correct
// totals.
func (p *Plan) CheckSchedule() error {
	if !p.file.Pipeline.Schedule.Reads() { // Reads is true for a schedule that starts runs, in which the taps read their input.
		return nil
	}
	for _, name := range p.file.DeclaredRoles() {
		stateOwner := p.StateOwner(name)
		if !p.IsTotaling(stateOwner) {
			continue
		}
		if p.LateInputPolicy(stateOwner) == RerunRejectsInput {
			return fmt.Errorf("role %s cannot have a schedule, since a run's result would replace the totals of earlier runs: "+
				"leave out upsert, so that each run adds its own rows", name)
		}
		hasSideEffects := p.anyRole(p.Downstream(stateOwner), func(r *roleInfo) bool { return r.NonIdempotent() })
		if hasSideEffects && p.LateInputPolicy(stateOwner) == RerunCumulativeResult {
			return fmt.Errorf("role %s cannot have a schedule, since each run would send all its totals to a role with idempotent: false again: "+
				"leave out upsert, so that a run has the totals of only its own lines, or set idempotent: true", name)
		}
		for _, tap := range p.names {
			if p.MayRepeatInput(tap) && p.WouldCountTwice(tap, stateOwner) {
				return fmt.Errorf("role %s cannot have a schedule, since role %s starts over after a failed run, and its lines would count twice: "+
					"put a dedupe between them, or read files", name, tap)
			}
		}
	}
	return nil
}

// CheckScheduledRole returns an error if a role would make a scheduled run fail. Nodes call it when they start, so that
// the user sees the error immediately and not when the schedule fires, perhaps at night.
func (p *Plan) CheckScheduledRole(name string) error {
	if p.file.Pipeline.Schedule.Reads() && !p.runMode.DataDir && p.Kind(p.StateOwner(name)).HasState() {
		return fmt.Errorf("role %s keeps its input from run to run of the schedule, so its node needs --data-dir", name)
	}
	return p.CheckSchedule()
}

// HasUnrepeatableInput reports whether a role receives lines that no tap will deliver again. Stdin and programs are
// assumed to deliver their entire input again, unless the role is a sink that accumulates the lines of many runs, by
// appending to a file or by writing a series of rotated files.
func (p *Plan) HasUnrepeatableInput(role string) bool {
	info := p.role(role)
	accumulatesRuns := info.kind == KindSink && (info.Sink.Append || info.sinkTraits.Rotates)
	return p.anyRole(p.Upstream(role), func(r *roleInfo) bool {
		return r.hasTransientInput() || r.kind == KindTap && !r.tapTraits.Resumes && accumulatesRuns
	})
}

// ReadsOnce reports whether a run without a data directory may be unable to read some input of a role again.
func (p *Plan) ReadsOnce(role string) bool { return p.anyRole(p.Upstream(role), (*roleInfo).readsOnce) }

// readsOnce reports whether the role is a tap that a run without a data directory may be unable to read again.
func (r *roleInfo) readsOnce() bool {
	return r.kind == KindTap && (!r.tapTraits.Resumes || r.tapTraits.Endless || r.tapTraits.Commits || r.hasTransientInput())
}

// hasTransientInput reports whether the role is a tap that never delivers a line again: one of submitted jobs, one that
// starts at the current end of its input, or one that never ends and cannot resume from a stored position.
func (r *roleInfo) hasTransientInput() bool {
	t := r.tapTraits
	return t.Jobs != nil || t.SkipsOld || t.Endless && !t.Resumes
}
