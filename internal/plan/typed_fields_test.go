package plan

import (
	"testing"

	"weir/internal/connector"
)

// A stored response of release 0.13.0 has a timestamp as a string, which must not turn its column into text.
func TestStoredResponsesDoNotOutrankTheTypesOfTheInput(t *testing.T) {
	for keys, want := range map[string]connector.RowOrigin{"": connector.RowsFromPython, ", remember: true": connector.RowsFromJSON} {
		text := "pipeline: p\ngraph: in -> work -> out\nroles:\n  in: {tap: {file: in.parquet}}\n" +
			"  work: {function: 'f.py:f'" + keys + "}\n  out: {sink: {file: out.parquet}}\n"
		if got := New(mustParse(t, text), RunMode{}).RowOriginOf("out"); got != want {
			t.Errorf("with %q, the origin is %v, want %v", keys, got, want)
		}
	}
}
