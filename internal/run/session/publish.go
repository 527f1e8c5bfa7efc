package session

// This file ends a rebuild (rebuild.go): it decides whether the staged output replaces the published one, and carries that out.

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"weir/internal/connector"
	"weir/internal/connector/file/publish"
	"weir/internal/connector/file/write"
	"weir/internal/connector/fileseries"
	"weir/internal/failure/exitcode"
	"weir/internal/run/datadir"
	"weir/node/api"
)

// endRebuild follows a run whose nodes have stopped. isGood means that it has read all input, and that nothing casts doubt on its
// output as a whole.
func (s *Session) endRebuild(isGood bool) (err error) {
	r := s.pending.Rebuild
	switch {
	case r == nil:
		return nil
	case s.outcome.Complete && s.outcome.AllFailed && r.Cause != datadir.FirstRun:
		r.HasAllFailed = true
		err = s.Dir.SavePendingUpdate(s.pending)
	case isGood && r.HasAllFailed && !s.replay.hasWork() && !s.hasAllowedDead():
		err = exitcode.Errorf(exitcode.Data, "the new output is not published, because every line of its start over has failed: "+
			"start over with --from-start")
	case isGood, s.hasStoppedAtLimit() && s.DataDir == "" && !slices.ContainsFunc(s.heldSinks, s.hasOutput):
		if err = s.checkNoMoreDead(); err == nil {
			err = s.publish()
		}
	}
	if s.pending.Rebuild != nil && !s.hasStoredPublication {
		err = cmp.Or(err, s.reportUnpublished())
	}
	return err
}

// HasUnpublishedOutput reports whether the files of the sinks are not those of this run, which has ended.
func (s *Session) HasUnpublishedOutput() bool {
	return s.pending.Rebuild != nil && len(s.heldSinks) > 0
}

// reportUnpublished tells the user where the new rows are. Without a data directory, it removes those that nobody needs.
func (s *Session) reportUnpublished() error {
	if slices.ContainsFunc(s.heldSinks, s.hasOutput) {
		s.Verb.Notify("the files of the last good run are unchanged")
	}
	return s.eachOutput(s.heldSinks, func(sink string, output write.Output) error {
		staged := fileseries.Series{Name: output.StagedTemplate()}.Shown()
		switch {
		case s.hasStoppedAtLimit():
			s.notifyRelative(fmt.Sprintf("the trial of role %s is in %s, since only a run that reaches the end of its input publishes", sink, staged))
		case s.DataDir == "":
			return s.dropStaging(sink, output)
		case !s.outcome.Complete && s.Plan.ReadsOnce(sink):
			s.notifyRelative(fmt.Sprintf("role %s keeps its new rows in %s, where the next run continues", sink, staged))
		}
		return nil
	})
}

// checkNoMoreDead rejects a start over in which some output lacks more lines than before, unless --max-dead allows them.
func (s *Session) checkNoMoreDead() error {
	if s.DataDir == "" || s.pending.Rebuild.Cause == datadir.FirstRun {
		return nil
	}
	total, err := s.countDead()
	if err != nil || s.allowsDead(total) {
		return err
	}
	for _, sink := range s.Plan.Roles() {
		lines, before := s.linesLackingIn(sink, total.sinceResetByRole), s.linesLackingIn(sink, s.pending.Rebuild.DeadLines)
		// A directory sink has replaced its files, but would now lose those that it could not make again.
		isReplaced := slices.Contains(s.heldSinks, sink) || s.Plan.Traits(sink).Sink.Directory != ""
		if lines > before && isReplaced && s.hasOutput(sink) {
			return exitcode.Errorf(exitcode.Data, "the new output of role %s does not replace the old, because its dead letters have %s, "+
				"and those of the old had %d: %s", sink, api.Plural(int(lines), "line"), before, s.adviceToPublish(total))
		}
	}
	return nil
}

func (s *Session) adviceToPublish(total deadTotal) string {
	return fmt.Sprintf("weir dead list --data-dir %s shows why; fix the cause and run again with --replay-dead, or publish it anyway with --max-dead %d",
		s.DataDir, total.lines)
}

