package perinput

// A sink with {input} cannot tell whether a new output lacks rows because their lines have failed. With a data directory, it
// therefore withholds every output that would replace rows: it moves the file next to its location, under a hidden name, and
// records its stamp in the file table. The run publishes it once the dead letters are known.

import (
	"errors"
	"io/fs"
	"os"

	"weir/internal/base/atomicfile"
	"weir/internal/connector/file/publish"
	"weir/internal/connector/filetable"
)

func withheldPath(location string) string { return publish.HiddenSibling(location, ".withheld") }

// WithheldStep returns the step that publishes the result which an output has withheld.
func WithheldStep(out filetable.Output) publish.Step {
	if out.HasNoFile {
		return publish.Step{From: out.Location}
	}
	return publish.Step{From: withheldPath(out.Location), To: out.Location, Stamp: out.Result.Stamp}
}

// DiscardWithheld deletes the withheld file of a location, if there is one.
func DiscardWithheld(location string) error {
	if err := os.Remove(withheldPath(location)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// MigrateWithheld gives a file to an empty result that release 0.11.0 has withheld in the table.
func MigrateWithheld(out filetable.Output) (filetable.Output, error) {
	content := out.EmptyContent
	out.Result, out.EmptyContent = filetable.Result{IsStored: true, HasNoRows: true}, ""
	if out.HasNoFile {
		return out, nil
	}
	path := withheldPath(out.Location)
	f, err := os.Create(path)
	if err == nil {
		err = atomicfile.WriteAndClose(f, []byte(content), true)
	}
	if errors.Is(err, fs.ErrNotExist) { // The directory of the output is gone, so the result counts as lost.
		return out, nil
	} else if err != nil {
		return out, err
	}
	move, err := publish.NewMove(path, out.Location)
	out.Result.Stamp = move.Stamp
	return out, err
}
