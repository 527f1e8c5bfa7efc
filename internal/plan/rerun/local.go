package rerun

// This file has the facts about the machine of weir run or weir up, and the rules that need only those: the mode of a run, and
// whether it may add to output of which it has no record.

import (
	"maps"
	"slices"

	"weir/internal/connector"
	"weir/internal/connector/kinds"
	"weir/internal/plan"
)

// LocalFacts describes a run of weir run or weir up, with or without a data directory.
type LocalFacts struct {
	Plan  *plan.Plan
	Flags Request // as the user has given them
	NowMS int64

	RedoMissing    bool // the flag --redo-missing
	ReplaysLetters bool // --replay-dead has dead letters to replay besides those of ReplayedFiles
	// DeadRoles lists the roles that have dead letters, if the run has --replay-dead.
	DeadRoles []string
	// ReplayedFiles has, by role, the existing files that --replay-dead must redo because their sinks have {input}.
	ReplayedFiles map[string][]string
	// Pipes lists the taps and sinks whose path names a pipe or a device. HasNoStdin is set if stdin is /dev/null.
	Pipes      []string
	HasNoStdin bool

	IsUsed      bool // an earlier run has used the data directory
	IsResetting bool // the last run has stopped in the middle of a start over
	// HasFinishedWell is set if the last run has read all input, and has results for it.
	HasFinishedWell bool
	Pending         PendingUpdate // what the last run has left
	// WithheldInputs lists the files whose last result was rejected or discarded.
	WithheldInputs []string
	// NumberedFiles has the existing files or objects of each sink that numbers them. It is set only if IsUsed is not.
	NumberedFiles map[string][]string
	// FilesNamedByID has the existing files or objects of each sink in Facts.IDSinksToCheck.
	FilesNamedByID map[string][]string

	// NodesOf has the nodes that have served each file sink, or will serve it.
	NodesOf map[string][]string
	// FilledSinks lists the file and directory sinks that have published anything. It is a detail, but has the file sinks in a first run.
	FilledSinks []string

	// The next fields are details (Facts.NeedsDetails).
	//
	// Fresh is the fingerprint of the plan without the framing of earlier runs.
	Fresh            Fingerprint
	PreviousPipeline string
	// DeadLines has the number of lines that the output lacks, by the role in which they have failed.
	DeadLines map[string]uint64
	// EmptyTap is a tap that finds no input, and EmptyTapError says why.
	EmptyTap, EmptyTapError string
	// UnmarkedSinks lists the ReplacedObjectSinks with objects of release 0.12.0 or before, which a start over would leave.
	UnmarkedSinks []string
	// ForeignOutputs lists the files that outputs with {input} would replace, and that no run has written.
	ForeignOutputs []string
}

// Mode returns the request that Decide must get. Unless a flag chooses otherwise, a run in a data directory is an update if it ends.
// --replay-dead accepts the edits of the roles that have dead letters, since those are the fix.
func (l *LocalFacts) Mode() Request {
	r, p := l.Flags, l.Plan
	if l.IsResetting { // The run that began the reset has passed the checks.
		return Request{FromStart: true, AllowDuplicates: true, AllowPartial: true}
	}
	if !p.RunMode().DataDir || r.Update || r.FromStart {
		return r
	}
	ends := !p.Endless() || slices.ContainsFunc(p.Roles(), func(name string) bool { return p.Traits(name).Tap.IsSnapshot })
	r.IsPlain = !r.Resume && ends && !l.isFilter() && !l.onlyReplays()
	r.Update = r.IsPlain || len(r.KeepResults) > 0
	r.KeepsForReplay = len(l.DeadRoles) > 0 && len(r.KeepResults) == 0
	for _, role := range l.DeadRoles {
		r.KeepResults = append(slices.Clip(r.KeepResults), p.File().DeclaredName(role))
	}
	return r
}

// isFilter reports whether each run gets all its input anew, and only prints. Resuming is then the same as a fresh run.
func (l *LocalFacts) isFilter() bool {
	p := l.Plan
	return !slices.ContainsFunc(p.Roles(), func(name string) bool {
		hasPosition := p.Kind(name) == plan.KindTap && !l.isIncomparable(name)
		hasResults := storesOutput(p, name) && !slices.Contains(l.Pipes, name) || p.Kind(name).HasState()
		return hasPosition || hasResults || p.File().Roles[name].NonIdempotent()
	})
}

