package spec

// Which lines are read as JSON. Pure.

import (
	"slices"

	"weir/topology"
)

// ReadsJSON reports whether a role directly downstream of a role takes each of its lines for a JSON document.
func (f *File) ReadsJSON(role string) bool {
	return slices.ContainsFunc(f.Pipeline.Index().Out(role), func(e topology.Edge) bool {
		return e.Port != topology.PortDead && f.Roles[e.To].readsJSON()
	})
}

// SkipsBlanks reports whether a blank line of a role is data to nobody, and would be in the way of a merge of JSON: some branches
// would give nothing for it, and others something.
func (f *File) SkipsBlanks(role string) bool {
	var merges []string
	for name, r := range f.Roles {
		if r.mergesJSON() {
			merges = append(merges, name)
		}
	}
	x, merged := f.Pipeline.Index(), false
	feeds := x.Upstream(f.reads, merges...)
	for _, e := range x.Out(role) {
		switch to := f.Roles[e.To]; {
		case to.mergesJSON(), feeds[e.To] && !f.reads(e.To):
			merged = true
		case !to.readsJSON():
			return false
		}
	}
	return merged
}

func (r Role) readsJSON() bool {
	return r.Document != nil || r.step().ReadsJSON || r.sink().ReadsJSON || r.mergesJSON()
}

func (r Role) mergesJSON() bool {
	return r.Merge != nil && (r.Merge.As == "object" || r.Merge.As == "array")
}
