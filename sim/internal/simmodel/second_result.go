package simmodel

import (
	"weir/internal/connector"
	"weir/internal/connector/kinds"
	"weir/stream"
)

// isUndroppedDuplicate reports whether d, a difference from the run without faults, shows that a sink has stored a
// duplicate which it was required to drop.
//
// When a source record is redelivered, a nondeterministic role may produce a second result for it with another body.
// The simulator generally tolerates such duplicates. But a sink that deduplicates must drop the second result if it has
// already stored the first one completely. The simulator can be sure of that only if the first result was a single
// record, so it checks only runs in which nothing can turn one record into several.
//
// The caller must hold r.mu.
func (r *Run) isUndroppedDuplicate(d *difference) bool {
	sink := r.pipeline.File.Roles[d.role].Sink
	// The check applies only if all of these hold:
	//
	//   - Some lines are repeated, and they are not dead letters.
	//   - The lines derive from one source record. d.input numbers that record's partition from 1, and is otherwise 0.
	//   - The role is a sink that drops duplicates. Its trait Repeats says when it may still store one, in values ordered
	//     from "after any failure" to "never". At most, it may do so when a record is redelivered to another node.
	if d.Repeated == 0 || d.dead || d.input == 0 || sink == nil || kinds.SinkTraits(sink).Repeats < connector.DuplicatesOnOtherNode {
		return false
	}
	// With keyed edges, lossy edges, several outputs for one input, or dead letters, a sink may get only part of a result.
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
		id.Sum = 0 // Sum is the part of an ID that hashes the body.
		copies[storedCopy{id, store}] = true
	}
	// There are several records whose IDs differ only in the hash of the body, and all have reached the same store.
	return len(copies) == 1 && len(d.got.ids) > 1
}

// hasDeadLetters reports whether any record of the run has become a dead letter.
func (r *Run) hasDeadLetters() bool {
	for dest := range r.linesAt {
		if dest.dead {
			return true
		}
	}
	return false
}
