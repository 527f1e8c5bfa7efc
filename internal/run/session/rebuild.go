package session

// A finite run that replaces an output is a rebuild, which leaves the published output alone until it has finished:
//
//  1. For an update, load each function (load_check.go).
//  2. Save the read histories, against which later runs check whether the published output has lost some of its input.
//  3. Reset the data directory, and store the datadir.Rebuild with that. The file sinks are not reset. They are staged, which
//     means that they write to hidden directories.
//  4. Run. Until some run has read all input, every run in the data directory continues in the hidden directories.
//  5. Publish (publish.go): list the steps for all sinks, store that list, and apply it. A run that finds a stored list applies
//     it before anything else.
//
// A first run has nothing to reset. Without a data directory, the Rebuild is only in memory, and its list in the hidden directories.
// A directory sink replaces each file atomically in step 4, and loses its outdated files after step 5.

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"

	"weir/internal/configkey"
	"weir/internal/connector"
	"weir/internal/connector/file/diskio"
	"weir/internal/connector/file/publish"
	"weir/internal/connector/file/write"
	"weir/internal/connector/kinds"
	"weir/internal/failure/exitcode"
	"weir/internal/failure/reasoncode"
	"weir/internal/plan/rerun"
	"weir/internal/run/datadir"
)

// fileSinks returns the sinks that a start over rewrites, apart from those that write to a pipe or a device.
func (s *Session) fileSinks() []string {
	return slices.DeleteFunc(slices.Clone(s.Plan.Roles()), func(name string) bool {
		sink := s.Plan.File().Roles[name].Sink
		info, err := os.Stat(kinds.SinkTraits(sink).File)
		return kinds.SinkUpdate(sink) != connector.OutputRewritten || err == nil && !info.Mode().IsRegular()
	})
}

func (s *Session) isRebuildingUpdate() bool {
	return s.pending.Rebuild != nil && s.pending.Rebuild.Cause == datadir.UpdateStartsOver
}

// hasOutput reports whether a file or directory sink has published anything.
func (s *Session) hasOutput(sink string) bool {
	traits := s.Plan.Traits(sink).Sink
	return slices.ContainsFunc(append(sinkOutputPaths(traits), traits.File), func(path string) bool {
		info, err := os.Stat(path)
		return err == nil && info.Mode().IsRegular() && info.Size() > 0 && !s.Plan.ReadsFile(path)
	})
}

// planRebuild returns the Rebuild for a verdict that starts over, or nil if the sinks write in place. previous may be nil.
func (s *Session) planRebuild(verdict rerun.Verdict, previous *datadir.Rebuild) *datadir.Rebuild {
	isFromStart := s.FromStart && !s.Update
	switch {
	case s.Dir.ResetPending() && !isFromStart:
		return previous
	case s.Plan.Endless():
		return nil
	}
	r := &datadir.Rebuild{Folder: s.Plan.File().Dir, Pipeline: s.Dir.PreviousPipelineName(), Nodes: make(map[string][]string)}
	if previous != nil {
		r.Cause, r.Pipeline, r.KeepsCopies, r.DeadLines = previous.Cause, previous.Pipeline, previous.KeepsCopies, previous.DeadLines
	} else if s.DataDir != "" {
		r.DeadLines = s.Dir.DroppedLines()
		total, _ := s.countDead() // A start over deletes a store that is damaged.
		for role, lines := range total.sinceResetByRole {
			r.DeadLines[role] += lines
		}
	}
	if isFromStart {
		r.Cause = datadir.FromStart
	}
	for _, name := range s.fileSinks() {
		if s.Plan.File().Roles[name].Sink.Append || isFromStart && s.Plan.SinkConfig(name).Feed.Continues {
			continue
		}
		r.Staged = append(r.Staged, s.Dir.OutputName(name))
		r.Nodes[s.Dir.OutputName(name)] = s.nodesOfOutput(name, previous)
		// With a previous rebuild, the verdict is also about hidden output. Publishing checks the input of the published output.
		if previous == nil && slices.Contains(verdict.KeepOutput, name) || s.Plan.HasUnrepeatableInput(name) {
			r.KeepsCopies = configkey.SortedUnique(append(r.KeepsCopies, s.Dir.OutputName(name)))
		}
	}
	replacesOutput := func(sink string) bool {
		return (s.Plan.Traits(sink).Sink.PerInput || slices.Contains(r.Staged, s.Dir.OutputName(sink))) && s.hasOutput(sink)
	}
	if isFromStart && !slices.ContainsFunc(s.Plan.Roles(), replacesOutput) {
		return nil
	}
	return r
}

