// Package again says what a second run, a replay or a restart means for the roles of a pipeline file. All of it follows from the graph
// and from the traits of taps and sinks. It is pure.
package again

import (
	"maps"
	"slices"

	"weir/internal/connector"
	"weir/internal/connector/kinds"
	"weir/node/spec"
	"weir/topology"
)

// StartsOver reports whether a role is a tap that keeps no position, and may give the same lines at its next start.
func StartsOver(r spec.Role) bool {
	t := kinds.OfTap(r.Tap)
	return r.Tap != nil && !t.Resumes && !t.Endless
}

// Totals reports whether a role makes one result of all its input.
func Totals(r spec.Role) bool { return r.Mode == topology.KindWhole && r.Every == 0 && !r.Stateful() }

// Upstream returns the roles from which records come to a role, sorted.
func Upstream(f *spec.File, role string) []string {
	return slices.Sorted(maps.Keys(f.Pipeline.Index().Upstream(nil, role)))
}

// Downstream returns the roles to which the records of a role go, sorted.
func Downstream(f *spec.File, role string) []string {
	return slices.Sorted(maps.Keys(f.Pipeline.Index().Downstream(nil, role)))
}

// FeedOf describes the taps of a sink. Without a data directory, a tap upstream of a whole role commits nothing.
func FeedOf(f *spec.File, sink string, hasDataDir bool) (feed connector.Feed) {
	for _, name := range Upstream(f, sink) {
		switch t := kinds.OfTap(f.Roles[name].Tap); {
		case t.Commits && (hasDataDir || !f.FeedsWhole(name)):
			feed.Continues = true
		case t.Resumes && t.Jobs == nil:
			feed.Restarts = true
		}
	}
	return feed
}

// Late says what a whole role does with lines that come after its first result, from a second run or a replay.
type Late string

const (
	Apart   Late = "apart"   // They get a result of their own.
	Added   Late = "added"   // The next result is of all lines so far, since it replaces the last one.
	Refused Late = "refused" // Neither result would be right in all sinks.
)

// LateOf decides what a role does with late lines.
func LateOf(f *spec.File, role string) Late {
	if !Totals(f.Roles[role]) {
		return Apart
	}
	var upserts, appends, chained bool
	for _, name := range results(f, role) {
		switch r := f.Roles[name]; {
		case r.Mode == topology.KindWhole:
			chained = true
		case kinds.OfSink(r.Sink).Upserts:
			upserts = true
		case r.Sink != nil:
			appends = true
		}
	}
	if !upserts {
		return Apart
	}
	allAgain := true // Each run brings the whole input.
	onlyNew := true  // A second run brings only lines that no run had, or its tap notices.
	for _, name := range Upstream(f, role) {
		r := f.Roles[name]
		chained = chained || r.Mode == topology.KindWhole && !r.Dedupes()
		allAgain = allAgain && !r.Dedupes() // It drops what an earlier run has brought.
		if t := kinds.OfTap(r.Tap); r.Tap != nil {
			allAgain = allAgain && StartsOver(r)
			onlyNew = onlyNew && (t.Rereadable || t.Commits)
		}
	}
	switch {
	case allAgain:
		return Apart
	case appends, chained, !onlyNew, hasSessions(f.Roles[role]):
		return Refused
	}
	return Added
}

// hasSessions reports whether a role's rows are sessions. A further line may join two, and upsert cannot remove the row of the second.
func hasSessions(r spec.Role) bool {
	return r.IsTotal() && r.Step.Aggregate.Window != nil && r.Step.Aggregate.Window.Gap > 0
}

// results returns the roles downstream of a role, without those that get only dead letters and stderr.
func results(f *spec.File, role string) []string {
	roles := []string{role}
	for i := 0; i < len(roles); i++ {
		for _, e := range f.Pipeline.Graph.Out(roles[i]) {
			if e.Port != topology.PortDead && e.Port != topology.PortErr && !slices.Contains(roles, e.To) {
				roles = append(roles, e.To)
			}
		}
	}
	return roles[1:]
}

// CountedOf says what whole roles keep of the lines of a tap.
func CountedOf(f *spec.File, tap string) (c connector.Counted) {
	for _, name := range Downstream(f, tap) {
		if Totals(f.Roles[name]) && !c.ForEver {
			c = connector.Counted{By: name, ForEver: LateOf(f, name) == Added}
		}
	}
	return c
}
