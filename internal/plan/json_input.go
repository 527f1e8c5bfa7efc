package plan

// This file determines which lines are parsed as JSON downstream, so that a tap can prepare them accordingly.

import (
	"slices"

	"weir/topology"
)

// FeedsJSONReader reports whether a role directly downstream of role parses each line as a JSON document.
func (p *Plan) FeedsJSONReader(role string) bool {
	return slices.ContainsFunc(p.index.Out(role), func(e topology.Edge) bool {
		return e.Port != topology.PortDead && p.role(e.To).readsJSON()
	})
}

// SkipsBlankLines reports whether a role should drop its blank lines. It should if no consumer treats them as data and
// they would disturb a merge of JSON, because some branches would produce output for a blank line and others would not.
func (p *Plan) SkipsBlankLines(role string) bool {
	var merges []string
	for name, r := range p.roles {
		if r.mergesJSON() {
			merges = append(merges, name)
		}
	}
	index, reachesMerge := p.index, false
	// feedsMerge has the roles upstream of those merges. The search stops at record sources, which are taps and whole-input
	// roles, because their outputs are new records.
	feedsMerge := index.Upstream(p.isRecordSource, merges...)
	for _, e := range index.Out(role) {
		switch to := p.role(e.To); {
		case to.mergesJSON(), feedsMerge[e.To] && !p.isRecordSource(e.To):
			reachesMerge = true
		case !to.readsJSON():
			return false
		}
	}
	return reachesMerge
}

func (r *roleInfo) readsJSON() bool {
	// A role with Document set passes its records to a program or an endpoint as JSON objects.
	return r.Document != nil || r.stepTraits.ReadsJSON || r.sinkTraits.ReadsJSON || r.mergesJSON()
}

func (r *roleInfo) mergesJSON() bool {
	return r.Merge != nil && (r.Merge.As == "object" || r.Merge.As == "array")
}
