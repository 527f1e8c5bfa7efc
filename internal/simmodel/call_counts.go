package simmodel

import (
	"weir/internal/plan"
	"weir/node/api"
	"weir/stream"
)

// This file counts the calls that expensive roles make, such as requests to an HTTP endpoint, so that a report can show
// how many calls a fault causes to be repeated. The model has no real response cache. It assumes that every response is
// cached if the node has a data directory.

// isCostly reports whether the calls of the handler's role are counted. That is the case for endpoints, and for
// programs that cache their responses (the key "remember"), are rate-limited, or take longer than the default time. An
// instrumentedHandler is the simulator's wrapper around a role's handler on one node.
func (h *instrumentedHandler) isCostly() bool {
	r := h.run.pipeline.File.Roles[h.role]
	kind := h.run.pipeline.plan.Kind(h.role)
	return kind == plan.KindEndpoint || kind == plan.KindProgram && (r.Remember != nil || r.Rate > 0 || h.serviceTime > DefaultHandlerTime)
}

// countCalls counts each line of records as a first call, a repeated call, or a hit in the response cache.
func (h *instrumentedHandler) countCalls(records []stream.Record) {
	if !h.isCostly() {
		return
	}
	r := h.run
	r.mu.Lock()
	defer r.mu.Unlock()
	calls := r.calls[h.role]
	calls.Role = h.role
	for i := range records {
		record := &records[i]
		// Identify the record by its origin and content, so that a redelivery has the same key.
		key := deliveryKey{h.role, r.sourceRecordLocked(record.ID), record.ID.Path, hashRecord(record)}
		lines := max(stream.Lines(record.Body), 1)
		// The map has an entry once the call has started, and the entry becomes true once the response is cached.
		cached, started := r.responseCached[key]
		switch {
		case cached:
			calls.Remembered += lines // cache hits
		case started:
			calls.Made += lines
			calls.Repeated += lines
		default:
			calls.Made += lines
			r.responseCached[key] = false
		}
	}
	r.calls[h.role] = calls
}

// cacheResponseLocked records that the response for a record is cached, if the node is running and has a data directory.
// The caller must hold Run.mu.
func (h *instrumentedHandler) cacheResponseLocked(key deliveryKey) {
	if h.isCostly() && h.node.durable && !h.node.stopped {
		h.run.responseCached[key] = true
	}
}

// callCountsLocked returns the counts of all costly roles, in the order of the graph. The caller must hold r.mu.
func (r *Run) callCountsLocked() (all []api.RoleCalls) {
	for _, role := range r.pipeline.plan.Roles() {
		if calls, costly := r.calls[role]; costly {
			all = append(all, calls)
		}
	}
	return all
}