// publish replaces the published output of all staged sinks. If one cannot be replaced, none is.
func (s *Session) publish() error {
	inspections, inspectErr := s.Dir.InspectPublishedInput()
	var all publish.Publication
	var outputs []write.Output
	var parts []publish.Publication // of each of outputs
	err := s.eachOutput(s.heldSinks, func(sink string, output write.Output) error {
		p, err := output.PlanPublication(s.replacementOf(sink, inspections, inspectErr != nil))
		all.Add(p)
		for _, note := range p.Notes {
			all.Notes = append(all.Notes, "role "+sink+" "+note)
		}
		outputs, parts = append(outputs, output), append(parts, p)
		return cmp.Or(err, s.checkLeftoverFiles(sink, p.Leftovers))
	})
	if err == nil {
		err = all.Check()
	}
	if err != nil {
		return publish.WithRemedy(fmt.Errorf("the new output is not published: %w", err))
	}
	for _, note := range all.Notes {
		s.notifyRelative(note)
	}
	if s.hasStoredPublication = true; s.DataDir != "" {
		err = s.Dir.Publish(all)
	} else {
		err = publish.WithRemedy(publishWithoutDataDir(outputs, parts))
	}
	if err != nil {
		return err
	}
	err = s.discardStagingOfRemovedSinks(s.pending.Rebuild)
	s.hasPublished = s.isRebuildingUpdate()
	s.pending.Rebuild = nil
	return err
}

// replacementOf returns what becomes of a sink's old files. inspections compares their input with the present, unless hasFailed.
func (s *Session) replacementOf(sink string, inspections map[string]connector.Inspection, hasFailed bool) write.Replacement {
	r := s.pending.Rebuild
	if r.Cause == datadir.FirstRun {
		return write.Replacement{OnlyOverwrites: true, KeepsCopies: s.Plan.SinkConfig(sink).Feed.Streams, ShowsCopies: true}
	}
	mayLackInput := hasFailed || slices.Contains(r.KeepsCopies, s.Dir.OutputName(sink))
	for tap := range s.Plan.Upstream(sink) {
		inspection, isCompared := inspections[tap]
		mayLackInput = mayLackInput || len(inspection.Missing) > 0 || isCompared && !inspection.Verified
	}
	return write.Replacement{KeepsCopies: mayLackInput, ShowsCopies: r.Cause == datadir.FromStart}
}

// publishWithoutDataDir stores the steps of each output in its hidden directory, and then applies them.
func publishWithoutDataDir(outputs []write.Output, parts []publish.Publication) error {
	for i, output := range outputs {
		if err := output.StorePublication(parts[i]); err != nil {
			return err
		}
	}
	for i, output := range outputs {
		if err := output.ApplyPublication(parts[i]); err != nil {
			return err
		}
	}
	return nil
}

// finishPublications completes what an earlier run has begun to publish. If that fails, a run that makes all output again continues.
func (s *Session) finishPublications() error {
	err := s.Dir.FinishPublication()
	if errors.Is(err, publish.ErrLost) || err != nil && s.FromStart {
		if cause, ok := errors.AsType[*fs.PathError](err); ok { // The remedy no longer applies.
			err = cause
		}
		s.notifyRelative(fmt.Sprint("the last run could not publish all of its output: ", err))
		err = cmp.Or(s.eachOutput(s.fileSinks(), s.dropStaging), s.Dir.AbandonPublication())
	}
	if err != nil {
		return err
	}
	s.beginWithheldOutputs()
	return s.eachOutput(s.fileSinks(), func(_ string, output write.Output) error {
		if output.IsScratch = true; !output.IsStaged() {
			return nil
		}
		lock, err := output.Lock()
		if err != nil {
			return err
		}
		defer lock.Close() // Nothing is written.
		if err := output.FinishPublication(); err != nil {
			s.notifyRelative(fmt.Sprint("the last run could not publish all of its output: ", err))
		}
		return nil
	})
}
