package rerun

// A finite run that replaces an output is a rebuild, which leaves the published output alone until it has finished:
//
//  1. Save the read histories, against which later runs check whether the published output has lost some of its input.
//  2. Reset the data directory, and store the Rebuild with that. The file sinks are not reset. They are staged, which means that
//     they write to hidden directories.
//  3. Run. Until some run has read all input, every run in the data directory continues in the hidden directories.
//  4. Publish: list the steps for all sinks, store that list, and apply it. A run that finds a stored list applies it before
//     anything else.
//
// A first run has nothing to reset. Without a data directory, the Rebuild is only in memory, and its list in the hidden directories.
// A directory sink replaces each file atomically in step 3, and loses its outdated files after step 4.

import (
	"cmp"
	"path/filepath"
	"slices"

	"weir/internal/configkey"
	"weir/internal/connector"
	"weir/internal/connector/kinds"
	"weir/internal/plan"
)

// A RebuildCause says why a run replaces an output. The values are stored.
type RebuildCause string

const (
	UpdateStartsOver RebuildCause = ""
	FromStart        RebuildCause = "from-start"
	// FirstRun also stands for a run without a data directory. Nothing is known about how the old output was made.
	FirstRun RebuildCause = "first-run"
)

// A Rebuild is the replacement of an output that has not been published yet.
type Rebuild struct {
	Cause RebuildCause `json:"cause,omitempty"`
	// DeadLines has the number of lines that the published output lacks, by the role in which they have failed.
	DeadLines map[string]uint64 `json:"dead_lines,omitempty"`
	// Folder is the directory of the pipeline file when the Rebuild was stored.
	Folder string `json:"folder,omitempty"`
	// Staged has the OutputName of each sink that writes to a hidden directory. KeepsCopies has those whose published files must be kept.
	Staged      []string `json:"staged,omitempty"`
	KeepsCopies []string `json:"keeps_copies,omitempty"`
	// Nodes has the nodes that have written each of the published outputs, since a reset deletes their directories.
	Nodes map[string][]string `json:"nodes,omitempty"`
	// Pipeline is the name under which the pipeline has written the published output.
	Pipeline string `json:"pipeline,omitempty"`
	// HasAllFailed is set once every line has become a dead letter. Later input alone must not replace the published output.
	HasAllFailed bool `json:"has_all_failed,omitempty"`
}

// OutputName returns how a Rebuild names the output of a sink of files or numbered objects.
func OutputName(p *plan.Plan, sink string) string {
	return cmp.Or(p.Traits(sink).Sink.Objects, filepath.Clean(p.Traits(sink).Sink.File))
}

// NumberedObjectSinks returns the sinks whose address has {n}.
func NumberedObjectSinks(p *plan.Plan) []string {
	return slices.DeleteFunc(p.Roles(), func(name string) bool { return p.Traits(name).Sink.Objects == "" || !p.Traits(name).Sink.Rotates })
}

// ReplacedObjectSinks returns the NumberedObjectSinks whose objects a start over replaces. Only a data directory recognizes its
// objects, and only a run that ends can publish.
func ReplacedObjectSinks(p *plan.Plan) []string {
	isRunWithDataDir := p.RunMode().DataDir && p.RunMode().Place != plan.LongRunning
	return slices.DeleteFunc(NumberedObjectSinks(p), func(name string) bool {
		return !isRunWithDataDir || p.Endless() || p.SinkConfig(name).Feed.Continues
	})
}

// FileSinks returns the sinks whose files a start over rewrites. pipes is LocalFacts.Pipes.
func FileSinks(p *plan.Plan, pipes []string) []string {
	return slices.DeleteFunc(p.Roles(), func(name string) bool {
		return kinds.SinkUpdate(p.File().Roles[name].Sink) != connector.OutputRewritten || slices.Contains(pipes, name)
	})
}

// StagedSinks returns the sinks of p whose output r builds in a hidden directory, or under a hidden prefix. r may be nil.
func (r *Rebuild) StagedSinks(p *plan.Plan) []string {
	return slices.DeleteFunc(append(FileSinks(p, nil), NumberedObjectSinks(p)...), func(name string) bool { return r == nil || !slices.Contains(r.Staged, OutputName(p, name)) })
}

