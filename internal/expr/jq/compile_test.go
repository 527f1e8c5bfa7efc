package jq

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"weir/internal/tier"
)

// TestCompiledTraversalAgreesWithGojq compares compiled filters that iterate over objects with the same filters run
// in the gojq interpreter. TestCompiledCodeAgreesWithGojq tolerates differences in member order. This test does
// not, because it iterates only over objects from the input, whose order is known.
func TestCompiledTraversalAgreesWithGojq(t *testing.T) {
	g := inputGenerator{rand.New(rand.NewPCG(*seed, 4))}
	for _, filter := range []string{
		`..`, `paths`, `paths(numbers)`, `.[]? |= [.]`, `del(.[]?[]? | strings)`, `(.. | numbers) |= [.]`, `del(.. | nulls)`, `(.. | strings) = 1`,
		`limit(3; ..)`, `[..] | sort, unique, group_by(type)`, `reduce .[]? as $v ([]; [$v] + .)`, `.. | tonumber?, (try fromjson catch 0)`,
	} {
		machines := []*Machine{newTestMachine(t, filter), newTestMachine(t, forceGojq+filter)}
		for range *numFilters / 10 {
			line := g.document()
			var results [2][]string
			for i, m := range machines {
				for _, v := range mustRun(t, m, line) {
					results[i] = append(results[i], marshal(decode(v)))
				}
			}
			if !slices.Equal(results[0], results[1]) {
				t.Fatalf("%s on %s\ngot  %s\nwant %s", filter, line, results[0], results[1])
			}
		}
	}
}

func TestInterpretedListsUncompiledSubexpressions(t *testing.T) {
	for filter, want := range map[string]string{
		`def f(g): g | sort; f(.a), (.b | tonumber?)`:  ``,
		`{a: (.a | transpose), b: (.b | transpose)}`:   `transpose`,
		`.n as $n | def f: $n; .a | bsearch(f) + 1`:    `bsearch(f)`,
		`def f(g): bsearch(g); {a: f(.a[]), b: f(.b)}`: `f((.a[])); f(.b)`,
		`def f: .a | f; [f]`:                           `f`,
		`[first(range(1e9))]`:                          `first(range(1e9))`,
		forceGojq + `.a`:                               forceGojq + `.a`,
	} {
		if got := strings.Join(newTestMachine(t, filter).program.Interpreted(), "; "); got != want {
			t.Errorf("%s: got %s, want %s", filter, got, want)
		}
	}
}

func TestInliningIsBounded(t *testing.T) {
	filter := "def f0: 1;"
	for i := range 60 {
		filter += fmt.Sprintf("def f%d: if . then f%d else f%[2]d end;", i+1, i)
	}
	if got := formatOutputs(mustRun(t, newTestMachine(t, filter+"f60"), "0")); got != "1" {
		t.Errorf("got %s", got)
	}
}

func TestGojqDecodesOnlyFieldsItReads(t *testing.T) {
	m := newTestMachine(t, `(try .a.x catch "a"), (try .b.x catch "b")`)
	if got := formatOutputs(mustRun(t, m, `{"a":1,"b":2,"c":3}`)); got != `"a" "b"` || marshal(m.codec.root) != `{"b":2}` {
		t.Errorf("got %s from %v", got, m.codec.root)
	}
}

func TestLargeVariableIsNotDecodedForEachItem(t *testing.T) {
	m := newTestMachine(t, `. as $all | map(label $out | $all[0]) | add`)
	if got := formatOutputs(mustRun(t, m, "["+strings.Repeat("1,", 499)+"1]")); got != "500" || !m.needsFallback {
		t.Errorf("got %s; left to gojq: %v", got, m.needsFallback)
	}
}

// TestFallbackIsSafeAtAnyPoint runs random compiled filters with small budgets, so that they request a fallback to
// gojq at many different points. An expression that exhausts its budget returns the absent Value, which no other
// code may then read. Runs that do finish must all give the same result.
func TestFallbackIsSafeAtAnyPoint(t *testing.T) {
	tier.Slow(t)
	g := inputGenerator{rand.New(rand.NewPCG(*seed, 5))}
	for range *numFilters / 3 {
		filter, line := g.filter("ACE"[g.IntN(3)], 2), g.document()
		m := newTestMachine(t, filter)
		compiled := m.program.filters[0].compiled
		results := map[string]bool{}
		for scratchLimit := 0; compiled != nil && scratchLimit < 2000; scratchLimit += 1 + scratchLimit/4 {
			_ = m.Load([]byte(line))
			m.guard.reset(t.Context(), 0)
			m.stack, m.needsFallback = m.stack[:0], false
			m.maxScratchLen, m.scanBudget, m.variableDecodeBudget = scratchLimit, int64(g.IntN(4000)), 1000
			// The codec has no source if no subexpression ran in gojq.
			if compiled.pushOutputs(m, m.document); !m.needsFallback && m.codec.inputText == nil {
				results[formatOutputs(m.stack)] = true
			}
			if len(m.members)+len(m.sortItems) > 0 || len(results) > 1 {
				t.Fatalf("%s on %s leaves %d members and %d items, and gives %v", filter, line, len(m.members), len(m.sortItems), results)
			}
		}
	}
}

func TestLoopOverIndexesDoesNotFallBack(t *testing.T) {
	m := newTestMachine(t, `.a[9], ([range(1; .a | length) as $i | .a[$i] - .a[$i - 1] + .b[$i] - .a[$i]] | unique), .a[8]`)
	for _, step := range []int{1, 100} {
		var items []string
		for i := range 5000 {
			items = append(items, fmt.Sprint(i*step))
		}
		line := fmt.Sprintf(`{"a":[%s],"b":[%[1]s]}`, strings.Join(items, ", "))
		if got := formatOutputs(mustRun(t, m, line)); got != fmt.Sprintf("%d [%d] %d", 9*step, step, 8*step) || m.needsFallback {
			t.Errorf("got %s; left to gojq: %v", got, m.needsFallback)
		}
	}
}
