package datadir

import (
	"maps"
	"slices"

	"weir/internal/run/runmonitor"
	"weir/node/api"
)

// afterInterrupt returns the resume state to save after a run was interrupted and has drained. s is the state that the
// run saved at its start, prev is the state that the run before it left, and status is the run's final status. It performs
// no I/O.
//
// A drain normally acks every record, so InFlight, RolesAhead and Files can be cleared. The exception is a slow role that has halted,
// which means that it left its queued records unprocessed. The next run reads those records again, which matters only
// to the sinks and stateful roles that have stored results beyond the taps' checkpoint.
func (s resumeState) afterInterrupt(prev resumeState, pipeline string, status api.Status) resumeState {
	next := resumeState{Open: true, Stored: true}
	p := runmonitor.PipelineOf(status, pipeline)
	halted := slices.ContainsFunc(status.Roles, func(r api.Role) bool { return r.Halted })
	unacked := slices.ContainsFunc(p.Taps, func(t api.Tap) bool { return t.Read > t.Acked })
	// RecordsIn counts the records that the taps have read. If there were any and no halt left some unacked, the drain was
	// complete. A run that read nothing has not acked what the previous run left in flight either.
	if p.RecordsIn > 0 && !(halted && unacked) {
		return next
	}
	// Records that the previous run left unacked may still be unacked, so they must keep their IDs.
	next.InFlight = prev.InFlight
	// The output journal of a slow role only helps if the unacked records are read again with the same IDs. The next run
	// must therefore not split the input differently, as another --limit would.
	if unacked {
		next.InFlight = s.InFlight
	}
	next.RolesAhead = make(map[string]string)
	maps.Copy(next.RolesAhead, prev.RolesAhead) // This run may have stopped before it read the previous run's unacked records again.
	for role := range s.RolesAhead {
		if p.RecordsIn > 0 && mayBeAheadOfCheckpoint(status, role) {
			next.RolesAhead[role] = ""
		}
	}
	if len(next.RolesAhead) > 0 {
		next.Files = s.Files // The unacked records will be read again from the input files, so those must not change.
	}
	return next
}

// mayBeAheadOfCheckpoint reports whether a sink or a stateful role may have stored results of records that the next
// run will read again.
func mayBeAheadOfCheckpoint(status api.Status, role string) bool {
	reported := slices.ContainsFunc(status.Roles, func(r api.Role) bool { return r.Role == role })
	// A redelivery suggests that the role has lost a node, which cannot report what it has stored.
	lostNode := slices.ContainsFunc(status.Edges, func(e api.Edge) bool { return e.To == role && e.RedeliveredTotal > 0 })
	return !reported || lostNode || slices.ContainsFunc(status.Roles, func(r api.Role) bool { return r.Role == role && r.Ahead })
}