// rebuildForStartOver returns the Rebuild for a run that starts over, or nil if the sinks write in place. keepOutput is that of the Verdict.
func (l *LocalFacts) rebuildForStartOver(keepOutput []string) *Rebuild {
	p, previous := l.Plan, l.Pending.Rebuild
	sinks := slices.DeleteFunc(FileSinks(p, l.Pipes), func(name string) bool {
		return p.File().Roles[name].Sink.Append || l.Flags.FromStart && p.SinkConfig(name).Feed.Continues
	})
	// Objects that would replace none are written in place, since a store cannot rename them.
	sinks = append(sinks, slices.DeleteFunc(ReplacedObjectSinks(p), func(name string) bool { return !slices.Contains(l.FilledSinks, name) })...)
	r := &Rebuild{Pipeline: l.PreviousPipeline, DeadLines: l.DeadLines}
	if previous != nil {
		r.Cause, r.Pipeline, r.KeepsCopies, r.DeadLines = previous.Cause, previous.Pipeline, slices.Clone(previous.KeepsCopies), previous.DeadLines
	}
	if l.Flags.FromStart {
		r.Cause = FromStart
		isReplaced := func(name string) bool { return p.Traits(name).Sink.PerInput || slices.Contains(sinks, name) }
		if !slices.ContainsFunc(l.FilledSinks, isReplaced) {
			return l.firstRebuild(nil)
		}
	}
	for _, name := range sinks {
		// With a previous rebuild, the verdict is also about hidden output. Publishing checks the input of the published output.
		if previous == nil && slices.Contains(keepOutput, name) || p.HasUnrepeatableInput(name) {
			r.KeepsCopies = configkey.SortedUnique(append(r.KeepsCopies, OutputName(p, name)))
		}
	}
	return l.staging(r, sinks)
}

// AddsToOutput reports whether a run without an earlier one adds to the files of a sink, and does not replace them.
func AddsToOutput(p *plan.Plan, sink string) bool {
	return p.File().Roles[sink].Sink.Append || p.Traits(sink).Sink.Rotates || p.SinkConfig(sink).Feed.Continues
}

// firstRebuild returns the Rebuild for a run without an earlier one, or nil if the sinks write in place. filledSinks is
// FilledSinks, or nil after a reset.
func (l *LocalFacts) firstRebuild(filledSinks []string) *Rebuild {
	p := l.Plan
	sinks := slices.DeleteFunc(FileSinks(p, l.Pipes), func(name string) bool { return AddsToOutput(p, name) })
	if !slices.ContainsFunc(sinks, func(name string) bool { return slices.Contains(filledSinks, name) }) {
		// A Parquet file is staged even if it replaces nothing, because a reader would take that of a stopped run for the result.
		sinks = slices.DeleteFunc(sinks, func(name string) bool { return !p.Traits(name).Sink.HoldsAcks })
	}
	if len(sinks) == 0 {
		return nil
	}
	return l.staging(&Rebuild{Cause: FirstRun}, sinks)
}

// staging completes r with the sinks that it stages. It returns nil for a run without an end, which could never publish.
func (l *LocalFacts) staging(r *Rebuild, sinks []string) *Rebuild {
	if l.Plan.Endless() {
		return nil
	}
	r.Folder, r.Nodes = l.Plan.File().Dir, make(map[string][]string)
	for _, sink := range sinks {
		name := OutputName(l.Plan, sink)
		r.Staged = append(r.Staged, name)
		r.Nodes[name] = configkey.SortedUnique(slices.Concat(l.NodesOf[sink], cmp.Or(l.Pending.Rebuild, new(Rebuild)).Nodes[name]))
	}
	return r
}

