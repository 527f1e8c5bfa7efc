package main

import (
	"strings"
	"testing"
)

func TestJobFailsWhenToolResultsDiffer(t *testing.T) {
	printingTool := func(text string) tool { return tool{name: text, program: "sh", command: "printf '" + text + "' >out"} }
	for other, want := range map[string]string{
		`{"b": 2}\n{"c": 3, "a": 1}\n`:      "",
		`{"b":2}\n{"c":4,"a":1}\n`:          "is not that of",
		`{"b":2}\n{"b":2}\n{"a":1,"c":3}\n`: "is not that of",
		`{"b":2}\n{"a":1,\n`:                "line 2 of the result",
		``:                                  "has no result",
	} {
		j := benchJob{name: "test", isJSON: true, tools: []tool{printingTool(`{"a":1,"c":3}\n{"b":2}\n`), printingTool(other)}}
		if _, err := j.run(t.Context(), t.TempDir(), 1); (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", other, err, want)
		}
	}
}

func TestRatioSummaryReportsMeanAndWorst(t *testing.T) {
	var s ratioSummary
	s.add("slow", 4)
	s.add("fast", 0.0625)
	want := `Beside DuckDB on 2 jobs: geometric mean 0.50 (target 0.8), worst 4.00 on "slow" (target 2: missed).`
	if got := s.String(); got != want {
		t.Errorf("got %s\nwant %s", got, want)
	}
}
