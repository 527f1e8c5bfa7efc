package simmodel

import (
	"weir/internal/plan"
	"weir/node/api"
	"weir/stream"
)

// This file counts the calls that expensive roles make in a simulation, such as requests to an HTTP endpoint, so that a
// report can show how many calls a fault causes to be repeated. Simulated roles have no real response cache. The counts
// assume that every response is cached if the node has a data directory.

// isExpensive reports whether the calls of the handler's role are counted. That is the case for all endpoints. It is
// also the case for a program that has the key "remember" or a rate limit, or that is simulated as taking longer than
// the default of 1 ms per batch. An instrumentedHandler is the simulator's wrapper around a role's handler on one node.
func (h *instrumentedHandler) isExpensive() bool {
	r := h.run.pipeline.File.Roles[h.role]
	kind := h.run.pipeline.plan.Kind(h.role)
	return kind == plan.KindEndpoint || kind == plan.KindProgram && (r.Remember != nil || r.Rate > 0 || h.serviceTime > DefaultHandlerTime)
}

// countCalls counts each line of records as a first call, a repeated call, or a hit in the response cache.
func (h *instrumentedHandler) countCalls(records []stream.Record) {
	if !h.isExpensive() {
		return
	}
	r := h.run
	r.mu.Lock()
	defer r.mu.Unlock()
	calls := r.calls[h.role]
	calls.Role = h.role
	for i := range records {
		record := &records[i]
		// Identify the record by its source record, its descent from that (ID.Path) and its content, so that a redelivery has
		// the same key.
		key := deliveryKey{h.role, r.sourceRecordLocked(record.ID), record.ID.Path, hashRecord(record)}
		lines := max(stream.Lines(record.Body), 1)
		// responseCached has an entry once the call has started, and the entry becomes true once the response is cached.
		cached, started := r.callIsCached[key]
		switch {
		case cached:
			calls.Remembered += lines // cache hits
		case started:
			calls.Made += lines
			calls.Repeated += lines
		default:
			calls.Made += lines
			r.callIsCached[key] = false
		}
	}
	r.calls[h.role] = calls
}

// cacheResponseLocked records that the response for a record is cached, if the node is running and has a data directory.
// The caller must hold Run.mu.
func (h *instrumentedHandler) cacheResponseLocked(key deliveryKey) {
	if h.isExpensive() && h.node.durable && !h.node.stopped {
		h.run.callIsCached[key] = true
	}
}

// ProgramRoles returns the roles that run the user's own code because Options.Programs is set.
func (p *Pipeline) ProgramRoles() (names []string) {
	for _, name := range p.declaredRoles() {
		isRealFunc := p.implOf(name) == implRealStep && p.plan.Traits(name).Step.Func != ""
		if p.implOf(name) == implRealProgram || isRealFunc {
			names = append(names, name)
		}
	}
	return names
}

// callCountsLocked returns the counts of all expensive roles, in the order of the graph. The caller must hold r.mu.
func (r *Run) callCountsLocked() (all []api.RoleCalls) {
	for _, role := range r.pipeline.plan.Roles() {
		if calls, isExpensive := r.calls[role]; isExpensive {
			all = append(all, calls)
		}
	}
	return all
}
