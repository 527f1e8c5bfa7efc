package function

import (
	"encoding/json"
	"fmt"
)

// maxColumnsBytes limits the JSON of Columns. Linux allows 128 KiB for a variable.
const maxColumnsBytes = 120 << 10

// Columns tells a runner how to convert the JSON of typed rows. The zero value converts nothing.
type Columns struct {
	// Type is that of the function's argument, in the form of coltype.ValueTypes.
	Type any `json:"type"`
	// OnlyNumbers makes the runner convert only what JSON cannot carry: NaN, infinity, and the numbers of KeepsDigits. Without
	// it, a Python function gets its own value for each type.
	OnlyNumbers bool `json:"only_numbers"`
	// KeepsDigits makes the runner decode a number that a double would round as a Decimal, or with OnlyNumbers as a LongNumber.
	KeepsDigits bool `json:"keeps_digits"`
	// Results is set if a later function may get the results.
	Results *ResultTypes `json:"results,omitempty"`
	// Problem says why the types are unknown. The runner then fails to load.
	Problem string `json:"problem"`
}

// ResultTypes says where a runner may spell a NaN or an infinity as text. A later function takes that text for a number only
// where Type has a float, so elsewhere in the fields that reach such a function, the runner sends a buffer.
type ResultTypes struct {
	Fields []string `json:"fields"` // nil stands for the entire result
	Type   any      `json:"type"`   // in the form of coltype.ValueTypes
}

// UnknownColumns returns the Columns of a function whose types cannot be found.
func UnknownColumns(cause error) Columns {
	return Columns{Problem: fmt.Sprintf("the types of the Parquet columns are unknown (%v): "+
		"to pass the rows as plain JSON, set input: json on the function", cause)}
}

// Limited returns c, or UnknownColumns if c is too large for a runner.
func (c Columns) Limited() Columns {
	if text, _ := json.Marshal(c); len(text) > maxColumnsBytes { // These types cannot cause an error.
		return UnknownColumns(fmt.Errorf("their names and types exceed %d KiB; columns on the tap reads fewer", maxColumnsBytes>>10))
	}
	return c
}

// IsEmpty reports whether c leaves a runner nothing to do.
func (c Columns) IsEmpty() bool { return c.Type == nil && !c.KeepsDigits && c.Problem == "" }

// Environ returns the variables that pass c to a runner.
func (c Columns) Environ() []string {
	if c.IsEmpty() {
		return nil
	}
	text, _ := json.Marshal(c) // These types cannot cause an error.
	return []string{"WEIR_RUNNER_COLUMNS=" + string(text)}
}
