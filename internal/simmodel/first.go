package simmodel

import (
	"weir/internal/connector"
	"weir/internal/connector/kinds"
	"weir/stream"
)

// hasSecondResult reports whether a difference is a second result that a sink must have dropped, however unsteady the roles before it
// are. That is certain only if the first result was one record, which nothing on its way can have divided.
func (r *Run) hasSecondResult(d *difference) bool {
	sink := r.p.File.Roles[d.role].Sink
	if d.Repeated == 0 || d.dead || d.input == 0 || sink == nil || kinds.SinkTraits(sink).Repeats < connector.DuplicatesOnOtherNode {
		return false
	}
	if p := r.p.plan.Pipeline(); len(p.Keys) > 0 || len(p.Lossy) > 0 || r.divided || r.hasLetters() || r.cfg.Reference.hasLetters() {
		return false
	}
	type copyAt struct {
		id    stream.ID
		store string
	}
	copies := make(map[copyAt]bool)
	for id, store := range d.got.ids {
		id.Sum = 0
		copies[copyAt{id, store}] = true
	}
	return len(copies) == 1 && len(d.got.ids) > 1
}

func (r *Run) hasLetters() bool {
	for at := range r.stored {
		if at.dead {
			return true
		}
	}
	return false
}
