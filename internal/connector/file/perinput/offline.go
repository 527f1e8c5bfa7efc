package perinput

// This file has what a run does with the logs while no node uses them.

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"weir/internal/base/glob"
	"weir/internal/connector/filetable"
	"weir/stream"
)

// Restart makes a tap read its unfinished files from their start.
func Restart(table *filetable.Table, tap string) error {
	return retireLogAt(table, logPath(table, tap))
}

func retireLogAt(table *filetable.Table, path string) error {
	log, err := openLogAt(table, path)
	if log == nil {
		return err
	}
	return errors.Join(log.retire(), log.close())
}

// RestartAll is Restart for all taps, and then deletes the manifests of all sinks.
func RestartAll(table *filetable.Table) error {
	for _, path := range glob.FindIn(table.PerInputDir(), "*.log") {
		if err := retireLogAt(table, path); err != nil {
			return err
		}
	}
	for _, path := range glob.FindIn(table.PerInputDir(), "*.manifest") {
		if err := os.Remove(path); err != nil {
			return err
		}
	}
	return nil
}

// readLog returns the entries of the log at path, or nil if there is none.
func readLog(table *filetable.Table, path string) (*inputLog, error) {
	log, err := openLogAt(table, path)
	return log, errors.Join(err, log.close())
}

// AckedNames returns the values of {input} whose outputs a sink may have published just before a kill, without adding them to
// the table.
func AckedNames(table *filetable.Table, tap string) (names []string, _ error) {
	log, err := readLog(table, logPath(table, tap))
	if log != nil {
		for _, in := range log.acked {
			names = append(names, in.Name)
		}
	}
	return names, err
}

// Redo makes a tap read the files that match from their start, unless a generation that began at or after sinceNS has taken
// them up. If an unfinished generation has begun such a file, its other unfinished files start over too.
func Redo(table *filetable.Table, tap string, matches func(path string) bool, sinceNS int64) error {
	log, err := openLog(table, tap)
	if err != nil {
		return err
	}
	var unfinished []string
	if log != nil && log.StartedAt < sinceNS {
		for _, in := range log.inputs {
			if !log.isFinished(in) {
				unfinished = append(unfinished, in.Path)
			}
		}
		if !slices.ContainsFunc(unfinished, matches) {
			unfinished = nil
		}
	}
	err = table.Update(func(tx *filetable.Tx) {
		due := slices.DeleteFunc(tx.InputPaths(tap), func(path string) bool {
			return !matches(path) || filetable.IsGone(path) || tx.Input(tap, path).ReadAt >= sinceNS
		})
		for _, path := range append(due, unfinished...) {
			row := tx.Input(tap, path)
			row.Status = filetable.Redo
			tx.PutInput(tap, path, row)
		}
	})
	if err == nil && unfinished != nil {
		err = log.retire()
	}
	closeErr := log.close()
	return cmp.Or(err, closeErr)
}

// An Origin is the file from which a record descends.
type Origin struct {
	Path   string
	ReadAt int64 // the filetable.Version.ReadAt of the attempt that made the record
	// IsSuperseded is set if the file has an output that is not from that attempt.
	IsSuperseded bool
}

// Origins returns the origin of each record, or the zero value if no log covers it. records must have the record of every dead
// letter of the pipeline, because Origins removes the retired logs that cover none.
func Origins(table *filetable.Table, taps []string, records []stream.ID) (_ []Origin, err error) {
	logs, isCurrent := make(map[uint64]*inputLog), make(map[uint64]bool) // by generation
	for _, tap := range taps {
		if log, err := readLog(table, logPath(table, tap)); err != nil {
			return nil, err
		} else if log != nil {
			logs[log.Gen], isCurrent[log.Gen] = log, true
		}
	}
	origins := make([]Origin, len(records))
	var ofRetired []*Origin
	for i, id := range records {
		if _, isLoaded := logs[id.Gen]; !isLoaded {
			if logs[id.Gen], err = readLog(table, retiredLogPath(table, id.Gen)); err != nil {
				return nil, err
			}
		}
		if log := logs[id.Gen]; log != nil && slices.Contains(log.sources, id.Source) && log.inputOf(id.Seq) != nil {
			if origins[i] = (Origin{Path: log.inputOf(id.Seq).Path, ReadAt: log.StartedAt}); !isCurrent[id.Gen] {
				ofRetired = append(ofRetired, &origins[i])
			}
		}
	}
	if len(ofRetired) > 0 {
		publishedAt := make(map[string][]int64) // by input, which several taps may read
		err = table.View(func(tx *filetable.Tx) {
			for _, out := range tx.AllOutputs(func(out filetable.Output) bool { return out.IsPerInput }) {
				publishedAt[out.Source] = append(publishedAt[out.Source], out.ReadAt)
			}
		})
		for _, o := range ofRetired {
			o.IsSuperseded = publishedAt[o.Path] != nil && !slices.Contains(publishedAt[o.Path], o.ReadAt)
		}
	}
	var removeErr error
	for _, path := range glob.FindIn(table.PerInputDir(), "*.retired") {
		var gen uint64
		if _, scanErr := fmt.Sscanf(filepath.Base(path), "%x.retired", &gen); scanErr == nil && logs[gen] == nil {
			removeErr = errors.Join(removeErr, os.Remove(path))
		}
	}
	return origins, cmp.Or(err, removeErr)
}
