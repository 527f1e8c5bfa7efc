package plan

// This file determines which lines are parsed as JSON downstream. The role that produces them needs to know that, for
// example in order to drop blank lines.

import (
	"slices"

	"weir/internal/step"
	"weir/topology"
)

// FeedsJSONReader reports whether a role directly downstream of role parses each line as a JSON document.
func (p *Plan) FeedsJSONReader(role string) bool {
	return slices.ContainsFunc(p.index.Out(role), func(e topology.Edge) bool {
		return e.Port != topology.PortDead && p.role(e.To).readsJSON()
	})
}

// needsJSONFileRows reports whether each role after a tap of complete files needs rows. A jq filter may be written for an entire
// array, as .[] is, so it needs rows only if it is "." or reads nothing but fields.
func (p *Plan) needsJSONFileRows(tap string) (needsRows bool) {
	for _, e := range p.index.Out(tap) {
		to := p.role(e.To)
		filter := to.Body
		if to.Step != nil {
			filter = to.Step.JQ
		}
		switch {
		case !IsResultEdge(e), to.Sink != nil && to.Sink.Discard:
		case filter != "" && filter != "." && !readsOnlyFields(filter), !p.needsDocuments(e) && !to.writesRows():
			return false
		default:
			needsRows = true
		}
	}
	return needsRows && p.role(tap).readsFiles() && !p.role(tap).Tap.Follow
}

func readsOnlyFields(filter string) bool {
	reads := step.FieldsRead(&step.Settings{JQ: filter})
	return reads.Known && len(reads.Fields) > 0
}

// SkipsBlankLines reports whether a role should drop its blank lines. Such lines disturb a merge of JSON, because some
// branches would produce output for a blank line and others would not. The role therefore drops them if they would reach
// such a merge, provided that all its other downstream roles read JSON, and so have no use for them either.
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

// readsJSON reports whether the role parses each line that it receives as JSON.
func (r *roleInfo) readsJSON() bool {
	// A role with Document set passes its records to a program or an endpoint as JSON objects.
	return r.Document != nil || r.stepTraits.ReadsJSON || r.sinkTraits.ReadsJSON || r.mergesJSON()
}

// mergesJSON reports whether the role is a merge that combines its parts into a JSON object or array, as opposed to text.
func (r *roleInfo) mergesJSON() bool {
	return r.Merge != nil && (r.Merge.As == "object" || r.Merge.As == "array")
}
