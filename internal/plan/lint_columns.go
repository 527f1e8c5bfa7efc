package plan

// Sinks for tabular formats infer their columns from the first rows, unless the pipeline file lists the columns.

import (
	"fmt"
	"maps"
	"slices"

	"weir/internal/connector/kinds"
)

// lintInferredColumns warns about a sink that infers its columns although its first rows may not be representative:
// its input is unbounded, or each of its nodes sees different rows.
func (p *Plan) lintInferredColumns(name string) []string {
	r := p.role(name)
	// columnsKey is the YAML key under which the user could list the columns. It is "" unless the role is a sink that infers
	// them.
	columnsKey := kinds.ColumnDeclarationKey(r.Sink)
	if columnsKey == "" || r.Sink.InputTypes && (r.Sink.Columns != nil || !p.mayGetNewFields(name)) {
		return nil
	}
	if tap := p.unboundedTapOf(name); tap != "" {
		return []string{fmt.Sprintf("guesses its columns from the first rows, and role %s never ends, so later rows may not fit and become "+
			"dead letters: list them under %s on the sink", tap, columnsKey)}
	}
	if r.Nodes > 1 {
		return []string{fmt.Sprintf("has %d nodes that each guess their columns, so the files may differ: list them under %s on the sink", r.Nodes, columnsKey)}
	}
	return nil
}

// mayGetNewFields reports whether the rows that reach a sink may have fields that no typed tap describes.
func (p *Plan) mayGetNewFields(sink string) bool {
	return slices.ContainsFunc(p.upstreamRoles(sink), func(name string) bool {
		return !p.role(name).tapTraits.HasTypes && !p.role(name).passesLinesUnchanged()
	})
}

// upstreamRoles returns the roles whose records reach a role, sorted by name.
func (p *Plan) upstreamRoles(role string) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(p.index.Upstream(nil, role))), func(name string) bool { return name == role })
}

// TypedTapsOf returns the taps upstream of a sink whose input may have typed columns, sorted by name.
func (p *Plan) TypedTapsOf(sink string) []string {
	return slices.DeleteFunc(p.upstreamRoles(sink), func(name string) bool {
		return !p.role(name).tapTraits.HasTypes || p.role(name).Records == Files
	})
}

// lintInputTypes returns an error message if a sink has `types: input`, and no tap could provide them.
func (p *Plan) lintInputTypes(name string) []string {
	if s := p.role(name).Sink; s != nil && s.InputTypes && len(p.TypedTapsOf(name)) == 0 {
		return []string{"has types: input, but no tap upstream reads rows of Parquet or Postgres: replace types with columns"}
	}
	return nil
}
