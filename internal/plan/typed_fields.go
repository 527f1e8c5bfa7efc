package plan

// Rows travel as JSON, which has fewer types than a table. This file finds the fields for which that matters.

import (
	"slices"

	"weir/internal/base/fileformat"
	"weir/internal/connector"
	"weir/internal/step"
	"weir/internal/step/lookup"
	"weir/internal/worker/callfilter"
	"weir/internal/worker/function"
)

// NeedsColumnTypes reports whether the runner of a role converts the JSON of Parquet's rows by the types of their columns.
func (p *Plan) NeedsColumnTypes(name string) bool { return p.role(name).needsColumnTypes() }

func (r *roleInfo) needsColumnTypes() bool {
	return r.Function != nil && !r.Function.TakesJSON && !r.callsFunctionOnSlices()
}

// ReadsOnlyParquet reports whether the pipeline file shows that all files of a tap are Parquet.
func (p *Plan) ReadsOnlyParquet(tap string) bool {
	return p.role(tap).readsOnly(fileformat.Parquet) || p.role(tap).Records == Tables
}

// GetsUndescribedDecimals reports whether a function may get decimals whose types its runner is not told: those of Postgres,
// or with `input: json` those of Parquet.
func (p *Plan) GetsUndescribedDecimals(function string) bool {
	return p.anyRole(p.Upstream(function), func(r *roleInfo) bool {
		looksUpPostgres := r.Step != nil && r.Step.Lookup != nil && r.Step.Lookup.Postgres != nil
		return looksUpPostgres || r.mayHaveTypes() && (!r.readsFiles() || p.role(function).Function.TakesJSON && r.Records != Files)
	})
}

// PickedColumns returns the columns that the key body of a role copies, or nil if it does anything else.
func (p *Plan) PickedColumns(name string) (columns []string) {
	body := p.role(name).Body
	if single := callfilter.SingleField(body); single != "" {
		return []string{single}
	}
	for _, f := range callfilter.PickedFields(body) {
		columns = append(columns, f.Field)
	}
	return columns
}

// FileTapsWithTypes returns the taps upstream of a role that may read rows of Parquet, sorted by name.
func (p *Plan) FileTapsWithTypes(name string) []string {
	return slices.DeleteFunc(p.TypedTapsOf(name), func(tap string) bool { return !p.role(tap).readsFiles() || !p.role(tap).mayHaveTypes() })
}

// WantsTypesAfter reports whether a role downstream of a source with typed columns can use its typed values.
func (p *Plan) WantsTypesAfter(source string) bool {
	for name := range p.Downstream(source) {
		if r := p.role(name); r.needsColumnTypes() || r.Sink != nil && p.storesTypedValues(name) {
			return true
		}
	}
	return false
}

// storesTypedValues reports whether a sink takes the types of its columns from its values.
func (p *Plan) storesTypedValues(sink string) bool {
	r := p.role(sink)
	if !connector.IsParquet(r.outputName()) {
		return r.sinkTraits.Stores == connector.StoresRows && r.sinkTraits.Database == "" && len(r.sinkTraits.Columns) > 0
	}
	if !r.Sink.InputTypes {
		return r.Sink.Columns == nil
	}
	return p.RowOriginOf(sink) != connector.RowsFromFiles // The sink reads all types from such files.
}

// RowOriginOf returns what the roles upstream of a sink do to the types of its rows.
func (p *Plan) RowOriginOf(sink string) connector.RowOrigin {
	// A role with remember may return stored responses that have no types, so its strings and numbers do not state one.
	isPython := func(r *roleInfo) bool {
		return r.needsColumnTypes() && r.Remember == nil && len(r.Exec) > 0 && !function.IsJavaScript(r.Exec[0])
	}
	changesRows := func(r *roleInfo) bool { return r.Sink == nil && !r.readsFiles() && !r.passesLinesUnchanged() }
	upstream := p.Upstream(sink)
	hasTapOfText := p.anyRole(upstream, func(r *roleInfo) bool { return r.Tap != nil && !r.mayHaveTypes() })
	givesJSON := func(r *roleInfo) bool {
		isLookup, keepsInput := r.Step != nil && r.Step.Lookup != nil, r.Document != nil && r.Document.Merge
		return changesRows(r) && r.Tap == nil && !isPython(r) && !isLookup || keepsInput && hasTapOfText
	}
	switch {
	case !p.anyRole(upstream, changesRows):
		return connector.RowsFromFiles
	case p.anyRole(upstream, isPython) && !p.anyRole(upstream, givesJSON):
		return connector.RowsFromPython
	}
	return connector.RowsFromJSON
}

// LeadsToStdout reports whether the records of a role may reach the standard output, where a script may take typed values.
func (p *Plan) LeadsToStdout(name string) bool {
	return p.anyRole(p.Downstream(name), func(r *roleInfo) bool { return r.sinkTraits.Stdout })
}

// withTypedLookup returns the settings of a step, in which a lookup knows whether its typed values are used.
func (r *roleInfo) withTypedLookup() step.Settings {
	settings := *r.Step
	if settings.Lookup != nil {
		settings.Lookup = lookup.WithTypedValues(*settings.Lookup, r.MarksTypes)
	}
	return settings
}

// SumsUpstreamOf returns the fields in which the aggregates upstream of a sink have added up or counted values.
func (p *Plan) SumsUpstreamOf(sink string) (names []string) {
	for _, name := range p.upstreamRoles(sink) {
		if s := p.role(name).Step; s != nil && s.Aggregate != nil {
			names = append(names, s.Aggregate.SumFields()...)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}
