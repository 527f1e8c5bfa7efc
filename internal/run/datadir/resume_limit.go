package datadir

import (
	"path/filepath"

	"weir/internal/record/linelimit"
	"weir/node/api"
)

const limitBlocksFile = linelimit.CapLogName

// LimitBlocksFile returns the path of the file that records where --limit has shortened blocks, or "" if the run has no
// data directory. That flag makes each tap stop after a number of lines, usually in the middle of a block. If a later
// run reads that block again, it must end it at the same line, because the block keeps its record ID.
func (d *Dir) LimitBlocksFile() string {
	if d.Path == "" {
		return ""
	}
	return filepath.Join(d.Path, limitBlocksFile)
}

// HasRecordsInFlight reports whether an earlier run left records "in flight": sinks may have stored them, but the taps
// will read them again. Call it after BeginRun.
//
// Each run leaves a resume state in the data directory, which the next run loads as d.previous. Only while records are
// in flight does that state hold hashes of the pipeline, by which the next run detects edits that would change those
// records. The field Flow is a hash of everything that record IDs depend on. The field Ways maps each sink or
// whole-input role to a hash of everything upstream of it.
func (d *Dir) HasRecordsInFlight() bool { return d.previous.Flow != "" || len(d.previous.Ways) > 0 }

// EndRunAtLimit saves the resume state of a run that --limit has stopped with all its records acked. Other runs call
// EndRun instead. A limited run may have reread only part of what an earlier run left in flight. If there were such
// records, they therefore still count as in flight.
func (d *Dir) EndRunAtLimit(st api.Status) error {
	if d.Path == "" {
		return nil
	}
	// d.current is the state for the worst case, in which records are in flight everywhere.
	next := d.current
	if !d.HasRecordsInFlight() {
		// Nothing is in flight, so drop what protects such records: Flow, Ways and the fingerprints of the input files.
		//
		// The next run still has to check the pipeline file for other edits. For that it needs PlanFingerprint, a fingerprint of the
		// plan, and Sums, a hash of the aggregates' settings. It also needs Emitted, the roles that have emitted their final
		// result, and Folder, the directory of the pipeline file.
		//
		// The run has stopped at its limit, so set Open, which marks it as unfinished. Stored says that sinks hold its records.
		next = resumeState{PlanFingerprint: next.PlanFingerprint, Emitted: next.Emitted, Folder: next.Folder, Sums: next.Sums, Open: true, Stored: true}
	}
	// Record which roles have processed lines: those of this run, and those of earlier runs that are still in the pipeline.
	next.Used = usedRoles(d.plan, d.previous.retainedRoles(*next.PlanFingerprint, d.previous.Used), st)
	return d.saveResumeState(next)
}