// planFirstRebuild returns the Rebuild for a run without an earlier one, or nil if it would replace nothing. Without a data directory,
// a Parquet file is staged in any case, since only the run knows whether it is complete.
func (s *Session) planFirstRebuild() *datadir.Rebuild {
	sinks := slices.DeleteFunc(s.fileSinks(), func(name string) bool {
		return s.Plan.File().Roles[name].Sink.Append || s.Plan.Traits(name).Sink.Rotates || s.Plan.SinkConfig(name).Feed.Continues
	})
	if !slices.ContainsFunc(sinks, s.hasOutput) {
		sinks = slices.DeleteFunc(sinks, func(name string) bool { return s.DataDir != "" || !s.Plan.Traits(name).Sink.HoldsAcks })
	}
	if len(sinks) == 0 || s.Plan.Endless() {
		return nil
	}
	r := &datadir.Rebuild{Cause: datadir.FirstRun, Folder: s.Plan.File().Dir, Nodes: make(map[string][]string)}
	for _, name := range sinks {
		r.Staged = append(r.Staged, s.Dir.OutputName(name))
		r.Nodes[s.Dir.OutputName(name)] = s.nodesOfOutput(name, nil)
	}
	return r
}

// nodesOfOutput returns the nodes that have served a sink, or will serve it in this run. r may be nil.
func (s *Session) nodesOfOutput(sink string, r *datadir.Rebuild) []string {
	return configkey.SortedUnique(append(s.nodeIDsForRole(sink), cmp.Or(r, new(datadir.Rebuild)).Nodes[s.Dir.OutputName(sink)]...))
}

// eachOutput calls f with the published output of each of some file sinks on each of its nodes, until it returns an error.
func (s *Session) eachOutput(sinks []string, f func(sink string, output write.Output) error) error {
	file, r := s.Plan.File(), cmp.Or(s.pending.Rebuild, new(datadir.Rebuild))
	for _, sink := range sinks {
		for _, output := range kinds.FileOutputs(file.Roles[sink].Sink, file.Pipeline.Name, file.Dir, s.nodesOfOutput(sink, r)) {
			output.PreviousPipeline, output.IsScratch = r.Pipeline, s.DataDir == ""
			if err := f(sink, output); err != nil {
				return fmt.Errorf("role %s: %w", sink, err)
			}
		}
	}
	return nil
}

// lockPublishedOutputs keeps other runs from the output that this one will replace.
func (s *Session) lockPublishedOutputs() error {
	return s.eachOutput(s.Dir.StagedSinks(s.pending.Rebuild), func(_ string, output write.Output) error {
		lock, err := output.Lock()
		if err == nil {
			s.outputLocks = append(s.outputLocks, lock)
		}
		return err
	})
}

// unlock releases the published output and the data directory.
func (s *Session) unlock() {
	for _, lock := range s.outputLocks {
		_ = lock.Close() // Nothing was written.
	}
	s.Dir.Unlock()
}

// discardStaging precedes a start over, and removes what earlier runs have built and not published.
func (s *Session) discardStaging() error {
	return cmp.Or(s.eachOutput(s.fileSinks(), s.dropStaging), s.discardStagingOfRemovedSinks(s.previousRebuild))
}