// onlyReplays reports whether the run has dead letters to replay, and no input.
func (l *LocalFacts) onlyReplays() bool {
	mayHaveInput := func(name string) bool { return l.Plan.Kind(name) == plan.KindTap && !l.Plan.Traits(name).Tap.Stdin }
	return l.ReplaysLetters && l.HasNoStdin && !slices.ContainsFunc(l.Plan.Roles(), mayHaveInput)
}

// isIncomparable reports whether a role is a tap of stdin, a program or a pipe, whose lines may be new or old.
func (l *LocalFacts) isIncomparable(name string) bool {
	if l.Plan.Kind(name) != plan.KindTap {
		return false
	}
	return slices.Contains(l.Pipes, name) || l.Plan.MayRepeatInput(name) && !l.Plan.Traits(name).Tap.Remote
}

// inputBehavior returns how an update treats the input of a role.
func (f Facts) inputBehavior(name string) connector.UpdateBehavior {
	if f.Local.isIncomparable(name) {
		return connector.InputRepeated
	}
	return kinds.TapUpdate(f.Results.Plan.File().Roles[name].Tap)
}

// TablesToCheck returns the sinks without upsert that would add to rows of which the run has no record. Decide needs their Inspections.
func (f Facts) TablesToCheck() []string {
	if f.Local == nil || f.Local.IsUsed || f.FromStart || f.Resume || f.AllowDuplicates {
		return nil
	}
	p := f.Local.Plan
	return slices.DeleteFunc(p.Roles(), func(name string) bool {
		if kinds.SinkUpdate(p.File().Roles[name].Sink) != connector.OutputTabled || p.Traits(name).Sink.Upserts {
			return true
		}
		taps := p.SinkConfig(name).Feed
		return taps.Continues || !taps.Restarts && !slices.ContainsFunc(tapsOf(p, name), p.MayRepeatInput)
	})
}

// IDSinksToCheck returns the sinks with {id} in their names that would add to output of which the run has no record. A line need
// not get the same ID twice, so the run cannot count on replacing that output. Decide needs their LocalFacts.FilesNamedByID.
func (f Facts) IDSinksToCheck() []string {
	if f.Local == nil || f.Local.IsUsed || f.Resume || f.FromStart && f.AllowDuplicates || f.Local.Plan.Endless() {
		return nil
	}
	p := f.Local.Plan
	return slices.DeleteFunc(MultiFileSnapshotSinks(p), func(name string) bool { return !p.Traits(name).Sink.NamesByID() })
}

// checkEarlierOutput rejects a first run that would add its results to those of another run.
func (f Facts) checkEarlierOutput() *Reason {
	if f.Local == nil {
		return nil
	}
	for _, name := range f.TablesToCheck() {
		if table := f.Inspections[name]; table.HasRows && table.TableError == "" { // The sink reports a table that it cannot use.
			return tableHasRows.with(table.Table, name)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(f.Local.NumberedFiles)) {
		if slices.Contains(f.Local.Pending.Rebuild.StagedSinks(f.Local.Plan), name) { // A start over will replace them.
			continue
		}
		if rejection := f.CheckLeftoverFiles(f.Local.Plan, name, f.Local.NumberedFiles[name]); rejection != nil {
			return rejection
		}
	}
	for _, name := range f.IDSinksToCheck() {
		if paths := f.Local.FilesNamedByID[name]; len(paths) > 0 {
			return leftoverNamedByID.with(formatSorted(paths), name)
		}
	}
	return nil
}

// CheckLeftoverFiles rejects leaving paths, of which the run has no record, beside the complete output of a sink.
// Readers would take them for a part of it.
func (r Request) CheckLeftoverFiles(p *plan.Plan, sink string, paths []string) *Reason {
	// Each run of stdin, a program or a tap that starts at the end may have other lines.
	readsOther := func(tap string) bool { return !p.Traits(tap).Tap.Resumes || p.Traits(tap).Tap.SkipsOld }
	hasObjects := p.Traits(sink).Sink.Objects != "" // Not even --from-start replaces the objects of another run.
	isReplacedOrAccepted := r.Resume || r.FromStart && (!hasObjects || r.AllowDuplicates)
	if len(paths) == 0 || isReplacedOrAccepted || p.Endless() {
		return nil
	}
	if !slices.Contains(MultiFileSnapshotSinks(p), sink) || slices.ContainsFunc(tapsOf(p, sink), readsOther) {
		return nil
	}
	if hasObjects {
		return leftoverObjects.with(formatSorted(paths), sink)
	}
	return leftoverFiles.with(formatSorted(paths), sink)
}
