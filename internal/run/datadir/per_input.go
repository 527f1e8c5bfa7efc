package datadir

// This file applies the file table and the logs of input files to the sinks with {input}. No node may use them meanwhile.

import (
	"cmp"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"weir/internal/connector"
	"weir/internal/connector/fileseries"
	"weir/internal/connector/filetable"
	"weir/internal/connector/kinds"
	"weir/internal/dead"
	"weir/internal/plan/rerun"
)

// checkPerInputOutputs is CheckNamedOutputs for a sink with {input}. An output is stale if its input has since been published
// under another name, as after an edit of the sink's name or of the tap's pattern.
func (d *Dir) checkPerInputOutputs(sink string) (check NamedOutputs, _ error) {
	tap, template := d.plan.InputTapOf(sink), d.plan.Traits(sink).Sink.File
	root, _ := fileseries.Series{Name: template}.Split()
	fitsTemplate, reads := fileseries.Matcher(template), kinds.TapTraits(d.plan.File().Roles[tap].Tap).FileMatcher()
	isBelowRoot := func(out filetable.Output) bool { return out.IsPerInput && strings.HasPrefix(out.Location, root+"/") }
	mayBeOfOtherTap := d.matchOutputsOfOtherTaps(tap)
	err := d.FileTable().View(func(tx *filetable.Tx) {
		for _, out := range tx.AllOutputs(isBelowRoot) {
			switch row := tx.Input(tap, out.Source); {
			case out.IsObsolete:
				check.Obsolete = append(check.Obsolete, out.Location)
			case row.Status != filetable.Done:
			case row.ReadAt != out.ReadAt:
				if !mayBeOfOtherTap(out.Location) {
					check.Stale = append(check.Stale, out.Location)
				}
			case !out.HasNoFile && isAbsentFile(out.Location) && fitsTemplate(out.Location) && isCurrent(row, out, reads):
				check.Missing = append(check.Missing, MissingOutput{out, tap})
			}
		}
	})
	return check, err
}

// matchOutputsOfOtherTaps returns a function that reports whether a path fits a name with {input} downstream of another tap, which
// may read the same files.
func (d *Dir) matchOutputsOfOtherTaps(tap string) func(path string) bool {
	var matchers []func(path string) bool
	for _, name := range d.plan.Roles() {
		if other := d.plan.InputTapOf(name); other != "" && other != tap {
			matchers = append(matchers, fileseries.Matcher(d.plan.Traits(name).Sink.File))
		}
	}
	return func(path string) bool {
		return slices.ContainsFunc(matchers, func(fits func(string) bool) bool { return fits(path) })
	}
}

// foreignOutputs returns the files that a start over would replace by outputs with {input}, and that no run has written.
func (d *Dir) foreignOutputs(facts rerun.Facts) (foreign []string, _ error) {
	for _, tap := range d.plan.PerInputTaps() {
		names := d.inspectListing(facts, tap).InputNames
		for _, sink := range d.plan.PerInputSinksOf(tap) {
			for _, name := range names {
				if location := fileseries.WithInput(d.plan.Traits(sink).Sink.File, name); !isAbsentFile(location) {
					foreign = append(foreign, location)
				}
			}
		}
	}
	// Each name that the pipeline has had has its own table.
	for _, table := range filetable.All(d.Path, d.plan.File().Dir) {
		if len(foreign) == 0 {
			break
		}
		isAcked, err := d.locationsOfAckedInputs(table)
		if err != nil {
			return nil, err
		}
		err = table.View(func(tx *filetable.Tx) {
			isWritten := func(out filetable.Output) bool { return !out.HasNoFile || out.IsWithheld }
			foreign = slices.DeleteFunc(foreign, func(location string) bool {
				return isAcked[location] || slices.ContainsFunc(tx.SimilarOutputs(location), isWritten)
			})
		})
		if err != nil {
			return nil, err
		}
	}
	return foreign, nil
}

// locationsOfAckedInputs returns the outputs that a sink may have published just before a kill, without adding them to the table.
func (d *Dir) locationsOfAckedInputs(table *filetable.Table) (map[string]bool, error) {
	locations := make(map[string]bool)
	for _, tap := range d.plan.PerInputTaps() {
		log, err := table.OpenLog(tap)
		if err = errors.Join(err, log.Close()); err != nil {
			return nil, err
		} else if log == nil {
			continue
		}
		for _, sink := range d.plan.PerInputSinksOf(tap) {
			for _, in := range log.Acked {
				locations[fileseries.WithInput(d.plan.Traits(sink).Sink.File, in.Name)] = true
			}
		}
	}
	return locations, nil
}

// mayLackAllInput reports whether an update may start over although a tap finds no file, because it keeps all that tap's outputs.
func (d *Dir) mayLackAllInput(tap string) bool {
	keeps := kinds.TapDeleted(d.plan.File().Roles[tap].Tap) == connector.KeepDeleted
	hasPattern := d.plan.Traits(tap).Tap.File == ""
	return keeps && hasPattern && len(d.plan.PerInputSinksOf(tap)) > 0 && rerun.RedoesFiles(d.plan, tap)
}

