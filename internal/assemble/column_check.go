package assemble

// A function gets the types of the first files only. The reader of each Parquet file therefore checks that the function would
// have got the same types, had that file been among them.

import (
	"fmt"
	"maps"
	"reflect"
	"slices"
	"sync"

	"weir/internal/connector"
	"weir/internal/connector/text"
	"weir/internal/plan"
	"weir/internal/worker/function"
	"weir/stream"
)

// typeCheck returns the check for the files or slices that the role reads, or nil if no function gets their rows.
func (b *roleBuilder) typeCheck() text.TypeCheck {
	var checks []text.TypeCheck
	for _, name := range slices.Sorted(maps.Keys(b.plan.Downstream(b.name))) {
		if b.plan.NeedsColumnTypes(name) {
			checks = append(checks, newTypeCheck(b.plan, name, b.plan.Kind(b.name) == plan.KindTap))
		}
	}
	if checks == nil {
		return nil
	}
	return func(file string, schema []byte, hasInexactValue bool) (err error) {
		for i := 0; i < len(checks) && err == nil; i++ {
			err = checks[i](file, schema, hasInexactValue)
		}
		return err
	}
}

// newTypeCheck returns the check for one function. Only `input: python` needs types for ordinary values, and only those of a tap.
func newTypeCheck(p *plan.Plan, role string, isOfTap bool) text.TypeCheck {
	describe := func(maxFiles int) func() ([]connector.InputTable, error) {
		return sync.OnceValues(func() ([]connector.InputTable, error) { return describeInputs(p, role, maxFiles) })
	}
	samples := []func() ([]connector.InputTable, error){describe(connector.MaxDescribedFiles)}
	if !p.Endless() { // Most files are like the first. With unbounded input, a later look would also see later files.
		samples = slices.Insert(samples, 0, describe(1))
	}
	return func(file string, schema []byte, hasInexactValue bool) error {
		isNeeded := hasInexactValue || isOfTap && p.File().Roles[role].TakesValues()
		if !isNeeded {
			if p.Endless() {
				_, _ = samples[0]() // The first value that needs the types reports the error.
			}
			return nil
		}
		for _, sample := range samples {
			inputs, err := sample()
			if err != nil {
				return &stream.ConfigError{Err: fmt.Errorf("role %s: %s", role, function.UnknownColumns(err).Problem)}
			}
			known := argumentColumns(p, role, inputs)
			needed := argumentColumns(p, role, append(slices.Clip(inputs), connector.InputTable{Name: file, Schema: schema}))
			if !hasInexactValue { // Ordinary numbers need no more digits.
				needed.KeepsDigits, needed.OnlyNumbers = known.KeepsDigits, known.OnlyNumbers
			}
			if known.Problem != "" || reflect.DeepEqual(known, needed) { // A function with a problem does not start.
				return nil
			}
		}
		return &stream.ConfigError{Err: fmt.Errorf(unknownTypeFormat, file, role, connector.MaxDescribedFiles)}
	}
}

const unknownTypeFormat = "%s has a column whose type role %s does not know, because a function takes its types at its start, from " +
	"the first %d files, and with watch only if they are named *.parquet: run again if the file is new, or else leave the column " +
	"out with columns on the tap, set records: table there for Python, or set input: json on the function to get dates and NaN as text"
