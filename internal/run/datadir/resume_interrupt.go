package datadir

import (
	"maps"
	"slices"

	"weir/internal/runmonitor"
	"weir/node/api"
)

// afterInterrupt returns the resume state to save after a run was interrupted and has drained. s is the state that the
// run saved at its start, prev is the state that the run before it left, and st is the final status. It performs no
// I/O.
//
// A drain normally acks every record, so nothing is in flight. The exception is a slow role that has halted, which
// means that it left its queued records unprocessed. Records then count as in flight only at the sinks and stateful
// roles that have stored results beyond the taps' checkpoint.
func (s resumeState) afterInterrupt(prev resumeState, pipeline string, st api.Status) resumeState {
	// The run is unfinished (Open), and sinks may hold its records (Stored). Aggregates keep their partial results, so
	// their hash (Sums) carries over.
	next := resumeState{Sums: s.Sums, Open: true, Stored: true}
	p := runmonitor.PipelineOf(st, pipeline)
	halted := slices.ContainsFunc(st.Roles, func(r api.Role) bool { return r.Halted })
	unacked := slices.ContainsFunc(p.Taps, func(t api.Tap) bool { return t.Read > t.Acked })
	if p.RecordsIn > 0 && !(halted && unacked) {
		return next
	}
	// Flow is a hash of everything that record IDs depend on. While it is set, the next run must produce the same IDs.
	next.Flow = prev.Flow
	// The output journal of a slow role only helps if the same records are read again, so --limit must not split them
	// differently.
	if unacked {
		next.Flow = s.Flow
	}
	// Ways maps each role that may have stored unacked records to a hash of the graph upstream of it, which the next run
	// must not change.
	next.Ways = make(map[string]string)
	maps.Copy(next.Ways, prev.Ways) // This run may not have got as far as the previous one.
	for role, hash := range s.Ways {
		if p.RecordsIn > 0 && mayBeAheadOfCheckpoint(st, role) {
			next.Ways[role] = hash
		}
	}
	if len(next.Ways) > 0 {
		next.Files = s.Files // The input files must not change either.
	}
	return next
}

// mayBeAheadOfCheckpoint reports whether a sink or a stateful role may have stored results of records that the next
// run will read again.
func mayBeAheadOfCheckpoint(st api.Status, role string) bool {
	reported := slices.ContainsFunc(st.Roles, func(r api.Role) bool { return r.Role == role })
	// A redelivery suggests that the role has lost a node, which cannot report what it has stored.
	lostNode := slices.ContainsFunc(st.Edges, func(e api.Edge) bool { return e.To == role && e.RedeliveredTotal > 0 })
	// A node reports Ahead if it may have stored such results.
	return !reported || lostNode || slices.ContainsFunc(st.Roles, func(r api.Role) bool { return r.Role == role && r.Ahead })
}
