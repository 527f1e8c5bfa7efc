package simmodel

import (
	"weir/internal/connector"
	"weir/internal/connector/kinds"
	"weir/stream"
)

// isUndroppedDuplicate reports whether d, a difference from the run without faults, shows that a sink has stored a
// duplicate which it was required to drop. The duplicate in question is a second result for the same source record,
// with the same record ID but a different body.
//
// If a role is nondeterministic, the simulator generally tolerates duplicates downstream, because the role's output may
// differ on redelivery. But a sink that deduplicates by record ID must still drop a second result if it has stored all
// of the first. That is certain only if the first result was a single record, which nothing on its way can have split.
// The caller must hold r.mu.
func (r *Run) isUndroppedDuplicate(d *difference) bool {
	sink := r.pipeline.File.Roles[d.role].Sink
	// Consider only repeated lines that are not dead letters, and that derive from one source record. d.input numbers that
	// record's partition from 1, and is 0 if there is no such record. The sink must also drop the duplicates that reach
	// it on the same node. The values of Repeats are ordered from the weakest deduplication to the strongest.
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
	// d.got.ids maps the ID of each stored record to the store, such as one node's file, that received it first.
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
