package session

// This file checks the flags of an update, and completes its work after the run.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"weir/internal/assemble"
	"weir/internal/configkey"
	"weir/internal/connector"
	"weir/internal/connector/filetable"
	"weir/internal/connector/kinds"
	"weir/internal/failure/exitcode"
	"weir/internal/responsecache"
	"weir/internal/run/datadir"
	"weir/internal/state/cachestore"
	"weir/internal/state/upsertcheck"
	"weir/internal/worker/callfilter"
	"weir/node/api"
)

// checkUpdate rejects the flags of an update that cannot work with the plan, or with each other.
func (s *Session) checkUpdate() error {
	p, request := s.Plan, s.Request
	remembers := func(role string) bool { return p.File().Roles[role].Remember != nil }
	_, filterErr := callfilter.CompileAccept(request.RedoWhere, nil)
	unknown := slices.IndexFunc(request.KeepResults, func(role string) bool { return !slices.Contains(p.File().DeclaredRoles(), role) })
	switch {
	case unknown >= 0:
		return exitcode.Errorf(exitcode.Usage, "--keep-results: the pipeline has no role %q", request.KeepResults[unknown])
	case len(request.KeepResults) > 0 && !p.RunMode().DataDir:
		return exitcode.Errorf(exitcode.Usage, "--keep-results needs --data-dir, which records what has made the output")
	case len(request.KeepResults) > 0 && request.FromStart:
		return exitcode.Errorf(exitcode.Usage, "--keep-results cannot be combined with --from-start: remove one of them")
	case request.FromStart && s.ReplayDead:
		return exitcode.Errorf(exitcode.Usage,
			"--from-start cannot be combined with --replay-dead, since it reads the lines of the dead letters again: remove one of them")
	case request.Resume && (request.Update || request.FromStart || len(request.KeepResults) > 0):
		return exitcode.Errorf(exitcode.Usage, "--resume cannot be combined with --update, --from-start, --keep-results, --redo-file or "+
			"--redo-where: remove one of them")
	case !request.Update && (request.RedoWhere != "" || len(request.RedoFiles) > 0):
		return exitcode.Errorf(exitcode.Usage, "--redo-file and --redo-where imply --update: remove --update=false")
	case !request.Update:
	case request.FromStart:
		return exitcode.Errorf(exitcode.Usage, "--from-start cannot be combined with --update, --redo-file or --redo-where: remove one of them")
	case !p.RunMode().DataDir:
		return exitcode.Errorf(exitcode.Usage, "--update, --redo-file and --redo-where need --data-dir, which records what has made the output")
	case len(request.RedoFiles) > 0 && len(p.FileTaps()) == 0:
		return exitcode.Errorf(exitcode.Usage, "--redo-file needs a tap with records: file, or a file sink with {input} in its name")
	case filterErr != nil:
		return exitcode.Errorf(exitcode.Usage, "--redo-where: %w", errors.Unwrap(filterErr))
	case request.RedoWhere != "" && !slices.ContainsFunc(p.Roles(), remembers):
		return exitcode.Errorf(exitcode.Usage, "--redo-where needs a role with remember: to repeat all calls, use --from-start%s",
			request.AdviceOnFlags())
	}
	return nil
}

// finishUpdate completes the pending work after a run that has reached the end of its input.
func (s *Session) finishUpdate() error {
	if s.pending.Redo.IsEmpty() && len(s.pending.Tables) == 0 {
		return nil
	}
	matchErr := s.checkRedoMatched(s.pending.Redo)
	s.pending.Redo = responsecache.Redo{}
	tablesErr := s.checkLeftoverRows()
	if tablesErr == nil {
		s.pending.Tables = nil
	} else if !s.Update {
		s.Verb.Warn(tablesErr.Error())
		tablesErr = nil
	}
	return cmp.Or(s.Dir.SavePendingUpdate(s.pending), tablesErr, matchErr)
}

