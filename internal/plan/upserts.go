package plan

// What package totals must know to check the totals in a table with upsert.

import (
	"maps"
	"slices"

	"weir/topology"
)

// UpsertInputs describes a sink with upsert that gets results of totals.
type UpsertInputs struct {
	// Totals are the roles whose results reach the sink. Each result is meant to be of all input so far.
	Totals []string
	// Repeaters are the taps that must give all input again for that. It is empty unless all taps of the sink start over.
	Repeaters []string
	// MayLose says that a later result may lack a row of an earlier one.
	MayLose bool
}

// UpsertInputs returns the zero value for any other role.
func (p *Plan) UpsertInputs(sink string) (u UpsertInputs) {
	if !p.of(sink).sink.Upserts {
		return u
	}
	allAgain := true
	for _, name := range slices.Sorted(maps.Keys(p.index.Upstream(p.IsTotaling, sink))) {
		switch {
		case p.IsTotaling(name) && p.along(name, carriesResults)[sink]:
			u.Totals = append(u.Totals, name)
			u.MayLose = u.MayLose || p.Kind(name) == KindWhole || slices.ContainsFunc(p.index.Out(name), func(e topology.Edge) bool { return e.To != sink })
			allAgain = allAgain && p.LateInputPolicy(name) == RerunSeparateResult
		case p.Kind(name) == KindTap: // Its lines come past the totals.
			allAgain = false
		}
	}
	if allAgain && u.Totals != nil {
		above := p.Upstream(sink)
		u.Repeaters = slices.DeleteFunc(p.RepeatingTaps(), func(tap string) bool { return !above[tap] })
		u.MayLose = true
	}
	return u
}

// NeedsInputSample reports whether a role is among the Repeaters of a sink.
func (p *Plan) NeedsInputSample(tap string) bool {
	return p.MayRepeatInput(tap) && slices.ContainsFunc(p.names, func(sink string) bool { return slices.Contains(p.UpsertInputs(sink).Repeaters, tap) })
}
