package datadir

// This file applies a tap's key "deleted" to the file table. No node may use the table meanwhile.

import (
	"bytes"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"weir/internal/assemble"
	"weir/internal/connector"
	"weir/internal/connector/filetable"
	"weir/internal/connector/kinds"
	"weir/internal/dead"
	"weir/internal/plan/rerun"
	"weir/stream"
)

func setOf(paths []string) map[string]bool {
	set := make(map[string]bool, len(paths))
	for _, path := range paths {
		set[path] = true
	}
	return set
}

// absentInputs returns rerun.ResultFacts.AbsentInputs. A start over deletes the rows of the inputs, so an output whose input has
// no row belongs to the first tap that does not drop deleted input, if there is one.
func (d *Dir) absentInputs(facts rerun.Facts) (map[string][]string, error) {
	taps := d.plan.FileTaps()
	if !facts.Update || len(taps) == 0 {
		return nil, nil
	}
	isListed, defaultTap := make(map[string]bool), ""
	d.listedByKeepingTaps = make(map[string]bool)
	for _, tap := range taps {
		changes, isCompared := facts.Results.Inputs[tap]
		if !isCompared {
			changes = d.inspectListing(facts, tap)
		}
		key := kinds.TapDeleted(d.plan.File().Roles[tap].Tap)
		if maps.Copy(isListed, setOf(changes.Listed)); key == connector.KeepDeleted {
			maps.Copy(d.listedByKeepingTaps, setOf(changes.Listed))
		}
		if changes.ListError != "" {
			return nil, nil
		}
		if defaultTap == "" && key != connector.DropDeleted {
			defaultTap = tap
		}
	}
	if defaultTap == "" {
		defaultTap = taps[0]
	}
	absent := make(map[string][]string)
	err := d.FileTable().View(func(tx *filetable.Tx) {
		hasOutput, hasRows := make(map[string]bool), make(map[string]bool) // by input
		// An output that does not name its file may be the result of any.
		knowsAllSources := len(tx.AllOutputs(func(out filetable.Output) bool { return !out.IsFromFile && out.Source != "" })) == 0
		for _, out := range tx.AllOutputs(func(out filetable.Output) bool { return out.IsFromFile && !isListed[out.Source] }) {
			if out.Source != out.Location { // A tap does not list an output that has replaced its own input.
				hasOutput[out.Source] = true
				hasRows[out.Source] = hasRows[out.Source] || out.IsWithheld || !out.HasNoFile && !out.HasNoRows
			}
		}
		for _, tap := range taps {
			for _, path := range tx.InputPaths(tap) {
				_, isOutput := tx.Output(path)
				wasDropped := tx.Input(tap, path).Status == filetable.Redo && !hasOutput[path]
				if !isListed[path] && !isOutput && !wasDropped {
					absent[tap] = append(absent[tap], path)
					delete(hasOutput, path)
				}
			}
		}
		absent[defaultTap] = append(absent[defaultTap], slices.Sorted(maps.Keys(hasOutput))...)
		for tap, inputs := range absent { // A file without results is no reason to ask for the key.
			if kinds.TapDeleted(d.plan.File().Roles[tap].Tap) == "" && knowsAllSources {
				absent[tap] = slices.DeleteFunc(inputs, func(path string) bool { return !hasRows[path] })
			}
		}
	})
	for tap, inputs := range absent { // A file that exists but is not listed is not deleted, although a fresh run lacks it too.
		if kinds.TapDeleted(d.plan.File().Roles[tap].Tap) != connector.DropDeleted && len(d.plan.PerInputSinksOf(tap)) == 0 {
			absent[tap] = slices.DeleteFunc(inputs, func(path string) bool { return filepath.IsAbs(path) && !filetable.IsGone(path) })
		}
	}
	return absent, err
}

// SettleDeletedInputs prepares the file table for an update. The outputs of the dropped files become obsolete, so that another
// input may take their names, and the end of the run removes the rest. Those of the kept files stop being obsolete, as they are
// if their input was deleted while it was due.
func (d *Dir) SettleDeletedInputs(dropped, kept []string) error {
	isDropped, isKept := setOf(dropped), setOf(kept)
	return d.FileTable().UpdateIfExists(func(tx *filetable.Tx) {
		for _, out := range tx.AllOutputs(func(out filetable.Output) bool { return isDropped[out.Source] || isKept[out.Source] && out.IsObsolete }) {
			if out.IsObsolete = isDropped[out.Source]; out.IsObsolete {
				out.Source, out.IsFromFile = "", false
			}
			tx.PutOutput(out)
		}
		for _, tap := range d.plan.FileTaps() {
			for _, path := range dropped {
				if row := tx.Input(tap, path); row.Status != 0 { // The file is processed again if it returns.
					row.Status = filetable.Redo
					tx.PutInput(tap, path, row)
				}
			}
		}
	})
}

// inspectListing returns the files of a tap, without comparing them with any progress.
func (d *Dir) inspectListing(facts rerun.Facts, tap string) connector.InputChanges {
	return d.inspectRole(facts, tap, assemble.StoredProgress{}, true).Changes
}

// deadLines implements connector.InputQuery.DeadLines. A dead letter that cannot be read excuses no missing line, so errors are ignored.
func (d *Dir) deadLines() (lines []connector.DeadLine) {
	letters, err := OpenDeadLetters(d.Path)
	if err != nil {
		return nil
	}
	defer letters.Close()
	storeOf, _ := letters.IDs(dead.Filter{})
	for id, i := range storeOf {
		_, content, _ := letters.stores[i].Get(id)
		_, file, _ := strings.Cut(content.Header[stream.HeaderAt], " ") // "LINE FILE"
		for line := range bytes.Lines(content.Body) {
			lines = append(lines, connector.DeadLine{File: file, Text: line})
		}
	}
	return lines
}
