package plan

// Rows travel as JSON, which has fewer types than a table. This file finds the fields for which that matters.

import (
	"slices"

	"weir/internal/base/fileformat"
	"weir/internal/connector/text"
	"weir/internal/step"
	"weir/internal/step/lookup"
	"weir/internal/worker/callfilter"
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

// functionFieldsOf returns the fields of a role's rows that may reach a function without their types. It errs towards more
// fields, since a program or a filter that cannot be analyzed may pass on any, also under another name.
func (p *Plan) functionFieldsOf(role string) text.FunctionFields {
	return p.traceFunctionFields(role, p.role(role).readsFiles() || p.ConvertsSlices(role)) // A runner is told only the types of those.
}

// ResultFields returns the fields of a function's results that may reach a later function, and those among them that may do so
// without the type of the Parquet column that has their name.
func (p *Plan) ResultFields(function string) (reaching, untyped text.FunctionFields) {
	reaching = p.traceFunctionFields(function, false)
	if d := p.role(function).Document; d != nil && d.Under != "" {
		return text.FunctionFields{All: reaching.Has(d.Under)}, text.FunctionFields{All: true}
	}
	return reaching, p.traceFunctionFields(function, true)
}

// traceFunctionFields implements functionFieldsOf. areTypesKnown says whether functions know the types of the role's columns.
func (p *Plan) traceFunctionFields(role string, areTypesKnown bool) text.FunctionFields {
	functions := slices.DeleteFunc(slices.Clone(p.names), func(name string) bool { return !p.role(name).needsColumnTypes() })
	leadsToFunction := p.index.Upstream(nil, functions...)
	ofInput := make(map[string]text.FunctionFields)
	var ofOutput func(role string) text.FunctionFields
	ofOutput = func(role string) (fields text.FunctionFields) {
		for _, e := range p.index.Out(role) {
			to := p.role(e.To)
			if _, isVisited := ofInput[e.To]; !isVisited && (to.needsColumnTypes() || leadsToFunction[e.To]) {
				ofInput[e.To] = text.FunctionFields{All: true} // for a loop back to the role
				ofInput[e.To] = to.functionFieldsOfInput(ofOutput(e.To), areTypesKnown)
			}
			fields.All, fields.Names = fields.All || ofInput[e.To].All, append(fields.Names, ofInput[e.To].Names...)
		}
		slices.Sort(fields.Names)
		fields.Names = slices.Compact(fields.Names)
		return fields
	}
	return ofOutput(role)
}

// functionFieldsOfInput returns the fields of a role's input that it or a later function may get without their types, given
// those of its output.
func (r *roleInfo) functionFieldsOfInput(later text.FunctionFields, areTypesKnown bool) text.FunctionFields {
	if areTypesKnown && r.keepsValues() {
		return later
	}
	var filter string // a filter whose output goes on with the names of its fields
	if r.Step != nil {
		filter = r.Step.JQ
	} else if areTypesKnown && r.needsColumnTypes() {
		filter = r.Body
	}
	used, isUseKnown := r.usedFields()
	fields := text.FunctionFields{All: true}
	if moved, isKnown := step.MovedFields(filter); filter != "" && isKnown {
		fields = text.FunctionFields{All: later.All, Names: slices.Concat(later.Names, moved)}
	} else if r.forwardsFields() {
		fields = text.FunctionFields{All: later.All, Names: slices.Concat(later.Names, used)}
	}
	if isUseKnown && !r.forwardsFields() {
		return text.FunctionFields{Names: slices.DeleteFunc(slices.Clone(used), func(name string) bool { return !fields.Has(name) })}
	}
	return fields
}

// withLookupFunctionFields returns the settings of a step, in which a lookup knows whether a function may get its rows.
func (r *roleInfo) withLookupFunctionFields() step.Settings {
	settings := *r.Step
	if settings.Lookup != nil {
		settings.Lookup = lookup.WithFunctionFields(*settings.Lookup, r.FunctionFields)
	}
	return settings
}

// keepsValues reports whether a role is a function that gets each column of Parquet with its type.
func (r *roleInfo) keepsValues() bool {
	return r.needsColumnTypes() && (r.Body == "" || callfilter.PickedFields(r.Body) != nil || callfilter.SingleField(r.Body) != "")
}

// ConverterTextConfig returns the configuration with which a converter of slices reads their rows.
func (p *Plan) ConverterTextConfig(name string) text.Config {
	return text.WithFunctionFields(text.Config{}, p.role(name).FunctionFields)
}

// usedFields returns the fields from which a role builds its calls or its outputs, if a filter shows that these are all.
func (r *roleInfo) usedFields() (names []string, isKnown bool) {
	settings := r.Step
	if r.Body != "" {
		settings = &step.Settings{JQ: r.Body}
	}
	if settings == nil {
		return nil, false
	}
	if reads := step.FieldsRead(settings); reads.Known && !reads.Passes {
		return reads.Fields, true
	}
	return nil, false
}

// forwardsFields reports whether the role's output has the fields of its input, which no function of its own has seen.
func (r *roleInfo) forwardsFields() bool {
	_, picksFields := r.usedFields()
	merges := r.Document != nil && r.Document.Merge
	return r.passesLinesUnchanged() || r.Step != nil && r.Step.Lookup != nil || merges && picksFields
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
