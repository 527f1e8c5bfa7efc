// Package upsertcheck verifies that a table written with `upsert` holds the totals of all input, across the runs
// that share a data directory. Upsert can neither add to a row nor delete one, so two things can go wrong in a
// later run:
//
//   - A tap that starts over, such as stdin, delivers only new lines, and their total replaces that of the earlier
//     lines.
//   - The new result lacks a row, for example because a filter drops it, and the old row stays in the table.
//
// Any step or program may sit between an aggregate and its table, so the package observes the actual data instead
// of analyzing the pipeline. A tap stores a sample of its lines (sample.go), and a sink logs the keys of its rows
// (rows.go). The nodes of a run share one directory for these files.
//
// The package starts no goroutines.
package upsertcheck

import (
	"path/filepath"

	"weir/internal/exitcode"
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
