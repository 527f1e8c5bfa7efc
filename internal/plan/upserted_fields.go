package plan

import (
	"maps"
	"slices"
	"strings"

	"weir/internal/base/fieldpath"
	"weir/internal/connector/text"
	"weir/internal/step"
	"weir/internal/step/lookup"
)

// UpsertedFields returns the fields that upsert sinks take from the lines of a role, and that no role in between
// can add.
func (p *Plan) UpsertedFields(role string) (fields []text.UpsertedField) {
	visited := make(map[string]bool)
	added := make(map[string][]string) // by role: the fields that lookups have added to its output
	for queue := []string{role}; len(queue) > 0; queue = queue[1:] {
		for _, e := range p.index.Out(queue[0]) {
			if !IsResultEdge(e) || visited[e.To] {
				continue
			}
			visited[e.To] = true
			to := p.role(e.To)
			added[e.To] = added[queue[0]]
			if to.Step != nil && to.Step.Lookup != nil {
				added[e.To] = append(slices.Clip(added[e.To]), to.Step.Lookup.Into)
				queue = append(queue, e.To)
			} else if to.passesLinesUnchanged() {
				queue = append(queue, e.To)
			}
			for _, column := range slices.Sorted(maps.Keys(to.sinkTraits.Columns)) {
				path, isField := strings.CutPrefix(to.sinkTraits.Columns[column], "json:")
				if isField && to.sinkTraits.Upserts && !slices.ContainsFunc(added[e.To], fieldpath.Parse(path).Within) {
					fields = append(fields, text.UpsertedField{Path: path, Sink: e.To, Column: column, IsOnlyKey: to.sinkTraits.UpsertsFields})
				}
			}
		}
	}
	return fields
}

// withUpsertedLookupFields tells a lookup step which fields of its rows the upsert sinks store.
func (p *Plan) withUpsertedLookupFields(name string, settings step.Settings) step.Settings {
	if settings.Lookup == nil {
		return settings
	}
	var fields []text.UpsertedField
	for _, field := range p.UpsertedFields(name) {
		if path, isOfRow := strings.CutPrefix(strings.TrimPrefix(field.Path, "."), settings.Lookup.Into+"."); isOfRow {
			field.Path = path
			fields = append(fields, field)
		}
	}
	settings.Lookup = lookup.WithUpsertedFields(*settings.Lookup, fields)
	return settings
}

// passesLinesUnchanged reports whether the role is a step that only forwards or drops lines, as a route or a select does.
func (r *roleInfo) passesLinesUnchanged() bool {
	if r.Step == nil {
		return false
	}
	reads := step.FieldsRead(r.Step)
	return r.stepTraits.Passes || reads.Known && reads.Passes
}
