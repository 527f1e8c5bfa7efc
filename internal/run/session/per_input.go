package session

// The output of a sink with {input} is replaced as a whole, so a dead letter cannot be replayed into it. Instead, its file is
// redone, and a file's dead letters are dropped once it has a newer output.

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"

	"weir/internal/assemble"
	"weir/internal/configkey"
	"weir/internal/connector"
	"weir/internal/connector/file/perinput"
	"weir/internal/connector/filetable"
	"weir/internal/dead"
	"weir/internal/failure/exitcode"
	"weir/internal/plan/rerun"
	"weir/internal/record/fileref"
	"weir/internal/run/datadir"
	"weir/node/api"
	"weir/stream"
)

// letterOfFile is a dead letter with its input. The input is the zero value unless the tap has a sink with {input}.
type letterOfFile struct {
	id, role string
	lines    uint64
	perinput.Origin
}

// lettersWithInputs returns all dead letters of the pipeline.
func (s *Session) lettersWithInputs() (letters []letterOfFile, _ error) {
	counted, err := s.countedLetters()
	if err != nil {
		return nil, err
	}
	records := make([]stream.ID, len(counted))
	for i, l := range counted {
		id := &records[i]
		_, _ = fmt.Sscanf(l.Record, "%x-%x-%d", &id.Source, &id.Gen, &id.Seq) // Any other text matches no log.
	}
	origins, err := perinput.Origins(s.Dir.FileTable(), s.Plan.PerInputTaps(), records)
	for i, origin := range origins {
		letters = append(letters, letterOfFile{counted[i].ID, counted[i].Role, counted[i].Lines, origin})
	}
	return letters, err
}

// dropPerInputLetters drops the dead letters of the taps with {input} for which matches returns true.
func (s *Session) dropPerInputLetters(matches func(perinput.Origin) bool) (dropped int, _ error) {
	if len(s.Plan.PerInputTaps()) == 0 {
		return 0, nil
	}
	letters, err := s.lettersWithInputs()
	var ids []string
	for _, l := range letters {
		if l.Path != "" && matches(l.Origin) {
			ids = append(ids, l.id)
		}
	}
	if err != nil || len(ids) == 0 {
		return 0, err
	}
	err = withDeadLetters(s.DataDir, func(store *datadir.DeadLetters) error {
		result, err := store.Drop(api.Pick{Name: s.Name, IDs: ids})
		dropped = result.Letters
		return err
	})
	return dropped, err
}

// dropLettersOfFiles drops the dead letters that descend from the input files which satisfy matches.
func (s *Session) dropLettersOfFiles(matches func(path string) bool) error {
	if _, err := s.dropPerInputLetters(func(in perinput.Origin) bool { return matches(in.Path) }); err != nil {
		return err
	}
	return withDeadLetters(s.DataDir, func(store *datadir.DeadLetters) error {
		var ids []string
		err := store.Each(dead.Filter{Name: s.Name}, func(l dead.Letter) {
			if path := l.Header[fileref.HeaderPath]; path != "" && matches(path) {
				ids = append(ids, l.ID)
			}
		})
		if err == nil && len(ids) > 0 {
			_, err = store.Drop(api.Pick{Name: s.Name, IDs: ids})
		}
		return err
	})
}

func (s *Session) dropLettersOfRedoneFiles() (dropped int, _ error) {
	return s.dropPerInputLetters(func(in perinput.Origin) bool { return in.IsSuperseded })
}

// restartFilesOfEditedRoles prevents that --keep-results leaves an output with the rows of two versions of a role.
func (s *Session) restartFilesOfEditedRoles() (err error) {
	for _, tap := range s.Plan.PerInputTaps() {
		if rerun.RoleHarmedByRepeats(s.Plan, tap) == "" {
			err = errors.Join(err, perinput.Restart(s.Dir.FileTable(), tap))
		}
	}
	return err
}

// planReplayByFile takes the dead letters that would reach a sink with {input} out of --replay-dead, and into s.replayedByFile.
// It changes nothing that a later run would notice.
func (s *Session) planReplayByFile() error {
	if !s.ReplayDead || len(s.Plan.PerInputTaps()) == 0 {
		return nil
	}
	var selected map[string]int
	_, err := s.dropLettersOfRedoneFiles()
	if err == nil {
		err = withDeadLetters(s.DataDir, func(store *datadir.DeadLetters) (err error) {
			selected, err = selectLetters(store, s.Name, s.ReplayIDs)
			return err
		})
	}
	if err != nil {
		return err
	}
	letters, err := s.lettersWithInputs()
	s.replayedByFile = make(map[string]letterOfFile)
	for _, l := range letters {
		if _, isSelected := selected[l.id]; isSelected && rerun.PerInputTapOf(s.Plan, l.role) != "" {
			s.replayedByFile[l.id] = l
			delete(selected, l.id)
		}
	}
	if len(s.replayedByFile) > 0 {
		s.ReplayDead, s.ReplayIDs = len(selected) > 0, slices.Sorted(maps.Keys(selected))
	}
	return err
}

// replayedFiles returns rerun.LocalFacts.ReplayedFiles.
func (s *Session) replayedFiles() map[string][]string {
	files := make(map[string][]string)
	for _, l := range s.replayedByFile {
		if l.Path != "" && !filetable.IsGone(l.Path) {
			files[l.role] = append(files[l.role], l.Path)
		}
	}
	return files
}

// finishReplayByFile adds the results to stats. It returns an error unless the files were redone. The dead letters of
// the redone files must have been dropped.
func (s *Session) finishReplayByFile(stats *RunStats) error {
	if len(s.replayedByFile) == 0 {
		return nil
	}
	letters, err := s.lettersWithInputs()
	if err != nil {
		return err
	}
	isRedone := make(map[string]bool)
	for _, l := range s.replayedByFile {
		isRedone[l.Path] = l.Path != ""
	}
	var again int
	var remaining []string // the input of each dead letter that stays
	for _, l := range letters {
		if _, isOld := s.replayedByFile[l.id]; isOld {
			remaining = append(remaining, l.Path)
		} else if isRedone[l.Path] {
			again++
		}
	}
	if stats.Replayed == nil {
		stats.Replayed = new(ReplayStats)
	}
	stats.Replayed.Of += len(s.replayedByFile)
	stats.Replayed.Letters += len(s.replayedByFile) - len(remaining)
	stats.Replayed.Again += again
	stats.DeadLetters = len(letters)
	list := "weir dead list --data-dir " + s.DataDir
	switch inputs := slices.DeleteFunc(configkey.SortedUnique(slices.Clone(remaining)), func(path string) bool { return path == "" }); {
	case len(inputs) > 0:
		return exitcode.Errorf(exitcode.Failed, "%s", relativeToWorkDir(fmt.Sprintf("%s could not be replayed, because the tap no longer reads %s: %s",
			api.Plural(len(remaining), "dead letter"), connector.FormatNames(inputs), list)))
	case len(remaining) > 0:
		return exitcode.Errorf(exitcode.Failed, "%s could not be replayed, because their input file is unknown: %s",
			api.Plural(len(remaining), "dead letter"), list)
	}
	return nil
}

// removeScratchTables deletes what the sinks with {input} have kept in place of a data directory. A table that remains does no
// harm, because the next run ignores its rows.
func (s *Session) removeScratchTables() {
	if s.outcome.Status.Roles == nil { // The run has not started, perhaps because another one has locked the outputs.
		return
	}
	for _, tap := range s.Plan.PerInputTaps() {
		if dir := assemble.ScratchTableDir(s.Plan, tap); dir != "" {
			_ = os.RemoveAll(dir)
		}
	}
}
