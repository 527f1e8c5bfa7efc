package simmodel

import (
	"weir/internal/plan"
	"weir/node/api"
	"weir/stream"
)

// The calls of costly roles. The model has no store of answers: where nodes have data directories, it takes each answer as stored.

// costly reports whether the calls of the handler's role are counted.
func (h *handler) costly() bool {
	r := h.run.p.File.Roles[h.role]
	kind := h.run.p.plan.Kind(h.role)
	return kind == plan.KindEndpoint || kind == plan.KindProgram && (r.Remember != nil || r.Rate > 0 || h.takes > DefaultHandlerTime)
}

// beginCalls counts a call for each line of records, or that its answer is stored.
func (h *handler) beginCalls(records []stream.Record) {
	if !h.costly() {
		return
	}
	r := h.run
	r.mu.Lock()
	defer r.mu.Unlock()
	calls := r.calls[h.role]
	calls.Role = h.role
	for i := range records {
		record := &records[i]
		key := delivery{h.role, r.rootLocked(record.ID), record.ID.Path, sumOf(record)}
		lines := max(stream.Lines(record.Body), 1)
		stored, begun := r.called[key]
		switch {
		case stored:
			calls.Remembered += lines
		case begun:
			calls.Made += lines
			calls.Repeated += lines
		default:
			calls.Made += lines
			r.called[key] = false
		}
	}
	r.calls[h.role] = calls
}

// endCallLocked notes that a record has its answer.
func (h *handler) endCallLocked(key delivery) {
	if h.costly() && h.life.durable && !h.life.ended {
		h.run.called[key] = true
	}
}

// callsLocked returns the counts in the order of the graph.
func (r *Run) callsLocked() (all []api.RoleCalls) {
	for _, role := range r.p.plan.Roles() {
		if calls, costly := r.calls[role]; costly {
			all = append(all, calls)
		}
	}
	return all
}
