package plan

// This file decides where the typed values of functions matter, and where they cannot arrive.

import (
	"fmt"

	"weir/internal/connector"
	"weir/topology"
)

// NeedsResultTypes reports whether anything may use the types of a function's results. Stored responses may serve any later graph.
func (p *Plan) NeedsResultTypes(function string) bool {
	return p.role(function).Remember != nil || p.anyRole(p.Downstream(function), func(r *roleInfo) bool {
		storesTypes := connector.IsParquet(r.outputName()) || r.Sink != nil && r.sinkTraits.Stores == connector.StoresRows
		return r.needsColumnTypes() || storesTypes || r.sinkTraits.Stdout // The reader of stdout may be a script.
	})
}

// lintTypesThroughProgram returns an error message if a function expects typed values, but gets the rows of a table as a program
// has printed them.
func (p *Plan) lintTypesThroughProgram(name string) []string {
	r := p.role(name)
	if !r.needsColumnTypes() || r.InputPath {
		return nil
	}
	for _, program := range p.upstreamRoles(name) {
		source := p.typedSourceOf(program)
		if source == "" || !p.role(program).replacesRowsWithText() || !p.reachesUnconverted(program, name) {
			continue
		}
		remedy := "set input: json to take dates and decimals as text"
		if r.TakesBatchFrames() {
			remedy = "take a list with input: json"
		}
		return []string{fmt.Sprintf("gets the rows of role %s through role %s, which returns text without types: %s, or set output: merge on role %[2]s",
			source, program, remedy)}
	}
	return nil
}

// replacesRowsWithText reports whether a role is a program or an endpoint whose outputs do not keep the fields of its input.
func (r *roleInfo) replacesRowsWithText() bool {
	return r.Function == nil && (r.runsProgram() || r.HTTP != nil) && (r.Document == nil || !r.Document.Merge)
}

// typedSourceOf returns a role upstream that reads the rows of Parquet or Postgres, or "".
func (p *Plan) typedSourceOf(name string) string {
	for _, source := range p.upstreamRoles(name) {
		r := p.role(source)
		isTable := r.mayHaveTypes() && r.Records != Files && (!r.readsFiles() || p.ReadsOnlyParquet(source))
		if isTable || r.Step != nil && r.Step.Lookup != nil && r.Step.Lookup.Postgres != nil {
			return source
		}
	}
	return ""
}

// reachesUnconverted reports whether the outputs of a program get to a function without passing another one that replaces them.
func (p *Plan) reachesUnconverted(program, function string) bool {
	return p.ReachableVia(program, func(e topology.Edge) bool {
		from := p.role(e.From)
		replaces := from.Function != nil && (from.Document == nil || !from.Document.Merge)
		return !replaces && (e.From != program || IsResultEdge(e))
	})[function]
}
