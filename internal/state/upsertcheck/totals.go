// Package upsertcheck checks that a table with upsert has the totals of all input, over the runs in one data directory.
// Upsert can neither add to a row nor delete one, so two things can go wrong in a later run:
//
//   - A tap that starts over, such as stdin, brings only new lines, and their total replaces that of the earlier ones.
//   - The new result lacks a row, as when a filter now drops it, and the old row stays.
//
// Any step or program may stand between a total and its table, so the package looks at what really happens. A tap keeps a sample of its
// lines (sample.go), and a sink the keys of its rows (rows.go). The nodes of a run share one directory for that.
// The package starts no goroutine.
package upsertcheck

import (
	"path/filepath"

	"weir/internal/exitcode"
)

// DirName is the name of the package's directory in the data directory of a run.
const DirName = "weir-totals"

// Dir returns the directory for the data directory of a run.
func Dir(dataDir string) string { return filepath.Join(dataDir, DirName) }

func diskFailed(err error) error {
	if err == nil {
		return nil
	}
	return exitcode.Errorf(exitcode.Disk, "--data-dir: %w", err)
}