// checkPublishedInput rejects an unfinished update that must not replace the published output. A check that has failed stops a
// plain run. With --update, the publisher then keeps a copy of the output.
func (f Facts) checkPublishedInput() *Reason {
	if f.Local == nil || f.Local.Flags.FromStart || f.Local.HasFinishedWell {
		return nil
	}
	p, r := f.Local.Plan, f.Local.Flags
	for _, tap := range p.Roles() {
		switch inspection, isCompared := f.Published[tap]; {
		case !isCompared || !storesResultsOf(p, tap) || keepsOwnOutputs(p, tap) || dropsInput(p, tap):
		case len(inspection.Changes.Deleted) > 0:
			return rebuildLacksInput.with(formatSorted(inspection.Changes.Deleted), r.AdviceOnFlags())
		case !inspection.Verified && !r.Update:
			return rebuildIsUnchecked.with(tap, r.AdviceToUpdate())
		}
	}
	return nil
}

// EndFacts describes a run with a Rebuild, after its nodes have stopped.
type EndFacts struct {
	Plan    *plan.Plan
	Rebuild *Rebuild
	// FilledSinks has the meaning that it has in LocalFacts.
	FilledSinks []string

	IsComplete   bool // all readable input is acked
	IsAtLimit    bool // --limit has stopped the run
	HasAllFailed bool // every line has become a dead letter
	IsSuspect    bool // some input was unreadable, or some result cannot be trusted
	HasReplayed  bool

	// DeadLines has the lines of the dead letters since the start over, by role. HasMaxDead is set if the run has --max-dead, and
	// AllowsDead if that covers all dead letters, or there are none.
	DeadLines              map[string]uint64
	HasMaxDead, AllowsDead bool
	// DeadAdvice tells the user how to get an output published in spite of dead letters.
	DeadAdvice string
}

// DecideEnd returns the actions that end a run with a Rebuild. rejection says why a complete output is not published, or is nil.
func DecideEnd(f EndFacts) (_ []Action, rejection *Reason) {
	isGood := f.IsComplete && !f.HasAllFailed && !f.IsSuspect
	switch {
	case f.IsComplete && f.HasAllFailed && f.Rebuild.Cause != FirstRun:
		return []Action{RecordAllFailed}, nil
	case isGood && f.Rebuild.HasAllFailed && !f.HasReplayed && !(f.HasMaxDead && f.AllowsDead):
		return nil, rebuildHasFailed.with()
	case !isGood && !f.isHarmlessTrial():
		return nil, nil
	}
	if rejection := f.checkNoMoreDead(); rejection != nil {
		return nil, rejection
	}
	return []Action{Publish}, nil
}

// isHarmlessTrial reports whether --limit has stopped a run whose output would replace nothing.
func (f EndFacts) isHarmlessTrial() bool {
	isStaged := func(sink string) bool { return slices.Contains(f.Rebuild.StagedSinks(f.Plan), sink) }
	return f.IsAtLimit && f.Rebuild.Cause != UpdateStartsOver && !slices.ContainsFunc(f.FilledSinks, isStaged) && len(f.Plan.PerInputTaps()) == 0
}

// checkNoMoreDead rejects a start over in which some output lacks more lines than before, unless --max-dead allows them.
func (f EndFacts) checkNoMoreDead() *Reason {
	if f.Rebuild.Cause == FirstRun || f.AllowsDead {
		return nil
	}
	for _, sink := range f.FilledSinks {
		lines, before := LinesLackingIn(f.Plan, sink, f.DeadLines), LinesLackingIn(f.Plan, sink, f.Rebuild.DeadLines)
		// A directory sink has replaced its files, but would now lose those that it could not make again.
		isReplaced := slices.Contains(f.Rebuild.StagedSinks(f.Plan), sink) || f.Plan.Traits(sink).Sink.Directory != ""
		if lines > before && isReplaced {
			return hasMoreDead.with(sink, plural(int(lines), "line"), before, f.DeadAdvice)
		}
	}
	return nil
}

// LinesLackingIn sums the failed lines of the roles on the paths to a sink. A role that an edit has removed may have been on one.
func LinesLackingIn(p *plan.Plan, sink string, linesByRole map[string]uint64) (lines uint64) {
	for role, n := range linesByRole {
		if _, exists := p.File().Roles[role]; !exists || role == sink || p.Upstream(sink)[role] {
			lines += n
		}
	}
	return lines
}
