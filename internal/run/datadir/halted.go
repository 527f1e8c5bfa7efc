package datadir

import (
	"maps"
	"slices"

	"weir/internal/runmonitor"
	"weir/node/api"
)

// afterInterrupt returns what an interrupted run leaves, which began as u after a run that had left before. It is pure. All was acked,
// unless a slow role has halted. Then records are in flight only where results are stored ahead of the checkpoint.
func (u unfinished) afterInterrupt(before unfinished, pipeline string, st api.Status) unfinished {
	left := unfinished{Sums: u.Sums, Open: true, Stored: true}
	p := runmonitor.PipelineOf(st, pipeline)
	halted := slices.ContainsFunc(st.Roles, func(r api.Role) bool { return r.Halted })
	unacked := slices.ContainsFunc(p.Taps, func(t api.Tap) bool { return t.Read > t.Acked })
	if p.RecordsIn > 0 && !(halted && unacked) {
		return left
	}
	left.Flow = before.Flow
	if unacked { // The journal needs the same records again, so --limit must not cut them anew.
		left.Flow = u.Flow
	}
	left.Ways = make(map[string]string)
	maps.Copy(left.Ways, before.Ways) // This run may not have come as far.
	for end, way := range u.Ways {
		if p.RecordsIn > 0 && storesAhead(st, end) {
			left.Ways[end] = way
		}
	}
	if len(left.Ways) > 0 {
		left.Files = u.Files
	}
	return left
}

// storesAhead reports whether a sink or a role with state may have results of records that the next run reads again.
func storesAhead(st api.Status, role string) bool {
	reported := slices.ContainsFunc(st.Roles, func(r api.Role) bool { return r.Role == role })
	lostNode := slices.ContainsFunc(st.Edges, func(e api.Edge) bool { return e.To == role && e.RedeliveredTotal > 0 })
	return !reported || lostNode || slices.ContainsFunc(st.Roles, func(r api.Role) bool { return r.Role == role && r.Ahead })
}