// RestartUnfinishedFiles makes a tap with {input} read its unfinished files from their start.
func (d *Dir) RestartUnfinishedFiles(tap string) error {
	log, err := d.FileTable().OpenLog(tap)
	if log == nil {
		return err
	}
	return errors.Join(log.Retire(), log.Close())
}

// outputRoot returns the directory below which a directory sink or a sink with {input} writes its files.
func (d *Dir) outputRoot(sink string) string {
	traits := d.plan.Traits(sink).Sink
	if !traits.PerInput {
		return filepath.Clean(traits.Directory)
	}
	root, _ := fileseries.Series{Name: traits.File}.Split()
	return root
}

// RedoPerInputFiles makes the taps with {input} read the files that match from their start, unless a generation that began at or
// after sinceNS has taken them up. If an unfinished generation has begun such a file, its other unfinished files start over too.
func (d *Dir) RedoPerInputFiles(matches func(path string) bool, sinceNS int64) error {
	table := d.FileTable()
	for _, tap := range d.plan.PerInputTaps() {
		log, err := table.OpenLog(tap)
		if err != nil {
			return err
		}
		var paths []string
		if log != nil && log.StartedAt < sinceNS {
			for _, in := range log.Inputs {
				if !log.IsFinished(in) {
					paths = append(paths, in.Path)
				}
			}
			if !slices.ContainsFunc(paths, matches) {
				paths = nil
			}
		}
		err = table.Update(func(tx *filetable.Tx) {
			due := slices.DeleteFunc(tx.InputPaths(tap), func(path string) bool {
				return !matches(path) || filetable.IsGone(path) || tx.Input(tap, path).ReadAt >= sinceNS
			})
			for _, path := range append(due, paths...) {
				row := tx.Input(tap, path)
				row.Status = filetable.Redo
				tx.PutInput(tap, path, row)
			}
		})
		if err == nil && paths != nil {
			err = log.Retire()
		}
		if err = cmp.Or(err, log.Close()); err != nil {
			return err
		}
	}
	return nil
}

// A LetterInput is the file from which a dead letter descends, in a pipeline with {input}.
type LetterInput struct {
	Path   string
	ReadAt int64 // the filetable.Version.ReadAt of the attempt that made the dead letter
	// IsSuperseded is set if the file has an output that is not from the attempt which made the dead letter.
	IsSuperseded bool
}

// LetterInputs returns the inputs of those dead letters whose records a log of input files covers, by the ID of each dead letter.
// all must be every dead letter of the pipeline, because LetterInputs removes the retired logs that cover none.
func (d *Dir) LetterInputs(all []dead.Letter) (_ map[string]LetterInput, err error) {
	table, logs, isCurrent := d.FileTable(), make(map[uint64]*filetable.InputLog), make(map[uint64]bool)
	for _, tap := range d.plan.PerInputTaps() {
		log, err := table.OpenLog(tap)
		if err = errors.Join(err, log.Close()); err != nil {
			return nil, err
		} else if log != nil {
			logs[log.Gen], isCurrent[log.Gen] = log, true
		}
	}
	inputs, attemptedAt := make(map[string]LetterInput), make(map[string]int64)
	for _, l := range all {
		var source, gen, seq uint64
		_, _ = fmt.Sscanf(l.Record, "%x-%x-%d", &source, &gen, &seq) // Any other text matches no log.
		if _, isLoaded := logs[gen]; !isLoaded {
			logs[gen], err = table.OpenRetiredLog(gen)
			if err = errors.Join(err, logs[gen].Close()); err != nil {
				return nil, err
			}
		}
		if log := logs[gen]; log != nil && slices.Contains(log.Sources, source) && log.InputOf(seq) != nil {
			if inputs[l.ID] = (LetterInput{Path: log.InputOf(seq).Path, ReadAt: log.StartedAt}); !isCurrent[gen] {
				attemptedAt[l.ID] = log.StartedAt
			}
		}
	}
	if len(attemptedAt) > 0 {
		publishedAt := make(map[string][]int64) // by input, which several taps may read
		err = table.View(func(tx *filetable.Tx) {
			for _, out := range tx.AllOutputs(func(out filetable.Output) bool { return out.IsPerInput }) {
				publishedAt[out.Source] = append(publishedAt[out.Source], out.ReadAt)
			}
		})
		for id, at := range attemptedAt {
			path := inputs[id].Path
			inputs[id] = LetterInput{path, at, publishedAt[path] != nil && !slices.Contains(publishedAt[path], at)}
		}
	}
	return inputs, cmp.Or(err, table.RemoveRetiredLogs(func(gen uint64) bool { return logs[gen] != nil }))
}
