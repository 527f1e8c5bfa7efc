package datadir

// A sink with {input} does not replace an output that has rows by one that has none, because it cannot tell whether the lines were
// filtered out or have failed. It stores the empty result in the file table, and this file settles it once the dead letters are
// known. No node may use the table meanwhile.

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"weir/internal/base/atomicfile"
	"weir/internal/connector/filetable"
)

// WithheldOutputs returns the outputs that still have the rows of an earlier attempt, because their input has since yielded none.
func (d *Dir) WithheldOutputs() (outputs []filetable.Output, _ error) {
	err := d.FileTable().View(func(tx *filetable.Tx) {
		outputs = tx.AllOutputs(func(out filetable.Output) bool { return out.IsWithheld && !out.IsObsolete })
	})
	return outputs, err
}

// PublishEmptyResults replaces withheld outputs by their empty results. After a crash, it can be repeated.
func (d *Dir) PublishEmptyResults(outputs []filetable.Output) error {
	if len(outputs) == 0 {
		return nil
	}
	for _, out := range outputs {
		if err := publishEmptyResult(out); err != nil && !errors.Is(err, os.ErrNotExist) { // An update redoes a missing output.
			return fmt.Errorf("empty the output %s: %w", out.Location, err)
		}
	}
	return d.FileTable().Update(func(tx *filetable.Tx) {
		for _, out := range outputs {
			out.HasNoRows, out.IsWithheld, out.AwaitsCheck = true, false, false
			tx.PutOutput(out)
		}
	})
}

func publishEmptyResult(out filetable.Output) error {
	dir := filepath.Dir(out.Location)
	if out.HasNoFile {
		if err := os.Remove(out.Location); err != nil {
			return err
		}
		return atomicfile.SyncDir(dir)
	}
	// atomicfile.Write would make the output unreadable to other users.
	f, err := os.OpenFile(filepath.Join(dir, fmt.Sprintf(".weir.%x.empty", out.ReadAt)), os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o666)
	if err != nil {
		return err
	}
	if err := atomicfile.WriteAndClose(f, []byte(out.EmptyContent), true); err != nil {
		return err
	}
	return atomicfile.Rename(f.Name(), out.Location, true)
}

// DiscardEmptyResults leaves withheld outputs as they are until their inputs are redone.
func (d *Dir) DiscardEmptyResults(outputs []filetable.Output) error {
	if len(outputs) == 0 {
		return nil
	}
	return d.FileTable().Update(func(tx *filetable.Tx) {
		for _, out := range outputs {
			out.AwaitsCheck, out.HasNoFile = false, false
			tx.PutOutput(out)
		}
	})
}
