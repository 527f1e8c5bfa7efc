package session

// This file ends a rerun.Rebuild: the staged output replaces the published one, if rerun.DecideEnd says so.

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
	"weir/internal/plan/rerun"
)

// endRebuild follows a run whose nodes have stopped. isSuspect means that something casts doubt on its output as a whole.
func (s *Session) endRebuild(isSuspect bool) error {
	if s.pending.Rebuild == nil {
		return nil
	}
	total, err := s.countDead()
	sinks := s.Plan.Roles()
	if s.pending.Rebuild.Cause == rerun.FirstRun { // A first run has no earlier dead letters to compare with.
		sinks = s.outputs.staged()
	} else if err != nil {
		return err
	}
	filled := s.outputs.filled(sinks)
	actions, rejection := rerun.DecideEnd(rerun.EndFacts{
		Plan: s.Plan, Rebuild: s.pending.Rebuild, FilledSinks: filled, IsComplete: s.outcome.Complete, IsAtLimit: s.hasStoppedAtLimit(),
		HasAllFailed: s.outcome.AllFailed, IsSuspect: isSuspect, HasReplayed: s.replay.hasWork(), DeadLines: total.sinceResetByRole,
		HasMaxDead: s.MaxDead != nil, AllowsDead: s.allowsDead(total), DeadAdvice: s.adviceToPublish(total),
	})
	err = s.apply(actions, map[rerun.Action]func() error{
		rerun.Publish: s.publish,
		rerun.RecordAllFailed: func() error {
			s.pending.Rebuild.HasAllFailed = true
			return s.Dir.SavePendingUpdate(s.pending)
		},
	})
	if rejection != nil {
		err = exitcode.Errorf(exitcode.Data, "%s", rejection)
	}
	if s.outputs.hasBegunToPublish {
		return err
	}
	reportErr := s.reportUnpublished(filled)
	return cmp.Or(err, reportErr)
}

// HasUnpublishedOutput reports whether the files of the sinks are not those of this run, which has ended.
func (s *Session) HasUnpublishedOutput() bool { return len(s.pending.Rebuild.StagedSinks(s.Plan)) > 0 }

// reportUnpublished tells the user where the new rows are. Without a data directory, it removes those that nobody needs.
func (s *Session) reportUnpublished(filledSinks []string) error {
	if slices.ContainsFunc(s.outputs.staged(), func(sink string) bool { return slices.Contains(filledSinks, sink) }) {
		s.Verb.Notify("the files of the last good run are unchanged")
	}
	return s.outputs.each(s.outputs.staged(), func(sink string, output write.Output) error {
		staged := fileseries.Series{Name: output.StagedTemplate()}.Shown()
		switch {
		case s.hasStoppedAtLimit():
			s.notifyRelative(fmt.Sprintf("the trial of role %s is in %s, since only a run that reaches the end of its input publishes", sink, staged))
		case s.DataDir == "":
			return s.outputs.dropStaging(sink, output)
		case !s.outcome.Complete && s.Plan.ReadsOnce(sink):
			s.notifyRelative(fmt.Sprintf("role %s keeps its new rows in %s, where the next run continues", sink, staged))
		}
		return nil
	})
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
	err := s.outputs.each(s.outputs.staged(), func(sink string, output write.Output) error {
		p, err := output.PlanPublication(s.replacementOf(sink, inspections, inspectErr != nil))
		all.Add(p)
		for _, note := range p.Notes {
			all.Notes = append(all.Notes, "role "+sink+" "+note)
		}
		outputs, parts = append(outputs, output), append(parts, p)
		if rejection := s.CheckLeftoverFiles(s.Plan, sink, p.Leftovers); rejection != nil && err == nil && s.DataDir == "" {
			return RejectionError("", rerun.Verdict{Rejection: rejection})
		}
		return err
	})
	if err == nil {
		err = s.outputs.eachSeries(s.outputs.staged(), func(sink string, series publish.ObjectSeries) error {
			r := s.replacementOf(sink, inspections, inspectErr != nil)
			p, err := series.PlanPublication(r.KeepsCopies, r.ShowsCopies)
			all.Add(p)
			for _, note := range p.Notes {
				all.Notes = append(all.Notes, "role "+sink+" "+note)
			}
			return err
		})
	}
	if err == nil {
		err = all.Check()
	}
	if err != nil {
		return publish.WithRemedy(fmt.Errorf("the new output is not published: %w", err))
	}
	for _, note := range all.Notes {
		s.notifyRelative(note)
	}
	if s.outputs.hasBegunToPublish = true; s.DataDir != "" {
		err = s.Dir.Publish(all)
	} else {
		err = publish.WithRemedy(publishWithoutDataDir(outputs, parts))
	}
	if err != nil {
		return err
	}
	err = s.outputs.discardStagingOfRemovedSinks(s.pending.Rebuild)
	s.hasPublished = s.pending.Rebuild.Cause == rerun.UpdateStartsOver
	s.pending.Rebuild = nil
	return err
}

// replacementOf returns what becomes of a sink's old files. inspections compares their input with the present, unless hasFailed.
func (s *Session) replacementOf(sink string, inspections map[string]connector.Inspection, hasFailed bool) write.Replacement {
	r := s.pending.Rebuild
	if r.Cause == rerun.FirstRun {
		return write.Replacement{OnlyOverwrites: true, KeepsCopies: s.Plan.SinkConfig(sink).Feed.Streams, ShowsCopies: true}
	}
	mayLackInput := hasFailed || slices.Contains(r.KeepsCopies, rerun.OutputName(s.Plan, sink))
	for tap := range s.Plan.Upstream(sink) {
		inspection, isCompared := inspections[tap]
		mayLackInput = mayLackInput || len(inspection.Missing) > 0 || isCompared && !inspection.Verified
	}
	return write.Replacement{KeepsCopies: mayLackInput, ShowsCopies: r.Cause == rerun.FromStart}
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
		if err = s.outputs.each(s.outputs.fileSinks(), s.outputs.dropStaging); err == nil {
			err = s.Dir.AbandonPublication()
		}
	}
	if err != nil {
		return err
	}
	s.beginWithheldOutputs()
	return s.outputs.each(s.outputs.fileSinks(), func(_ string, output write.Output) error {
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
