package plan

// This file has the settings and the lint checks of a function that gets the slices of `records: table`.

import (
	"fmt"

	"weir/internal/connector/parquet/pqslice"
	"weir/internal/record/tableslice"
	"weir/internal/worker/callfilter"
	"weir/internal/worker/function"
	"weir/internal/worker/workerconfig"
	"weir/stream"
)

// slicesPerProcess is the capacity of such a function: one slice in the process, and one that waits for it.
const slicesPerProcess = 2

// CallsFunctionOnSlices reports whether a role is a function whose records are slices.
func (p *Plan) CallsFunctionOnSlices(name string) bool { return p.role(name).callsFunctionOnSlices() }

func (r *roleInfo) callsFunctionOnSlices() bool {
	return r.Function != nil && r.Records == tableslice.Framing
}

// sliceSettings returns the workerconfig.Config.Slices of a role.
func (p *Plan) sliceSettings(name string) *workerconfig.Slices {
	r := p.role(name)
	if !r.callsFunctionOnSlices() {
		return nil
	}
	backoff := stream.Backoff(r.Backoff)
	backoff.Max = max(backoff.Min, backoff.Max)
	return &workerconfig.Slices{Backoff: backoff, IgnoresOutages: r.Outage.IsOff, Open: pqslice.Open}
}

// lintTableFunction returns an error message if a function has a setting that does not work with the records that it gets.
func (p *Plan) lintTableFunction(name string) []string {
	r := p.role(name)
	if r.Function != nil && r.Function.Input != "" && r.Batch == nil && !r.callsFunctionOnSlices() {
		return []string{fmt.Sprintf("has input: %s, which needs many rows at a time: add batch: {lines: 1024}, or for Parquet set "+
			"records: table on the tap, and put only Python functions between them", r.Function.Input)}
	}
	if !r.callsFunctionOnSlices() {
		return nil
	}
	if conflict, remedy := p.tableConflictOf(name); conflict != "" {
		return []string{fmt.Sprintf("gets the slices of records: table, which cannot be combined with %s: %s", conflict, remedy)}
	}
	return nil
}

// tableConflictOf returns the first setting of a function that does not work with slices, and what to use instead.
func (p *Plan) tableConflictOf(name string) (conflict, remedy string) {
	const (
		useBlocks = "set records: block on the tap instead"
		useLines  = "set records: line on the tap instead"
	)
	r := p.role(name)
	input, hasInput := "input: "+r.Function.Input, r.Function.Input != ""
	picksColumns := callfilter.PickedFields(r.Body) != nil || !hasInput && callfilter.SingleField(r.Body) != ""
	switch {
	case function.IsJavaScript(r.Exec[0]):
		return "a JavaScript function", "use Python, or " + useBlocks
	case r.Function.TakesJSON:
		return "input: json", useBlocks
	case r.Remember != nil:
		return "remember", useBlocks
	case r.NonIdempotent():
		return "idempotent: false", useLines
	case r.Merge != nil:
		return "merge", "put the functions in a row with output: merge, or " + useLines
	case r.InputPath:
		return "input: path", "set input: arrow, or records: file on the tap"
	case r.OutputFiles:
		return "output: files", useLines
	case r.Accept != "":
		return "accept", "raise an exception in the function instead"
	case r.Rate > 0:
		return "rate", useLines
	case r.Document != nil && r.Document.Requires != nil:
		return "requires", "list the columns under columns on the tap instead"
	case r.Body != "" && !picksColumns:
		return "a body that does more than pick columns", "write it as '{text, ms}'"
	case hasInput && r.Threads > 1:
		return "both threads and " + input, "set procs instead of threads"
	case hasInput && r.Document != nil && r.Document.Under != "":
		return "both under and " + input, "return a column of structs instead"
	}
	for _, e := range p.index.In(name) {
		if key, isKeyed := p.index.Key(e); isKeyed && !key.IsForAssembly() {
			return "the key of " + e.String(), useLines
		}
	}
	return "", ""
}
