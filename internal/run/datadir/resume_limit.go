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
func (d *Dir) HasRecordsInFlight() bool { return d.previous.hasRecordsInFlight() }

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
		// The run is unfinished, but nothing is in flight, so its input and its record IDs may change.
		next = resumeState{PlanFingerprint: next.PlanFingerprint, Emitted: next.Emitted, Folder: next.Folder, Open: true, Stored: true}
	}
	next.Used = usedRoles(d.plan, d.previous.retainedRoles(*next.PlanFingerprint, d.previous.Used), st)
	return d.saveResumeState(next)
}
