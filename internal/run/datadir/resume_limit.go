package datadir

import (
	"path/filepath"

	"weir/node/api"
)

const limitBlocksFile = "limit.blocks"

// LimitBlocksFile returns the path of the file in which runs with --limit record where they have truncated blocks of
// lines. It returns "" if the run has no data directory.
func (d *Dir) LimitBlocksFile() string {
	if d.Path == "" {
		return ""
	}
	return filepath.Join(d.Path, limitBlocksFile)
}

// HasRecordsInFlight reports whether sinks may have stored records of an earlier run that the taps will read again.
// A run leaves the hashes Flow and Ways in its resume state only in that case. Call it after BeginRun.
func (d *Dir) HasRecordsInFlight() bool { return d.previous.Flow != "" || len(d.previous.Ways) > 0 }

// EndRunAtLimit saves the resume state in place of EndRun, for a run that --limit has stopped with all its records
// acked. Such a run may have reread only part of what an earlier run left in flight, so those records still count as
// in flight.
func (d *Dir) EndRunAtLimit(st api.Status) error {
	if d.Path == "" {
		return nil
	}
	next := d.current
	if !d.HasRecordsInFlight() {
		// Drop the hashes and file fingerprints that protect records in flight. Keep the plan's fingerprint (Basis) and the
		// hash of the aggregates (Sums). The run is unfinished (Open), and sinks hold its records (Stored).
		next = resumeState{Basis: next.Basis, Emitted: next.Emitted, Folder: next.Folder, Sums: next.Sums, Open: true, Stored: true}
	}
	// Record which roles have processed lines, in this run or an earlier one.
	next.Used = usedRoles(d.plan, d.previous.retainedRoles(*next.Basis, d.previous.Used), st)
	return d.saveResumeState(next)
}