// dropStaging removes the hidden directory of an output. It first sets the rows aside if their input cannot be read again.
func (s *Session) dropStaging(sink string, output write.Output) error {
	if !output.IsStaged() {
		return nil
	}
	if s.Plan.HasUnrepeatableInput(sink) || output.IsScratch && s.Plan.ReadsOnce(sink) {
		path, err := output.SetStagingAside()
		if err != nil {
			return diskError(output, err)
		} else if path != "" {
			s.Verb.Warn(relativeToWorkDir(fmt.Sprintf("role %s keeps the rows of the unfinished run in %s, since their input cannot be read again", sink, path)))
		}
	}
	return diskError(output, output.DiscardStaging())
}

// discardStagingOfRemovedSinks removes what r has built for the outputs that the pipeline no longer has. r may be nil.
func (s *Session) discardStagingOfRemovedSinks(r *datadir.Rebuild) (err error) {
	for template, nodes := range cmp.Or(r, new(datadir.Rebuild)).Nodes {
		if slices.ContainsFunc(s.fileSinks(), func(sink string) bool { return s.Dir.OutputName(sink) == template }) {
			continue
		}
		for _, node := range nodes {
			err = cmp.Or(err, write.DiscardStagingOf(strings.ReplaceAll(template, "{node}", node), s.Plan.File().Dir))
		}
	}
	return publish.WithRemedy(err)
}

// discardAbandonedStaging follows a run whose output is complete, and removes the hidden directories of other runs.
func (s *Session) discardAbandonedStaging() {
	for _, isScratch := range []bool{true, false} {
		_ = s.eachOutput(s.fileSinks(), func(sink string, output write.Output) error {
			output.IsScratch = isScratch
			_ = s.dropStaging(sink, output) // A directory that stays is hidden, or belongs to a run that is still going.
			return nil
		})
	}
}

// diskError gives an error of the disk its exit code. err may be nil.
func diskError(output write.Output, err error) error {
	if _, isDiskErr := errors.AsType[syscall.Errno](err); isDiskErr {
		return diskio.ClassifyDiskError(output.Template, err)
	}
	return err
}

// prepareStaging creates the hidden directory of an output, unless the run continues there. An update has started over if one that is
// missing had any output.
func (s *Session) prepareStaging(sink string, output write.Output) error {
	switch {
	case output.IsScratch:
		if err := s.dropStaging(sink, output); err != nil {
			return err
		}
	case output.IsStaged() && s.Dir.Again && (s.Update || output.CheckStagingIntact() == nil):
		return nil
	case !s.Update && s.Dir.HasProgress():
		return reasoncode.Wrap(reasoncode.NeedsFromStart, exitcode.Errorf(exitcode.Config,
			"the hidden files in which an unfinished run builds %s are missing: start over with --from-start", output.Template))
	}
	return diskError(output, output.PrepareStaging())
}

// holdOutputs chooses the sinks whose output the session publishes, once the verdict has been carried out.
func (s *Session) holdOutputs() error {
	if s.pending.Rebuild == nil && !s.Dir.Again {
		if s.pending.Rebuild = s.planFirstRebuild(); s.pending.Rebuild != nil {
			if err := s.lockPublishedOutputs(); err != nil {
				return err
			}
			if err := cmp.Or(s.Dir.SavePublishedProgress(), s.Dir.SavePendingUpdate(s.pending)); err != nil {
				return err
			}
		}
	}
	s.heldSinks = s.Dir.StagedSinks(s.pending.Rebuild)
	if len(s.heldSinks) > 0 && s.Plan.Endless() {
		return reasoncode.Wrap(reasoncode.NeedsFromStart, exitcode.Errorf(exitcode.Config,
			"an unfinished run publishes its output at the end of the input, which now has no end: "+
				"first finish it with the earlier file, or start over with --from-start"))
	}
	return s.eachOutput(s.heldSinks, s.prepareStaging)
}
