package session

import (
	"slices"

	"weir/internal/connector/file/perinput"
	"weir/internal/dead"
	"weir/internal/plan/rerun"
	"weir/internal/record/fileref"
	"weir/internal/run/datadir"
	"weir/node/api"
)

// settleDeletedInputs carries out the verdict on the deleted files that have outputs of their own. The dead letters go first,
// because the next update finds only the files that the file table still has.
func (s *Session) settleDeletedInputs(verdict rerun.Verdict) error {
	if len(verdict.DroppedInputs)+len(verdict.KeptInputs) == 0 {
		return nil
	}
	s.keepsDeletedOutputs = len(verdict.KeptInputs) > 0
	err := s.dropLettersOfFiles(func(path string) bool {
		_, isDropped := slices.BinarySearch(verdict.DroppedInputs, path)
		return isDropped
	})
	if err != nil {
		return err
	}
	return s.Dir.SettleDeletedInputs(verdict.DroppedInputs, verdict.KeptInputs)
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
