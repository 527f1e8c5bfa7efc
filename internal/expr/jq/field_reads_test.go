package jq

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"weir/internal/tier"
)

// TestReadsListsAllNeededFields generates random filters. Whenever Program.Reads knows which fields a filter needs,
// the filter must give the same outputs and errors for a line that is reduced to those fields.
func TestReadsListsAllNeededFields(t *testing.T) {
	tier.Slow(t)
	leaves := strings.Fields(`.a .b ."c" .["d"] .e? .d.b .d[] .none {a} {"b"} 1 "b" null empty . .[] .[0] .. length keys tojson @json error`)
	forms := []string{
		`X | X`, `X | X`, `X, X`, `X + X`, `X * X`, `X == X`, `X // X`, `X and X`, `select(X)`, `select(X) | X`, `select(X).a`, `[X]`, `-X`,
		`X?`, `X[X]`, `X[X:]`, `X[]`, `X."\(X)"`, `"\(X)"`, `{e: X, c: X}`, `{X: 1, e: 2, c: 3}`, `{e: X} + {c: X}`, `has(X)`, `X | map(X)`,
		`X as $v | X, {$v}`, `X as {a: $v} | $v`, `try X catch X`, `if X then X end`, `if X then X elif X then X else X end`,
		`X | .c = 1`, `def select(f): .c; select(X)`, `reduce X as $v (X; X)`,
	}
	rng := rand.New(rand.NewPCG(1, 2))
	var expand func(depth int) string
	expand = func(depth int) string {
		if depth == 0 {
			return leaves[rng.IntN(len(leaves))]
		}
		text := forms[rng.IntN(len(forms))]
		for strings.Contains(text, "X") {
			text = strings.Replace(text, "X", "("+expand(rng.IntN(depth))+")", 1)
		}
		return text
	}
	fullLine := []byte(`{"a":1, "b":"b","c":[1,2],"d":{"b":2,"1":3},"e":false,"unread":0}`)
	known := 0
	for range 3000 {
		text := expand(1 + rng.IntN(3))
		p, err := Compile(text)
		if err != nil {
			t.Fatalf("%s: %v", text, err)
		}
		reads := p.Reads()
		if !reads.Known {
			continue
		}
		known++
		members := p.Project(reads.Fields)
		m := p.NewMachine(0)
		run := func(line []byte) string {
			if err := m.Load(line); err != nil {
				t.Fatalf("%s: %s: %v", text, line, err)
			}
			values, err := m.Run(t.Context(), 0)
			result := fmt.Appendln(nil, len(values), err)
			for i := 0; i < len(values) && !reads.Passes; i++ {
				result = values[i].AppendJSON(result)
			}
			return string(result)
		}
		want := run(fullLine)
		if got := run(members.Append(nil, m)); got != want {
			t.Fatalf("%s with only %q gives %s, want %s", text, reads.Fields, got, want)
		}
	}
	if known < 500 {
		t.Errorf("the reads of only %d filters are known", known)
	}
}
