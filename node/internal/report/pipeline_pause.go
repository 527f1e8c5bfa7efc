package report

import (
	"slices"

	"weir/consensus/state"
	"weir/topology"
)

// finishingRecords returns how many records a pause has yet to finish, on the nodes that respond. Those are the records that
// paused taps have read, unless a paused role may hold them up, and the records in the handlers of paused roles.
func (v Survey) finishingRecords(p state.Pipeline) (records int64) {
	pausesOnlyTaps := !slices.ContainsFunc(p.Roles, func(r topology.Role) bool { return r.Kind != topology.KindTap && p.Pauses(r) })
	for id, r := range v.roleReports(p.Name) {
		if !v.Answered[id] {
			continue
		}
		role, _ := p.Role(r.Role)
		switch {
		case role.Kind != topology.KindTap && p.Pauses(role):
			records += int64(r.Unfinished)
		// A role with state acks its input, and is itself the source of its outputs.
		case r.Tap && pausesOnlyTaps && (p.Paused || p.Pauses(role)):
			var unacked int64
			for _, e := range r.Edges {
				unacked = max(unacked, e.InflightRecords) // Each edge of a fork has the same records.
			}
			records += unacked
		}
	}
	return records
}
