package plan

// What package totals must know to check the totals in a table with upsert.

import (
	"maps"
	"slices"

	"weir/topology"
)

// Upserted describes a sink with upsert that gets results of totals.
type Upserted struct {
	// Totals are the roles whose results reach the sink. Each result is meant to be of all input so far.
	Totals []string
	// Repeaters are the taps that must give all input again for that. It is empty unless all taps of the sink start over.
	Repeaters []string
	// MayLose says that a later result may lack a row of an earlier one.
	MayLose bool
}

// Upserted returns the zero value for any other role.
func (p *Plan) Upserted(sink string) (u Upserted) {
	if !p.of(sink).sink.Upserts {
		return u
	}
	allAgain := true
	for _, name := range slices.Sorted(maps.Keys(p.index.Upstream(p.Totals, sink))) {
		switch {
		case p.Totals(name) && p.along(name, carriesResults)[sink]:
			u.Totals = append(u.Totals, name)
			u.MayLose = u.MayLose || p.Kind(name) == KindWhole || slices.ContainsFunc(p.index.Out(name), func(e topology.Edge) bool { return e.To != sink })
			allAgain = allAgain && p.LateLines(name) == Apart
		case p.Kind(name) == KindTap: // Its lines come past the totals.
			allAgain = false
		}
	}
	if allAgain && u.Totals != nil {
		above := p.Upstream(sink)
		u.Repeaters = slices.DeleteFunc(p.Repeaters(), func(tap string) bool { return !above[tap] })
		u.MayLose = true
	}
	return u
}

// Samples reports whether a role is among the Repeaters of a sink.
func (p *Plan) Samples(tap string) bool {
	return p.MayRepeat(tap) && slices.ContainsFunc(p.names, func(sink string) bool { return slices.Contains(p.Upserted(sink).Repeaters, tap) })
}
