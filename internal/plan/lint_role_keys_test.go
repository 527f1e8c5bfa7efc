package plan

import (
	"fmt"
	"strings"
	"testing"
)

func TestCapacityWithoutEffectIsReported(t *testing.T) {
	for settings, want := range map[string]string{
		"mode: frame, procs: 1":                     "",
		"mode: frame, procs: 1, idempotent: false":  "idempotent: false",
		"mode: line, idempotent: false":             "idempotent: false",
		"mode: frame, procs: 10, idempotent: false": "",
		"mode: frame, order: source":                "ordered role",
		"mode: each, procs: 2":                      "mode: each",
		"mode: each":                                "",
	} {
		f := mustParse(t, "pipeline: p\ngraph: in -> work -> out\nroles:\n  in: {tap: stdin}\n  out: {sink: stdout}\n"+
			"  work: {exec: [cat], capacity: 10, "+settings+"}\n")
		_, got, isReported := strings.Cut(fmt.Sprint(New(f, RunMode{}).Lint()), "warning: role work has capacity: 10")
		if isReported != (want != "") || !strings.Contains(got, want) {
			t.Errorf("%s: got %q, want %q", settings, got, want)
		}
	}
}
