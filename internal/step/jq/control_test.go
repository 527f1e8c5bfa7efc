package jq

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"weir/internal/tier"
)

// TestCompiledCodeAgreesWithGojq excuses filters that iterate over objects. For those of the input, the interpreter knows the order.
func TestTraversalsAgreeWithTheInterpreter(t *testing.T) {
	g := generator{rand.New(rand.NewPCG(*seed, 4))}
	for _, filter := range []string{
		`..`, `paths`, `paths(numbers)`, `.[]? |= [.]`, `del(.[]?[]? | strings)`, `(.. | numbers) |= [.]`, `del(.. | nulls)`, `(.. | strings) = 1`,
		`limit(3; ..)`, `[..] | sort, unique, group_by(type)`, `reduce .[]? as $v ([]; [$v] + .)`, `.. | tonumber?, (try fromjson catch 0)`,
	} {
		machines := []*Machine{machine(t, filter), machine(t, inGojq+filter)}
		for range *drawn / 10 {
			line := g.document()
			var results [2][]string
			for i, m := range machines {
				for _, v := range run(t, m, line) {
					results[i] = append(results[i], marshal(decode(v)))
				}
			}
			if !slices.Equal(results[0], results[1]) {
				t.Fatalf("%s on %s\ngot  %s\nwant %s", filter, line, results[0], results[1])
			}
		}
	}
}

func TestInterpretedParts(t *testing.T) {
	for filter, want := range map[string]string{
		`def f(g): g | sort; f(.a), (.b | tonumber?)`:  ``,
		`{a: (.a | transpose), b: (.b | transpose)}`:   `transpose`,
		`.n as $n | def f: $n; .a | bsearch(f) + 1`:    `bsearch(f)`,
		`def f(g): bsearch(g); {a: f(.a[]), b: f(.b)}`: `f((.a[])); f(.b)`,
		`def f: .a | f; [f]`:                           `f`,
		`[first(range(1e9))]`:                          `first(range(1e9))`,
		inGojq + `.a`:                                  inGojq + `.a`,
	} {
		if got := strings.Join(machine(t, filter).program.Interpreted(), "; "); got != want {
			t.Errorf("%s: got %s, want %s", filter, got, want)
		}
	}
}

func TestInliningIsBounded(t *testing.T) {
	filter := "def f0: 1;"
	for i := range 60 {
		filter += fmt.Sprintf("def f%d: if . then f%d else f%[2]d end;", i+1, i)
	}
	if got := printed(run(t, machine(t, filter+"f60"), "0")); got != "1" {
		t.Errorf("got %s", got)
	}
}

func TestTheInterpreterDecodesOnlyWhatItReads(t *testing.T) {
	m := machine(t, `(try .a.x catch "a"), (try .b.x catch "b")`)
	if got := printed(run(t, m, `{"a":1,"b":2,"c":3}`)); got != `"a" "b"` || marshal(m.codec.root) != `{"b":2}` {
		t.Errorf("got %s from %v", got, m.codec.root)
	}
}

func TestALargeVariableIsNotDecodedForEachItem(t *testing.T) {
	m := machine(t, `. as $all | map(label $out | $all[0]) | add`)
	if got := printed(run(t, m, "["+strings.Repeat("1,", 499)+"1]")); got != "500" || !m.odd {
		t.Errorf("got %s; left to gojq: %v", got, m.odd)
	}
}

// Compiled code that runs out of room makes no value, which nothing may then read.
func TestGivingUpIsSafeAtAnyPoint(t *testing.T) {
	tier.Slow(t)
	g := generator{rand.New(rand.NewPCG(*seed, 5))}
	for range *drawn / 3 {
		filter, line := g.filter("ACE"[g.IntN(3)], 2), g.document()
		m := machine(t, filter)
		compiled := m.program.filters[0].compiled
		results := map[string]bool{}
		for room := 0; compiled != nil && room < 2000; room += 1 + room/4 {
			_ = m.Load([]byte(line))
			m.guard.reset(t.Context(), 0)
			m.stack, m.odd = m.stack[:0], false
			m.scratchMax, m.searchLeft, m.variablesLeft = room, int64(g.IntN(4000)), 1000
			if compiled.push(m, m.document); !m.odd && m.codec.source == nil {
				results[printed(m.stack)] = true
			}
			if len(m.members)+len(m.ranked) > 0 || len(results) > 1 {
				t.Fatalf("%s on %s leaves %d members and %d items, and gives %v", filter, line, len(m.members), len(m.ranked), results)
			}
		}
	}
}

func TestALoopOverIndicesStaysCompiled(t *testing.T) {
	m := machine(t, `.a[9], ([range(1; .a | length) as $i | .a[$i] - .a[$i - 1] + .b[$i] - .a[$i]] | unique), .a[8]`)
	for _, step := range []int{1, 100} {
		var items []string
		for i := range 5000 {
			items = append(items, fmt.Sprint(i*step))
		}
		line := fmt.Sprintf(`{"a":[%s],"b":[%[1]s]}`, strings.Join(items, ", "))
		if got := printed(run(t, m, line)); got != fmt.Sprintf("%d [%d] %d", 9*step, step, 8*step) || m.odd {
			t.Errorf("got %s; left to gojq: %v", got, m.odd)
		}
	}
}
