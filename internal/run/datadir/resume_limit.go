package datadir

import (
	"path/filepath"

	"weir/node/api"
)

const limitBlocksFile = "limit.blocks"

// LimitBlocksFile returns the path of the file in which runs with --limit, which read only so many lines, record the
// blocks that they have cut short. It returns "" if the run has no data directory.
func (d *Dir) LimitBlocksFile() string {
	if d.Path == "" {
		return ""
	}
	return filepath.Join(d.Path, limitBlocksFile)
}

// HasRecordsInFlight reports whether sinks may have stored records of an earlier run that the taps will read again.
// Call it after BeginRun.
//
// Each run leaves a resume state in the data directory for the next one. While records are in flight, that state holds
// hashes by which the next run detects edits that would change those records. Flow hashes everything that record IDs
// depend on, and Ways has a hash of everything upstream of each sink or whole-input role.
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
		// Nothing is in flight, so drop Flow, Ways and the fingerprints of the input files. Keep the plan's fingerprint (Basis),
		// the roles that have emitted a final result (Emitted), the pipeline file's directory (Folder) and the hash of the
		// aggregates (Sums). Open marks the run as unfinished, and Stored says that sinks hold its records.
		next = resumeState{Basis: next.Basis, Emitted: next.Emitted, Folder: next.Folder, Sums: next.Sums, Open: true, Stored: true}
	}
	// Record which roles have processed lines, in this run or an earlier one.
	next.Used = usedRoles(d.plan, d.previous.retainedRoles(*next.Basis, d.previous.Used), st)
	return d.saveResumeState(next)
}
