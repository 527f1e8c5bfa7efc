package runner

import (
	"slices"
	"strconv"

	"weir/internal/expr/jq"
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
	has := func(key string) bool { return r.Settings[key] != "" }
	switch {
	case r.Kind.IsDestination(), r.Kind == topology.KindMerge, r.Kind == topology.KindLine:
		return false
	case has("jq"):
		filter, err := strconv.Unquote(r.Settings["jq"])
		return err != nil || !jq.HasAtMostOneOutput(filter)
	}
	return !slices.ContainsFunc([]string{"batch", "route", "lookup", "dedupe", "parse"}, has)
}
