package session

// An update that starts over on finite input is a rebuild, which leaves the published output alone until it has finished:
//
//  1. Load each function (load_check.go).
//  2. Save the read histories, against which later runs check whether the published output has lost some of its input.
//  3. Reset the data directory, and store the datadir.Rebuild with that. The file sinks are not reset. They are staged, which
//     means that they write to hidden directories.
//  4. Run. Until some run has read all input, every run in the data directory continues in the hidden directories.
//  5. Publish: list the renames and removals for all sinks, store that list, and apply it. A run that finds a stored list applies
//     it before anything else.
//
// A directory sink replaces each file atomically in step 4, and loses its outdated files after step 5.
//
// A run without a data directory cannot be continued, so it only holds back the Parquet files that would replace earlier ones.

import (
	"cmp"
	"fmt"
	"os"
	"slices"

	"weir/internal/assemble"
	"weir/internal/configkey"
	"weir/internal/connector"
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

// planRebuild returns the Rebuild for a verdict that starts over, or nil if the sinks write in place. previous may be nil.
func (s *Session) planRebuild(verdict rerun.Verdict, previous *datadir.Rebuild) *datadir.Rebuild {
	switch {
	case !s.Update && s.FromStart:
		return nil
	case s.Dir.ResetPending():
		return previous
	case s.Limit > 0 || s.Plan.Endless():
		return nil
	}
	r := &datadir.Rebuild{Folder: s.Plan.File().Dir, Pipeline: s.Dir.PreviousPipelineName(), Nodes: make(map[string][]string)}
	if previous != nil {
		r.Pipeline, r.KeepsCopies = previous.Pipeline, previous.KeepsCopies
	}
	for _, name := range s.fileSinks() {
		if s.Plan.File().Roles[name].Sink.Append {
			continue
		}
		r.Staged = append(r.Staged, s.Dir.OutputName(name))
		r.Nodes[s.Dir.OutputName(name)] = s.nodesOfOutput(name, previous)
		// With a previous rebuild, the verdict is also about hidden output. Publishing checks the input of the published output.
		if previous == nil && slices.Contains(verdict.KeepOutput, name) || s.Plan.HasUnrepeatableInput(name) {
			r.KeepsCopies = configkey.SortedUnique(append(r.KeepsCopies, s.Dir.OutputName(name)))
		}
	}
	return r
}

// nodesOfOutput returns the nodes that have served a sink, or will serve it in this run. r may be nil.
func (s *Session) nodesOfOutput(sink string, r *datadir.Rebuild) []string {
	return configkey.SortedUnique(append(s.nodeIDsForRole(sink), cmp.Or(r, new(datadir.Rebuild)).Nodes[s.Dir.OutputName(sink)]...))
}

// outputsOf returns the published output of a file sink on each of its nodes.
func (s *Session) outputsOf(sink string) []write.Output {
	outputs := assemble.FileOutputs(s.Plan, sink, s.nodesOfOutput(sink, s.pending.Rebuild))
	for i := range outputs {
		outputs[i].PreviousPipeline = cmp.Or(s.pending.Rebuild, new(datadir.Rebuild)).Pipeline
	}
	return outputs
}

// lockPublishedOutputs keeps other runs from the output that this one will replace.
func (s *Session) lockPublishedOutputs() error {
	for _, sink := range s.Dir.StagedSinks(s.pending.Rebuild) {
		for _, output := range s.outputsOf(sink) {
			lock, err := output.Lock()
			if err != nil {
				return fmt.Errorf("role %s: %w", sink, err)
			}
			s.outputLocks = append(s.outputLocks, lock)
		}
	}
	return nil
}

// unlock releases the published output and the data directory.
func (s *Session) unlock() {
	for _, lock := range s.outputLocks {
		_ = lock.Close() // Nothing was written.
	}
	s.Dir.Unlock()
}

// discardStaging removes what earlier updates have built and not published.
func (s *Session) discardStaging() error {
	for _, sink := range s.fileSinks() {
		for _, output := range s.outputsOf(sink) {
			if err := output.DiscardStaging(); err != nil {
				return fmt.Errorf("role %s: %w", sink, write.ClassifyDiskError(output.Template, err))
			}
		}
	}
	return nil
}

// prepareStaging creates the hidden directories that a staged sink lacks. An update has started over if one had any output.
func (s *Session) prepareStaging(sink string) error {
	for _, output := range s.outputsOf(sink) {
		if output.IsStaged() {
			continue
		}
		if !s.Update && s.Dir.HasProgress() {
			return exitcode.Errorf(exitcode.Config, "the hidden directory in which an unfinished update builds %s is missing: "+
				"add --update to build it again", output.Template)
		}
		if err := output.PrepareStaging(); err != nil {
			return fmt.Errorf("role %s: %w", sink, write.ClassifyDiskError(output.Template, err))
		}
	}
	return nil
}

// holdOutputs chooses the sinks whose output the session publishes, once the verdict has been carried out.
func (s *Session) holdOutputs() error {
	s.heldSinks = s.Dir.StagedSinks(s.pending.Rebuild)
	if len(s.heldSinks) > 0 && s.Plan.Endless() {
		return reasoncode.Wrap(reasoncode.NeedsFromStart, exitcode.Errorf(exitcode.Config,
			"an unfinished update publishes its output at the end of the input, which now has no end: "+
				"first finish it with the earlier file, or start over with --from-start"))
	}
	for _, sink := range s.heldSinks {
		if err := s.prepareStaging(sink); err != nil {
			return err
		}
	}
	for _, sink := range s.fileSinks() {
		if traits := s.Plan.Traits(sink).Sink; traits.HoldsAcks && s.Plan.SinkConfig(sink).IsRepeatable && len(sinkOutputPaths(traits)) > 0 {
			s.heldSinks = append(s.heldSinks, sink)
		}
	}
	return nil
}

// settleHeldOutputs ends a run without a data directory, whose nodes have stopped.
func (s *Session) settleHeldOutputs(hasSucceeded bool) error {
	for _, sink := range s.heldSinks {
		if err := assemble.SettleHeldOutput(s.Plan, sink, s.nodeIDsForRole(sink), hasSucceeded); err != nil {
			return fmt.Errorf("role %s: %w", sink, err)
		}
	}
	return nil
}

// endRebuild follows a run whose nodes have stopped. isGood means that it has read all input, and that nothing casts doubt on its
// output as a whole.
func (s *Session) endRebuild(isGood bool) error {
	switch {
	case s.pending.Rebuild == nil:
		return nil
	case isGood && (!s.pending.Rebuild.HasAllFailed || s.replay.hasWork()):
		return s.publish()
	case len(s.heldSinks) > 0:
		s.Verb.Notify("the files of the last good run are unchanged, since the update has not finished")
	}
	if s.outcome.Complete && s.outcome.AllFailed {
		s.pending.Rebuild.HasAllFailed = true
		return s.Dir.SavePendingUpdate(s.pending)
	}
	if isGood {
		return exitcode.Errorf(exitcode.Data, "the new output is not published, because every line of its update has failed: add --update")
	}
	return nil
}

// publish replaces the published output of all staged sinks. If one cannot be replaced, none is.
func (s *Session) publish() error {
	inspections, err := s.Dir.InspectPublishedInput()
	if err != nil {
		return err
	}
	var all write.Publication
	for _, sink := range s.heldSinks {
		keepsCopies := slices.Contains(s.pending.Rebuild.KeepsCopies, s.Dir.OutputName(sink))
		for tap := range s.Plan.Upstream(sink) {
			keepsCopies = keepsCopies || len(inspections[tap].Missing) > 0
		}
		for _, output := range s.outputsOf(sink) {
			p, err := output.PlanPublication(keepsCopies)
			if err != nil {
				return fmt.Errorf("the new output of role %s is not published, so the files of the last good run are unchanged: %w", sink, err)
			}
			all.Add(p)
			for _, note := range p.Notes {
				all.Notes = append(all.Notes, "role "+sink+" "+note)
			}
		}
	}
	for _, note := range all.Notes {
		s.notifyRelative(note)
	}
	if err := s.Dir.Publish(all); err != nil {
		return err
	}
	s.pending.Rebuild, s.hasPublished = nil, true
	return nil
}
