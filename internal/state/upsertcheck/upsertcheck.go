// Package upsertcheck checks a table to which a sink with `upsert` writes the results of an aggregate, such as sums.
// After several runs in the same data directory, those totals must cover the input of all runs. An upsert replaces a
// row. It can neither add to a row nor delete one, so two things can go wrong in a later run:
//
//   - A tap that cannot resume, such as stdin, is given only the new lines. Their total then replaces that of the
//     earlier lines.
//   - The new result lacks a row, for example because a filter drops it, and the old row stays in the table.
//
// Any step or program may sit between an aggregate and its table, so the package observes the actual data instead
// of analyzing the pipeline. To detect the first case, a tap stores a sample of its lines, which the input of a later run
// must contain too (sample.go). To detect the second, a sink logs the keys of the rows that it writes (rows.go). The
// nodes of a run share one directory for these files.
//
// The package starts no goroutines.
package upsertcheck

import (
	"path/filepath"

	"weir/internal/failure/exitcode"
)

// DirName is the name of this package's directory within the data directory of a run.
const DirName = "weir-totals"

// Dir returns the path of this package's directory within the data directory of a run.
func Dir(dataDir string) string { return filepath.Join(dataDir, DirName) }

// wrapDiskError gives a non-nil error the exit code for disk problems.
func wrapDiskError(err error) error {
	if err == nil {
		return nil
	}
	return exitcode.Errorf(exitcode.Disk, "--data-dir: %w", err)
}
