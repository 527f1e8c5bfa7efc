package plan

// This file has the warnings for pipelines whose tap is an HTTP server.

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"weir/internal/connector"
	"weir/internal/step"
	"weir/topology"
)

// lintHeaderCase warns of filters that read one of the tap's request headers under a name that is not in lower case. A
// filter that also has the right name may use the other spelling for something else, such as a field of its output.
func (p *Plan) lintHeaderCase(tap string) (warnings []string) {
	settings := p.role(tap).Tap
	if settings == nil || settings.HTTP == nil {
		return nil
	}
	for _, role := range slices.Sorted(maps.Keys(p.index.Downstream(nil, tap))) {
		for _, names := range step.SourceUsage(p.role(role).Step).NamesBesideMeta {
			for header := range strings.FieldsSeq(settings.HTTP.Headers) {
				i := slices.IndexFunc(names, func(name string) bool { return strings.EqualFold(name, header) })
				if i >= 0 && !slices.Contains(names, header) {
					warnings = append(warnings, fmt.Sprintf("stores header names in lower case, so %q is null in role %s: write %q",
						names[i], role, header))
				}
			}
		}
	}
	return slices.Compact(warnings)
}

// RoleFailingOnBadRequest returns a role that may fail on a request to an HTTP tap and has no edge for its dead letters,
// or "". Without a store for dead letters, any client could end the run there.
func (p *Plan) RoleFailingOnBadRequest() string {
	isDeadEdge := func(e topology.Edge) bool { return e.Port == topology.PortDead }
	for _, tap := range p.names {
		if !p.role(tap).tapTraits.Listens {
			continue
		}
		for _, name := range slices.Sorted(maps.Keys(p.index.Downstream(nil, tap))) {
			sink := p.role(name).sinkTraits
			acceptsAnyText := sink.Stores == connector.StoresText && !sink.ByLine
			if !acceptsAnyText && !slices.ContainsFunc(p.index.Out(name), isDeadEdge) {
				return p.file.DeclaredName(name)
			}
		}
	}
	return ""
}
