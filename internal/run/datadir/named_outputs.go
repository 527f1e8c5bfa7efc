package datadir

// This file applies the file table to the sinks that store each record as a file or an object. No node may use the table meanwhile.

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
	"weir/internal/connector/file/perinput"
	"weir/internal/connector/file/publish"
	"weir/internal/connector/filetable"
	"weir/internal/connector/kinds"
)

// FileTable returns the table of the pipeline.
func (d *Dir) FileTable() *filetable.Table {
	return filetable.New(d.Path, d.plan.File().Pipeline.Name, d.plan.File().Dir)
}

// A MissingOutput no longer exists, although its input does. Tap is "" for the output of a record that is not a file.
type MissingOutput struct {
	filetable.Output
	Tap string
}

// NamedOutputs describes the outputs of a sink that a fresh run would not leave as they are.
type NamedOutputs struct {
	Missing []MissingOutput
	// Stale has the locations of the outputs that only an earlier version of their input has made. Obsolete has those that were
	// not made again when their input was processed again.
	Stale, Obsolete []string
	// HasReplacedInput is set if some output has taken the place of its own input.
	HasReplacedInput bool
}

// CheckNamedOutputs compares the outputs of a sink in the file table with what exists.
func (d *Dir) CheckNamedOutputs(sink string) (check NamedOutputs, _ error) {
	if d.plan.Traits(sink).Sink.PerInput {
		return d.checkPerInputOutputs(sink)
	}
	belongs, isAbsent, err := d.outputTests(sink)
	if err != nil {
		return check, err
	}
	upstream := d.plan.Upstream(sink)
	taps := slices.DeleteFunc(d.plan.FileTaps(), func(tap string) bool { return !upstream[tap] })
	reads := make(map[string]func(path string) bool)
	for _, tap := range taps {
		reads[tap] = kinds.TapTraits(d.plan.File().Roles[tap].Tap).FileMatcher()
	}
	err = d.FileTable().View(func(tx *filetable.Tx) {
		for _, out := range tx.AllOutputs(func(out filetable.Output) bool { return !out.IsPerInput && belongs(out.Location) }) {
			check.HasReplacedInput = check.HasReplacedInput || out.Source == out.Location
			if out.IsObsolete {
				isDue := func(tap string) bool { // as after a failure to open the file
					status := tx.Input(tap, out.Source).Status
					return status == filetable.Redo || status != filetable.Done && out.IsFromFile && reads[tap](out.Source)
				}
				if !slices.ContainsFunc(taps, isDue) && !filetable.IsGone(out.Source) {
					check.Obsolete = append(check.Obsolete, out.Location)
				}
				continue
			}
			absent := isAbsent(out.Location)
			if !out.IsFromFile && out.Source != "" && absent {
				check.Missing = append(check.Missing, MissingOutput{Output: out})
			}
			for _, tap := range taps {
				if out.IsFromFile && !absent && tx.IsStale(tap, out) {
					check.Stale = append(check.Stale, out.Location)
				} else if out.IsFromFile && absent && isCurrent(tx.Input(tap, out.Source), out, reads[tap]) {
					check.Missing = append(check.Missing, MissingOutput{out, tap})
				}
			}
		}
	})
	return check, err
}

// isCurrent reports whether a tap still has the version of a file that has made out. row is the file's row.
func isCurrent(row filetable.Input, out filetable.Output, reads func(path string) bool) bool {
	// An object is not looked up, so only its row shows that it belongs to the tap.
	hasInput := reads(out.Source) && !isAbsentFile(out.Source) || !filepath.IsAbs(out.Source) && row.Status != 0
	return hasInput && (row.Status == 0 || row.Status == filetable.Done && row.Digest == out.Digest)
}

// outputTests returns functions that report whether a location belongs to a sink, and whether it has no file or object.
func (d *Dir) outputTests(role string) (belongs, isAbsent func(location string) bool, _ error) {
	sink := kinds.SinkTraits(d.plan.File().Roles[role].Sink)
	if sink.Stored == nil {
		pattern := glob.JoinByWildcards(strings.Split(filepath.Clean(sink.Directory), "{node}"))
		return glob.NewSubtrees([]string{pattern}).Contains, isAbsentFile, nil
	}
	prefix, _, _ := strings.Cut(sink.Objects, "{")
	belongs = func(address string) bool {
		// Without {dir}, the listing omits the outputs that a program has put into subdirectories.
		isListable := strings.Contains(sink.Objects, "{dir}") || strings.Count(address, "/") == strings.Count(sink.Objects, "/")
		return strings.HasPrefix(address, prefix) && isListable
	}
	isAbsent, err := d.absenceTest(role)
	return belongs, isAbsent, err
}

