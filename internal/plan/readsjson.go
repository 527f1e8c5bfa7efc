package plan

// Which lines are read as JSON.

import (
	"slices"

	"weir/topology"
)

// FeedsJSONReader reports whether a role directly downstream of a role takes each of its lines for a JSON document.
func (p *Plan) FeedsJSONReader(role string) bool {
	return slices.ContainsFunc(p.index.Out(role), func(e topology.Edge) bool {
		return e.Port != topology.PortDead && p.of(e.To).readsJSON()
	})
}

// SkipsBlankLines reports whether a blank line of a role is data to nobody, and would be in the way of a merge of JSON: some branches
// would give nothing for it, and others something.
func (p *Plan) SkipsBlankLines(role string) bool {
	var merges []string
	for name, r := range p.roles {
		if r.mergesJSON() {
			merges = append(merges, name)
		}
	}
	x, merged := p.index, false
	feeds := x.Upstream(p.reads, merges...)
	for _, e := range x.Out(role) {
		switch to := p.of(e.To); {
		case to.mergesJSON(), feeds[e.To] && !p.reads(e.To):
			merged = true
		case !to.readsJSON():
			return false
		}
	}
	return merged
}

func (r *role) readsJSON() bool {
	return r.Document != nil || r.step.ReadsJSON || r.sink.ReadsJSON || r.mergesJSON()
}

func (r *role) mergesJSON() bool {
	return r.Merge != nil && (r.Merge.As == "object" || r.Merge.As == "array")
}
