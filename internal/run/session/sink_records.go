package session

// A file sink keeps hidden records beside its output. A run without a data directory needs them only until it has ended, if
// the next run would replace the file anyway. Records that were there before the run stay, since a data directory may have
// made them, and notices by them that another run has written its output.

import (
	"errors"
	"io/fs"
	"os"
	"slices"

	"weir/internal/connector/file/write"
	"weir/internal/plan/rerun"
)

// findTemporaryRecords fills o.withTemporaryRecords and o.newFiles. It must be called before a sink opens.
func (o *fileOutputs) findTemporaryRecords() {
	if o.dir.Path != "" || o.plan.Endless() {
		return
	}
	sinks := slices.DeleteFunc(o.fileSinks(), func(sink string) bool { return rerun.AddsToOutput(o.plan, sink) })
	_ = o.each(sinks, func(_ string, output write.Output) error { // The callback never fails.
		if output.HasFixedName() && !output.HasRecords() {
			o.withTemporaryRecords = append(o.withTemporaryRecords, output)
			if _, err := os.Lstat(output.Template); errors.Is(err, fs.ErrNotExist) {
				o.newFiles = append(o.newFiles, output)
			}
		}
		return nil
	})
}

// removeTemporaryRecords follows a run whose sinks have closed, and whose output is unlocked.
func (o *fileOutputs) removeTemporaryRecords() {
	for _, output := range o.withTemporaryRecords {
		_ = output.RemoveRecords() // Records that stay do no harm, and another run may be using them already.
	}
}

// removeEmptyNewFiles follows removeTemporaryRecords after a failure. An empty file would pass for the result of an empty input.
func (o *fileOutputs) removeEmptyNewFiles() {
	for _, output := range o.newFiles {
		if info, err := os.Lstat(output.Template); err == nil && info.Mode().IsRegular() && info.Size() == 0 && !output.HasRecords() {
			_ = os.Remove(output.Template) // The error of the run matters more.
		}
	}
}