// checkRedoMatched returns an error if a flag of this run has selected nothing.
func (s *Session) checkRedoMatched(redo responsecache.Redo) error {
	if len(redo.Filters) > 0 && !cachestore.HasRedoMatch(cachestore.DirPath(s.DataDir)) {
		return exitcode.Errorf(exitcode.Failed, "--redo-where %q matched no input of a role with remember, so no call was repeated", redo.Filters[0])
	}
	var paths []string
	err := s.Dir.FileTable().View(func(tx *filetable.Tx) {
		for _, tap := range s.Plan.FileTaps() {
			paths = append(paths, tx.InputPaths(tap)...)
		}
	})
	for _, pattern := range redo.Files {
		isMatch := func(path string) bool { return responsecache.MatchesFile(pattern, path) && !filetable.IsGone(path) }
		if err == nil && !slices.ContainsFunc(paths, isMatch) {
			return exitcode.Errorf(exitcode.Failed, "--redo-file %s matched no input file, so nothing was redone for it", pattern)
		}
	}
	return err
}

// checkLeftoverRows returns an error if a table with upsert has more rows than were written since the update started over.
func (s *Session) checkLeftoverRows() error {
	written, sinkOf := make(map[string]int64), make(map[string]string) // by table
	for _, name := range s.pending.Tables {
		if !s.Plan.Traits(name).Sink.Upserts { // The role was edited since.
			continue
		}
		table := kinds.DescribeDestination(s.Plan.File().Roles[name].Sink)
		if s.Plan.Traits(name).Sink.UpsertsFields { // Such a table has rows that no run has written, so a count shows nothing.
			s.Verb.Notify(table + " keeps the values that the new results have no row or no field for")
			continue
		}
		rows, _ := assemble.UpsertedRows(s.Plan, name, s.DataDir)
		switch _, err := rows.FinishRun(nil); {
		case errors.Is(err, upsertcheck.ErrTooManyRows):
			s.Verb.Warn(table + " may keep rows that the new results lack, and is not checked, since " + err.Error())
		case err != nil:
			return err
		default:
			written[table], sinkOf[table] = written[table]+int64(len(rows.NonStaleKeys())), name
		}
	}
	for _, table := range slices.Sorted(maps.Keys(written)) {
		rows, err := assemble.CountRows(context.Background(), s.Plan, sinkOf[table])
		if err != nil {
			return fmt.Errorf("count the rows of %s: %w", table, err)
		}
		if rows > written[table] {
			return exitcode.Errorf(exitcode.Config, "%s has %s that the new results lack, since upsert deletes none: "+
				"empty the table and update again, or keep them with --from-start", table, api.Plural(int(rows-written[table]), "row"))
		}
	}
	return nil
}

// removeOutdatedOutputs deletes the outputs of a sink that a fresh run would not write.
func (s *Session) removeOutdatedOutputs(sink string, check datadir.NamedOutputs) error {
	locations := configkey.SortedUnique(slices.Concat(check.Stale, check.Obsolete))
	if len(locations) == 0 {
		return nil
	}
	s.notifyRelative(fmt.Sprintf("role %s removes %s that only earlier runs have made: %s",
		sink, api.Plural(len(locations), "output"), connector.FormatNames(locations)))
	if err := s.Dir.RemoveOutputs(sink, locations); err != nil {
		return exitcode.Errorf(exitcode.Failed, "role %s cannot remove an outdated output: %w", sink, err)
	}
	remaining, err := s.Dir.RemainingObjects(sink, locations)
	if len(remaining) > 0 {
		s.notifyRelative("it keeps those that somebody else has overwritten: " + connector.FormatNames(remaining))
	}
	return err
}

// endResults records what the run has done to the results. It returns an error if the input of an update has changed since the decision.
func (s *Session) endResults(stats RunStats) error {
	s.outcome.HasReplayed = s.replay.hasWork()
	report := s.Dir.EndResults(s.outcome, stats.Nondeterministic > 0)
	for _, warning := range report.ReadWarnings {
		s.Verb.Warn(warning)
	}
	if !s.Update {
		return nil
	}
	for _, warning := range report.Warnings {
		s.Verb.Warn(warning.String())
	}
	if report.Defect != "" && (s.outcome.Complete || s.limit.reached) {
		return exitcode.Errorf(exitcode.Failed, "the output is already outdated, because %s: run the same command again", report.Defect)
	}
	return nil
}