// absenceTest returns a function that reports whether a location of a sink has no file or object.
func (d *Dir) absenceTest(role string) (func(location string) bool, error) {
	stored := d.plan.Traits(role).Sink.Stored
	if stored == nil {
		return isAbsentFile, nil
	}
	objects, err := stored(context.Background())
	if err != nil {
		return nil, fmt.Errorf("list the output of role %s: %w", role, err)
	}
	return func(address string) bool { return objects[address] == "" }, nil
}

func isAbsentFile(path string) bool {
	_, err := os.Lstat(path)
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR)
}

// MarkOutputsObsolete prepares the file table for a start over that lacks no input. It skips the outputs of the files that were
// deleted before an earlier start over, which are those without a row, those of keptInputs, and those of {input},
// which are stale only once their input has another output.
func (d *Dir) MarkOutputsObsolete(keptInputs []string) error {
	isKept, isListed := setOf(keptInputs), d.listedByKeepingTaps
	isMadeAgain := func(out filetable.Output) bool {
		return out.Source != "" && out.Source != out.Location && !isKept[out.Source] && !out.IsPerInput
	}
	return d.FileTable().UpdateIfExists(func(tx *filetable.Tx) {
		for _, out := range tx.AllOutputs(isMadeAgain) {
			hasRow := slices.ContainsFunc(d.plan.FileTaps(), func(tap string) bool { return tx.Input(tap, out.Source).Status != 0 })
			if isPresent := filepath.IsAbs(out.Source) && !filetable.IsGone(out.Source); out.IsFromFile && !isPresent && !isListed[out.Source] {
				if !hasRow {
					continue
				}
				out.Source, out.IsFromFile = "", false // The input is an object or was renamed, so it is not deleted.
			}
			out.IsObsolete = true
			tx.PutOutput(out)
		}
	})
}

// MarkFilesForRedo makes the taps with `records: file` send the files that match again, and their outputs obsolete.
func (d *Dir) MarkFilesForRedo(matches func(path string) bool) error {
	return d.FileTable().UpdateIfExists(func(tx *filetable.Tx) {
		marked := make(map[string]bool)
		for _, tap := range slices.DeleteFunc(d.plan.FileTaps(), func(tap string) bool { return len(d.plan.PerInputSinksOf(tap)) > 0 }) {
			for _, path := range tx.InputPaths(tap) {
				if row := tx.Input(tap, path); matches(path) && !filetable.IsGone(path) {
					row.Status, marked[path] = filetable.Redo, true
					tx.PutInput(tap, path, row)
				}
			}
		}
		for _, out := range tx.AllOutputs(func(out filetable.Output) bool {
			return marked[out.Source] && out.Source != out.Location && !out.IsPerInput
		}) {
			out.IsObsolete = true
			tx.PutOutput(out)
		}
	})
}

// RemoveOutputs deletes outputs of a sink, the directories that this empties, and then their rows.
func (d *Dir) RemoveOutputs(role string, locations []string) error {
	if err := d.removeObjects(slices.DeleteFunc(slices.Clone(locations), filepath.IsAbs)); err != nil {
		return err
	}
	rootDepth := strings.Count(d.outputRoot(role), "/")
	for _, path := range slices.DeleteFunc(slices.Clone(locations), func(location string) bool { return !filepath.IsAbs(location) }) {
		if err := os.Remove(path); err != nil && !isAbsentFile(path) {
			return err
		}
		_ = perinput.RemoveWithheldFile(d.FileTable(), path) // A file that stays is hidden.
		// Remove fails unless a directory is empty.
		for dir := filepath.Dir(path); strings.Count(dir, "/") > rootDepth && syscall.Rmdir(dir) == nil; {
			dir = filepath.Dir(dir)
		}
	}
	return d.FileTable().Update(func(tx *filetable.Tx) {
		for _, location := range locations {
			tx.DeleteOutput(location)
		}
	})
}

// RemainingObjects returns the locations that still have an object after RemoveOutputs, because somebody has overwritten it.
func (d *Dir) RemainingObjects(role string, locations []string) ([]string, error) {
	if d.plan.Traits(role).Sink.Objects == "" {
		return nil, nil
	}
	isAbsent, err := d.absenceTest(role)
	if err != nil {
		return nil, err
	}
	return slices.DeleteFunc(slices.Clone(locations), isAbsent), nil
}

// removeObjects deletes outputs from their store, except those that somebody has overwritten since.
func (d *Dir) removeObjects(addresses []string) error {
	if len(addresses) == 0 {
		return nil
	}
	table := d.FileTable()
	owner, err := table.OwnerID()
	if err != nil {
		return err
	}
	var removals publish.Publication
	err = table.View(func(tx *filetable.Tx) {
		for _, address := range addresses {
			out, _ := tx.Output(address)
			removals.Steps = append(removals.Steps, publish.Step{From: address, Owner: owner, MayBeUnmarked: out.ReadAt < filetable.MarkedSince(owner)})
			_ = perinput.RemoveWithheldFile(table, address) // The table no longer refers to a file that stays.
		}
	})
	if err != nil {
		return err
	}
	return removals.Apply()
}
