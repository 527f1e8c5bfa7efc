package function

import (
	"encoding/json"

	"weir/internal/record/docbuffer"
)

// PipeMarker starts the typed values that this process exchanges with its runners.
var PipeMarker = docbuffer.NewPipeMarker()

// Columns is what a function must know about the tables from which its rows come, and about the roles after it.
type Columns struct {
	// Spelling is that of the function's results, so that a value is written as its source writes it. 0 stands for Python's.
	Spelling docbuffer.Spelling `json:"spelling,omitempty"`
	// KeepsDigits makes the runner decode a JSON number that a double would round as a LongNumber. After Parquet, Python gets a
	// Decimal instead, unless it has `input: json`.
	KeepsDigits bool `json:"keeps_digits"`
	// DropsTypes means that no later role uses typed values, so that the results have their JSON instead.
	DropsTypes bool `json:"drops_types,omitempty"`
}

// RoundsNoNumber reports whether a Python function gets each number exactly, so that a merge has no digits to restore.
func (c Columns) RoundsNoNumber() bool { return c.KeepsDigits && c.Spelling == docbuffer.AsParquet }

// Environ returns the variables that pass c to a runner.
func (c Columns) Environ() []string {
	if c == (Columns{}) {
		return nil
	}
	text, _ := json.Marshal(map[string]bool{ // cannot fail
		"keeps_digits": c.KeepsDigits, "drops_types": c.DropsTypes, "is_parquet": c.Spelling == docbuffer.AsParquet,
	})
	return []string{"WEIR_RUNNER_COLUMNS=" + string(text)}
}
