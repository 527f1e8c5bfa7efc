package datadir

import (
	"path/filepath"

	"weir/node/api"
)

const blocksFile = "limit.blocks"

// LimitBlocksFile is where runs with --limit note how they have cut their blocks; "": nothing is kept.
func (d *Dir) LimitBlocksFile() string {
	if d.Path == "" {
		return ""
	}
	return filepath.Join(d.Path, blocksFile)
}

// HasRecordsInFlight reports after BeginRun whether sinks may have records of an earlier run that its taps will read again.
func (d *Dir) HasRecordsInFlight() bool { return d.left.Flow != "" || len(d.left.Ways) > 0 }

// EndRunAtLimit is Leave for a run that --limit has ended, with all its records acked. It may have read only a part of what an earlier run has
// left in flight, so that stays as it is.
func (d *Dir) EndRunAtLimit(st api.Status) error {
	if d.Path == "" {
		return nil
	}
	ours := d.ours
	if !d.HasRecordsInFlight() {
		ours = unfinished{Basis: ours.Basis, Emitted: ours.Emitted, Folder: ours.Folder, Sums: ours.Sums, Open: true, Stored: true}
	}
	ours.Used = reached(d.plan, d.left.within(*ours.Basis, d.left.Used), st)
	return d.save(ours)
}
