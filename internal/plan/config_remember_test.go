package plan

import "testing"

func TestOutputsNameTheirCacheEntryIfTheyCanFail(t *testing.T) {
	for next, cannotFail := range map[string]bool{
		"{sink: {file: out.jsonl}}":           true,
		"{sink: {file: out.csv, csv: true}}":  false,
		"{sink: {file: out.parquet}}":         false,
		"{sink: {file: 'out/{input}'}}":       false,
		"{sink: {directory: out}}":            false,
		"{sink: {http: 'http://localhost/'}}": false,
	} {
		file := mustParse(t, `pipeline: p
graph: in -> work -> next
roles:
  in: {tap: {file: in.jsonl}}
  work: {exec: [cat], remember: true}
  next: `+next)
		if got := New(file, RunMode{DataDir: true}).responseCacheConfig("work").OutputsCannotFail; got != cannotFail {
			t.Errorf("before %s: got %t, want %t", next, got, cannotFail)
		}
	}
}
