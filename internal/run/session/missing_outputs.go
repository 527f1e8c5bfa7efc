package session

// This file applies the pipeline's table of files before and after a run, while no node uses it.

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"weir/internal/base/glob"
	"weir/internal/configkey"
	"weir/internal/connector"
	"weir/internal/connector/filetable"
	"weir/internal/connector/kinds"
	"weir/internal/failure/exitcode"
	"weir/internal/plan/rerun"
	"weir/internal/record/fileref"
	"weir/internal/run/datadir"
	"weir/node/api"
	"weir/node/dead"
)

func (s *Session) fileTable() *filetable.Table {
	return filetable.New(s.DataDir, s.Name, s.Plan.File().Dir)
}

// namingSinksOf returns the sinks downstream of a tap that store each record as a file or an object.
func (s *Session) namingSinksOf(tap string) []string {
	downstream := s.Plan.Downstream(tap)
	return slices.DeleteFunc(s.Plan.Roles(), func(name string) bool {
		return !downstream[name] || kinds.SinkTraits(s.Plan.File().Roles[name].Sink).RecordName == ""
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
		return exitcode.Errorf(exitcode.Usage, "--redo-missing needs a tap with records: file, and a sink that writes a file or an object for each record")
	}
	for _, tap := range taps {
		if role := rerun.RoleHarmedByRepeats(s.Plan, tap); role != "" && !s.AllowDuplicates && !s.FromStart {
			return exitcode.Errorf(exitcode.Config, "--redo-missing would also send those files to role %s a second time: "+
				"add --allow-duplicates to accept that", role)
		}
	}
	return nil
}

// missingOutput is an output that no longer exists, although tap still has the input from which it was made.
type missingOutput struct {
	filetable.Output
	tap string
}

// checkOutputs returns the missing outputs, and the locations of those that only an earlier version of their input has made.
func (s *Session) checkOutputs() (missing []missingOutput, stale []string, _ error) {
	for _, tap := range s.Plan.FileTaps() {
		reads := kinds.TapTraits(s.Plan.File().Roles[tap].Tap).FileMatcher()
		for _, sink := range s.namingSinksOf(tap) {
			belongs, isAbsent, err := s.outputTests(sink)
			if err != nil {
				return nil, nil, fmt.Errorf("list the output of role %s: %w", sink, err)
			}
			err = s.fileTable().View(func(tx *filetable.Tx) {
				for _, out := range tx.AllOutputs(func(out filetable.Output) bool { return out.IsFromFile && belongs(out.Location) }) {
					row := tx.Input(tap, out.Source)
					if !isAbsent(out.Location) {
						if tx.IsStale(tap, out) {
							stale = append(stale, out.Location)
						}
						continue
					}
					isCurrent := row.Status == 0 || row.Status == filetable.Done && row.Digest == out.Digest
					// An object is not looked up, so only its row shows that it belongs to the tap.
					hasInput := reads(out.Source) && !isAbsentFile(out.Source) || !filepath.IsAbs(out.Source) && row.Status != 0
					if isCurrent && hasInput {
						missing = append(missing, missingOutput{out, tap})
					}
				}
			})
			if err != nil {
				return nil, nil, err
			}
		}
	}
	return missing, stale, nil
}

// outputTests returns functions that report whether a location belongs to a sink, and whether it has no file or object.
func (s *Session) outputTests(role string) (belongs, isAbsent func(location string) bool, _ error) {
	sink := kinds.SinkTraits(s.Plan.File().Roles[role].Sink)
	if sink.Stored == nil {
		return glob.NewSubtrees([]string{globPattern(filepath.Clean(sink.Directory), "{node}")}).Contains, isAbsentFile, nil
	}
	prefix, _, _ := strings.Cut(sink.Objects, "{")
	belongs = func(address string) bool {
		// Without {dir}, the listing omits the outputs that a program has put into subdirectories.
		isListable := strings.Contains(sink.Objects, "{dir}") || strings.Count(address, "/") == strings.Count(sink.Objects, "/")
		return strings.HasPrefix(address, prefix) && isListable
	}
	objects, err := sink.Stored(context.Background())
	return belongs, func(address string) bool { return objects[address] == "" }, err
}

func isAbsentFile(path string) bool {
	_, err := os.Lstat(path)
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR)
}

// applyFileTable drops the dead letters that the run has superseded. It also adds the missing and the stale
// outputs to stats, unless the run has stopped before the end of its input.
func (s *Session) applyFileTable(stats *RunStats) {
	if s.DataDir == "" {
		return
	}
	dropped, err := s.dropLettersOfOlderVersions(false)
	if err != nil {
		s.Verb.Notify("warning: cannot drop the dead letters of older versions of files: " + err.Error())
	}
	stats.DeadLetters = max(0, stats.DeadLetters-dropped)
	if isComplete := s.Dir.Again && stats.State == "finished"; !isComplete && !s.Plan.Endless() {
		return
	}
	missing, stale, err := s.checkOutputs()
	if err != nil {
		s.Verb.Notify("warning: cannot check for missing outputs: " + err.Error())
	}
	stats.StaleOutputs = configkey.SortedUnique(stale)
	if stats.State != "finished" { // A sink may have claimed a name, and not written it yet.
		return
	}
	for _, out := range missing {
		stats.MissingOutputs = append(stats.MissingOutputs, out.Location)
	}
	stats.MissingOutputs = configkey.SortedUnique(stats.MissingOutputs)
}

// markMissingForRedo implements --redo-missing. The marks are durable, so any later run completes one that is interrupted.
func (s *Session) markMissingForRedo() error {
	missing, _, err := s.checkOutputs()
	if err == nil && len(missing) > 0 {
		err = s.fileTable().Update(func(tx *filetable.Tx) {
			for _, out := range missing {
				row := tx.Input(out.tap, out.Source)
				row.Status, row.Version = filetable.Redo, out.Version
				tx.PutInput(out.tap, out.Source, row)
				tx.DeleteOutput(out.Location) // The program may choose another name this time.
			}
		})
	}
	if err != nil {
		return exitcode.Errorf(exitcode.Failed, "--redo-missing: %w", err)
	}
	return nil
}

// dropSupersededLetters prepares a replay.
func (s *Session) dropSupersededLetters() error {
	_, err := s.dropLettersOfOlderVersions(true)
	return err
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
		err = s.fileTable().View(func(tx *filetable.Tx) {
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
