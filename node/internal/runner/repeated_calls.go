package runner

import (
	"slices"

	"weir/internal/step"
	"weir/topology"
)

// mayRepeatCalls reports whether the output journal may leave out results of a role. A repeated call may give other bytes, and so a
// record with another ID. Such a record must not cost a second call of a service, and a sink must be able to drop it.
func mayRepeatCalls(p topology.Pipeline, role string) bool {
	downstream := p.Index().Downstream(nil, role)
	return !slices.ContainsFunc(p.Roles, func(r topology.Role) bool {
		return r.Name == role && hasCostlyCalls(r) || downstream[r.Name] && (hasCostlyCalls(r) || maySplitLines(r))
	})
}

func hasCostlyCalls(r topology.Role) bool {
	isNonIdempotent := r.Settings["idempotent"] != "" && r.Settings["idempotent"] != "true"
	return r.Kind == topology.KindHTTP || r.Settings["rate"] != "" || isNonIdempotent
}

// maySplitLines reports whether a role may give several outputs for one line. A sink that has only some of those writes all outputs of
// a different second result.
func maySplitLines(r topology.Role) bool {
	keepsLines := r.Kind.IsDestination() || r.Kind == topology.KindMerge || r.Kind == topology.KindLine || r.Settings["batch"] != ""
	return !keepsLines && !step.GivesAtMostOneLine(r.Settings)
}
