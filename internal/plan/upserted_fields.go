package plan

import (
	"maps"
	"slices"
	"strings"

	"weir/internal/connector/text"
	"weir/internal/step"
)

// upsertedFields returns the fields that upsert sinks take from the unchanged lines of a tap.
func (p *Plan) upsertedFields(tap string) (fields []text.UpsertedField) {
	visited := make(map[string]bool)
	for queue := []string{tap}; len(queue) > 0; queue = queue[1:] {
		for _, e := range p.index.Out(queue[0]) {
			if !isResultEdge(e) || visited[e.To] {
				continue
			}
			visited[e.To] = true
			to := p.role(e.To)
			if to.passesLinesUnchanged() {
				queue = append(queue, e.To)
			}
			for _, column := range slices.Sorted(maps.Keys(to.sinkTraits.Columns)) {
				if path, isField := strings.CutPrefix(to.sinkTraits.Columns[column], "json:"); isField && to.sinkTraits.Upserts {
					fields = append(fields, text.UpsertedField{Path: path, Sink: e.To, Column: column})
				}
			}
		}
	}
	return fields
}

// passesLinesUnchanged reports whether the role is a step that only forwards or drops lines, as a route or a select does.
func (r *roleInfo) passesLinesUnchanged() bool {
	if r.Step == nil {
		return false
	}
	reads := step.FieldsRead(r.Step)
	return r.stepTraits.Passes || reads.Known && reads.Passes
}
