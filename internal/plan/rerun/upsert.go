package rerun

// A total is a result that a role computes from its entire input, such as a count for each key. A sink may upsert totals
// into a table. An upsert replaces a row, but can neither add to it nor delete it. The table therefore becomes wrong if
// a later run sees only part of the input, or no longer produces a row. Package upsertcheck detects both cases at run
// time, and this file finds the roles that it must observe.

import (
	"maps"
	"slices"

	"weir/internal/plan"
	"weir/topology"
)

// UpsertInputs describes the input of an upsert sink that receives totals.
type UpsertInputs struct {
	// Totals lists the roles that reduce their entire input to one result, and whose results reach the sink. Each
	// result is meant to cover all input so far.
	Totals []string
	// Repeaters lists the taps that must deliver their entire input again in each run, so that the results do cover all
	// input. It is empty unless all taps of the sink start over in each run.
	Repeaters []string
	// MayLose is true if a later result may lack a row that an earlier result had.
	MayLose bool
}

// UpsertInputsOf describes the totals that a sink upserts. It returns the zero value for any other role.
func UpsertInputsOf(p *plan.Plan, sink string) (u UpsertInputs) {
	if !p.Traits(sink).Sink.Upserts {
		return u
	}
	index, rereadsAll := p.File().Pipeline.Index(), true
	// Visit the roles upstream of the sink, without searching beyond a role that computes a total (IsTotaling).
	for _, name := range slices.Sorted(maps.Keys(index.Upstream(p.IsTotaling, sink))) {
		switch {
		case p.IsTotaling(name) && p.ReachableVia(name, plan.IsResultEdge)[sink]: // The total's regular output reaches the sink, not just its dead letters or stderr.
			u.Totals = append(u.Totals, name)
			// The program of a whole-input role (KindWhole) may omit a row, and so may any role between a total and the sink.
			u.MayLose = u.MayLose || p.Kind(name) == plan.KindWhole || slices.ContainsFunc(index.Out(name), func(e topology.Edge) bool { return e.To != sink })
			// RerunSeparateResult means that the role keeps no lines of earlier runs, so each run gives a result of its own.
			rereadsAll = rereadsAll && p.LateInputPolicy(name) == plan.RerunSeparateResult
		case p.Kind(name) == plan.KindTap: // The lines of this tap bypass the roles in Totals.
			rereadsAll = false
		}
	}
	if rereadsAll && u.Totals != nil {
		upstream := p.Upstream(sink)
		// repeatingTaps are the taps that store no position, such as stdin. Keep those that feed this sink.
		u.Repeaters = slices.DeleteFunc(repeatingTaps(p), func(tap string) bool { return !upstream[tap] })
		u.MayLose = true
	}
	return u
}

// NeedsInputSample reports whether a tap must store a sample of its lines, so that a later run can verify that it
// received them again. That applies if the totals of any upsert sink rely on the tap to deliver its entire input in
// each run (UpsertInputs.Repeaters).
func NeedsInputSample(p *plan.Plan, tap string) bool {
	return p.MayRepeatInput(tap) && slices.ContainsFunc(p.Roles(), func(sink string) bool { return slices.Contains(UpsertInputsOf(p, sink).Repeaters, tap) })
}
