package datadir

// This file applies the plan and the file table to the sinks with {input}. No node may use the table meanwhile.

import (
	"path/filepath"
	"slices"
	"strings"

	"weir/internal/connector"
	"weir/internal/connector/file/perinput"
	"weir/internal/connector/fileseries"
	"weir/internal/connector/filetable"
	"weir/internal/connector/kinds"
	"weir/internal/plan/rerun"
)

// checkPerInputOutputs is CheckNamedOutputs for a sink with {input}. An output is stale if its input has since been published
// under another name, as after an edit of the sink's name or of the tap's pattern.
func (d *Dir) checkPerInputOutputs(sink string) (check NamedOutputs, _ error) {
	tap, template := d.plan.InputTapOf(sink), d.plan.Traits(sink).Sink.Template()
	root, _ := fileseries.Series{Name: template}.Split()
	fitsTemplate, reads := fileseries.Matcher(template), kinds.TapTraits(d.plan.File().Roles[tap].Tap).FileMatcher()
	isBelowRoot := func(out filetable.Output) bool { return out.IsPerInput && strings.HasPrefix(out.Location, root+"/") }
	mayBeOfOtherTap := d.matchOutputsOfOtherTaps(tap)
	isAbsent, err := d.absenceTest(sink)
	if err != nil {
		return check, err
	}
	err = d.FileTable().View(func(tx *filetable.Tx) {
		for _, out := range tx.AllOutputs(isBelowRoot) {
			switch row := tx.Input(tap, out.Source); {
			case out.IsObsolete:
				check.Obsolete = append(check.Obsolete, out.Location)
			case row.Status != filetable.Done:
			case row.ReadAt != out.ReadAt:
				if !mayBeOfOtherTap(out.Location) {
					check.Stale = append(check.Stale, out.Location)
				}
			case !out.HasNoFile && isAbsent(out.Location) && fitsTemplate(out.Location) && isCurrent(row, out, reads):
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
			matchers = append(matchers, fileseries.Matcher(d.plan.Traits(name).Sink.Template()))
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
			isAbsent, err := d.absenceTest(sink)
			if err != nil {
				return nil, err
			}
			for _, name := range names {
				if location := fileseries.WithInput(d.plan.Traits(sink).Sink.Template(), name); !isAbsent(location) {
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
		names, err := perinput.AckedNames(table, tap)
		if err != nil {
			return nil, err
		}
		for _, sink := range d.plan.PerInputSinksOf(tap) {
			for _, name := range names {
				locations[fileseries.WithInput(d.plan.Traits(sink).Sink.Template(), name)] = true
			}
		}
	}
	return locations, nil
}

// tapsThatMayBeEmpty returns the taps that need no file for a start over, because an update keeps all their outputs.
func (d *Dir) tapsThatMayBeEmpty(isUpdate bool) []string {
	return slices.DeleteFunc(d.plan.PerInputTaps(), func(tap string) bool {
		keeps := kinds.TapDeleted(d.plan.File().Roles[tap].Tap) == connector.KeepDeleted
		return !isUpdate || !keeps || d.plan.Traits(tap).Tap.File != "" || !rerun.RedoesFiles(d.plan, tap)
	})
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

// RedoPerInputFiles calls perinput.Redo for each tap with {input}.
func (d *Dir) RedoPerInputFiles(matches func(path string) bool, sinceNS int64) error {
	for _, tap := range d.plan.PerInputTaps() {
		if err := perinput.Redo(d.FileTable(), tap, matches, sinceNS); err != nil {
			return err
		}
	}
	return nil
}
