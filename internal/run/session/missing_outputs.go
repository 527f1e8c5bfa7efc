package session

// This file applies the pipeline's table of files before and after a run, while no node uses it.

import (
	"fmt"
	"slices"

	"weir/internal/configkey"
	"weir/internal/connector"
	"weir/internal/connector/filetable"
	"weir/internal/connector/kinds"
	"weir/internal/dead"
	"weir/internal/failure/exitcode"
	"weir/internal/plan/rerun"
	"weir/internal/record/fileref"
	"weir/internal/run/datadir"
	"weir/node/api"
)

// namingSinksOf returns the sinks downstream of a tap that store each record as a file or an object, or have {input}.
func (s *Session) namingSinksOf(tap string) []string {
	downstream := s.Plan.Downstream(tap)
	return slices.DeleteFunc(s.Plan.Roles(), func(name string) bool {
		sink := s.Plan.Traits(name).Sink
		return !downstream[name] || sink.RecordName == "" && !sink.PerInput
	})
}

// checkRedoMissing rejects --redo-missing if it cannot work, or would duplicate other results.
func (s *Session) checkRedoMissing() error {
	if !s.RedoMissing {
		return nil
	}
	taps := slices.DeleteFunc(s.Plan.FileTaps(), func(tap string) bool { return len(s.namingSinksOf(tap)) == 0 })
	switch {
	case s.DataDir == "":
		return exitcode.Errorf(exitcode.Usage, "--redo-missing needs --data-dir: use the directory of the earlier runs")
	case len(taps) == 0:
		return exitcode.Errorf(exitcode.Usage, "--redo-missing needs a tap with records: file, and a sink that writes a file or an object for each record, "+
			"or else a sink with {input}")
	}
	for _, tap := range taps {
		if role := rerun.RoleHarmedByRepeats(s.Plan, tap); role != "" && !s.AllowDuplicates && !s.FromStart {
			return exitcode.Errorf(exitcode.Config, "--redo-missing would also send those files to role %s a second time: "+
				"add --allow-duplicates to accept that", role)
		}
	}
	return nil
}

// namingSinks returns the sinks whose outputs the file table can check. Without an update, those are only the sinks of files.
func (s *Session) namingSinks() (sinks []string) {
	for _, tap := range s.Plan.FileTaps() {
		sinks = append(sinks, s.namingSinksOf(tap)...)
	}
	for _, name := range s.Plan.Roles() {
		if (s.Update || s.hasPublished) && kinds.SinkUpdate(s.Plan.File().Roles[name].Sink) == connector.OutputNamed {
			sinks = append(sinks, name)
		}
	}
	return configkey.SortedUnique(sinks)
}

// applyFileTable drops the dead letters that the run has superseded. Unless the run has stopped before the end of its input, it
// also adds the missing and the stale outputs to stats. An update removes the stale ones instead.
func (s *Session) applyFileTable(stats *RunStats) error {
	if s.DataDir == "" {
		return nil
	}
	dropped, err := s.dropLettersOfOlderVersions(false)
	if err != nil {
		s.Verb.Notify("warning: cannot drop the dead letters of older versions of files: " + err.Error())
	}
	replaced, err := s.dropLettersOfRedoneFiles()
	if err != nil {
		s.Verb.Notify("warning: cannot drop the dead letters of the files that were redone: " + err.Error())
	}
	stats.DeadLetters = max(0, stats.DeadLetters-dropped-replaced)
	removesStale := s.outcome.Complete && s.pending.Rebuild == nil && (s.Update || s.hasPublished || !s.pending.Redo.IsEmpty())
	if isComplete := s.Dir.Again && stats.State == "finished"; !isComplete && !s.Plan.Endless() && !removesStale {
		return nil
	}
	for _, sink := range s.namingSinks() {
		check, err := s.Dir.CheckNamedOutputs(sink)
		switch {
		case err != nil && removesStale:
			return err
		case err != nil:
			s.Verb.Notify("warning: cannot check for missing outputs: " + err.Error())
		case removesStale:
			if err := s.removeOutdatedOutputs(sink, check); err != nil {
				return err
			}
		case s.outcome.Complete:
			check.Stale = append(check.Stale, check.Obsolete...)
			fallthrough
		default:
			stats.StaleOutputs = configkey.SortedUnique(append(stats.StaleOutputs, check.Stale...))
		}
		for _, out := range check.Missing {
			if stats.State == "finished" && out.Tap != "" { // Before that, a sink may have claimed a name, and not written it yet.
				stats.MissingOutputs = append(stats.MissingOutputs, out.Location)
			}
		}
	}
	stats.MissingOutputs = configkey.SortedUnique(stats.MissingOutputs)
	return nil
}

// markMissingForRedo implements --redo-missing. The marks are durable, so any later run completes one that is interrupted.
func (s *Session) markMissingForRedo() error {
	var missing []datadir.MissingOutput
	for _, sink := range s.namingSinks() {
		check, err := s.Dir.CheckNamedOutputs(sink)
		if err != nil {
			return exitcode.Errorf(exitcode.Failed, "find the missing outputs: %w", err)
		}
		missing = append(missing, slices.DeleteFunc(check.Missing, func(out datadir.MissingOutput) bool { return out.Tap == "" })...)
	}
	if len(missing) == 0 {
		return nil
	}
	return s.Dir.FileTable().Update(func(tx *filetable.Tx) {
		for _, out := range missing {
			row := tx.Input(out.Tap, out.Source)
			row.Status, row.Version = filetable.Redo, out.Version
			tx.PutInput(out.Tap, out.Source, row)
			tx.DeleteOutput(out.Location) // The program may choose another name this time.
		}
	})
}

// dropLettersOfOlderVersions drops the dead letters of files whose newer version has succeeded. Before a replay, it is enough that
// the newer version may have some result which the replay would replace: a table with upsert could not tell the two apart.
func (s *Session) dropLettersOfOlderVersions(beforeReplay bool) (dropped int, err error) {
	taps := s.Plan.FileTaps()
	if len(taps) == 0 {
		return 0, nil
	}
	err = withDeadLetters(s.DataDir, func(store *datadir.DeadLetters) error {
		letters, err := store.All(dead.Filter{Name: s.Name})
		if err != nil {
			return err
		}
		failedDigests := make(map[string][]uint64) // by path
		for _, l := range letters {
			path := l.Header[fileref.HeaderPath]
			failedDigests[path] = append(failedDigests[path], filetable.VersionOf(l.Header).Digest)
		}
		var ids, paths []string
		err = s.Dir.FileTable().View(func(tx *filetable.Tx) {
			for _, l := range letters {
				path, version := l.Header[fileref.HeaderPath], filetable.VersionOf(l.Header)
				if slices.ContainsFunc(taps, func(tap string) bool {
					hasResult := !slices.Contains(failedDigests[path], tx.Input(tap, path).Digest) || beforeReplay && rerun.ReplacesResults(s.Plan, tap)
					return hasResult && tx.IsSuperseded(tap, path, version) && s.Plan.Downstream(tap)[l.Role]
				}) {
					ids, paths = append(ids, l.ID), append(paths, path)
				}
			}
		})
		if err != nil || len(ids) == 0 {
			return err
		}
		s.notifyRelative(fmt.Sprintf("dropping %s of an older version of %s, since a newer one has been processed",
			api.Plural(len(ids), "dead letter"), connector.FormatNames(configkey.SortedUnique(paths))))
		result, err := store.Drop(api.Pick{Name: s.Name, IDs: ids})
		dropped = result.Letters
		return err
	})
	return dropped, err
}
