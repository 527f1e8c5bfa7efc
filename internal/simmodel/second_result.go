package simmodel

import (
	"weir/internal/connector"
	"weir/internal/connector/kinds"
	"weir/stream"
)

// isUndroppedDuplicate reports whether d, a difference from the run without faults, is a second result for one record
// that the sink was required to drop.
//
// A nondeterministic role generally excuses duplicates downstream, because its output may differ on redelivery. But a
// sink that deduplicates by record ID must still drop a second result if it has stored all of the first. That is
// certain only if the first result was a single record, which nothing on its way can have split. The caller must hold
// r.mu.
func (r *Run) isUndroppedDuplicate(d *difference) bool {
	sink := r.pipeline.File.Roles[d.role].Sink
	// Consider only repeated lines that derive from one source record (input > 0), are no dead letters, and are in a sink
	// that deduplicates at least on each node.
	if d.Repeated == 0 || d.dead || d.input == 0 || sink == nil || kinds.SinkTraits(sink).Repeats < connector.DuplicatesOnOtherNode {
		return false
	}
	// Keyed edges, lossy edges, multiple outputs and dead letters can all split a result.
	if p := r.pipeline.plan.Pipeline(); len(p.Keys) > 0 || len(p.Lossy) > 0 || r.sawMultipleOutputs || r.hasDeadLetters() || r.cfg.Reference.hasDeadLetters() {
		return false
	}
	type storedCopy struct {
		id    stream.ID
		store string
	}
	copies := make(map[storedCopy]bool)
	for id, store := range d.got.ids {
		id.Sum = 0 // ignore the hash of the body
		copies[storedCopy{id, store}] = true
	}
	// The records differ only in their bodies, and have all reached the same store.
	return len(copies) == 1 && len(d.got.ids) > 1
}

// hasDeadLetters reports whether any record of the run has become a dead letter.
func (r *Run) hasDeadLetters() bool {
	for dest := range r.stored {
		if dest.dead {
			return true
		}
	}
	return false
}
