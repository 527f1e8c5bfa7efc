package pattern

import (
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"weir/internal/tier"
)

const accessLine = `10.0.169.162 - - [01/Oct/2026:12:00:00 +0000] "GET /api/v1/items/137 HTTP/1.1" 500 8271 "-" "Mozilla/5.0 (X11; Linux) Firefox/131.0"`

// commonPatterns are patterns of the kinds that users write, to be searched in accessLine.
var commonPatterns = map[string]string{
	"fields":  `^(\S+) \S+ \S+ \[([^\]]+)\] "(\w+) (\S+)[^"]*" (\d+) (\d+)`,
	"lazy":    `^(.*?) .*?\[(.*?)\] "(.*?)" (\d{3})`,
	"greedy":  `(.*) "(.*)" (\d+) (.*)`,
	"address": `\b(\d{1,3}\.){3}\d{1,3}\b`,
	"words":   `(?i)(bot|spider|firefox)/`,
	"absent":  `\w+@\w+\.com`,
	"end":     `[0-9.]+"$`,
}

// checkAgainstRegexp compares the results of TryFindAll and Find with those of package regexp.
func checkAgainstRegexp(t testing.TB, m *Matcher, text []byte) {
	t.Helper()
	if m.pattern.CheckWordBoundaries(text) != nil { // Package regexp is no reference for \b in such a text.
		return
	}
	if all, ok := m.TryFindAll(text, math.MaxInt); ok {
		// Package regexp omits an empty match that ends where the previous match ends, so remove those.
		got := slices.CompactFunc(slices.Collect(slices.Chunk(all, len(m.captures))), func(a, b []int) bool { return a[1] == b[1] })
		if want := m.pattern.FindAllSubmatchIndex(text, -1); !slices.EqualFunc(got, want, slices.Equal) {
			t.Fatalf("all of %#q in %.200q: got %v, want %v", m.pattern, text, got, want)
		}
	}
	got, err := m.Find(t.Context(), text)
	if want := m.pattern.FindSubmatchIndex(text); err != nil || !slices.Equal(got, want) {
		t.Fatalf("%#q in %.200q: got %v, %v; want %v", m.pattern, text, got, err, want)
	}
}

func newTestMatcher(t testing.TB, text string) *Matcher {
	t.Helper()
	p, err := Compile(text)
	if err != nil {
		t.Fatal(err)
	}
	return p.NewMatcher()
}

var (
	atoms = strings.Fields(`a a b ab k é € aé . . (?s:.) \w \W \S \s \d \n [ab] [^a] [^é] [aé] \pL \x{fffd} a\x{fffd} [^\x00-\x7f] [^\s\S] ` +
		`(?i:k) (?i:aÉ) ^ $ (?m:^) (?m:$) \b \B (?:)`)
	quantifiers = strings.Fields(`* + ? * + ? *? +? ?? {0} {1} {2} {2,} {0,2} {1,3} {1,2}? {2,}? {0,}`)
	characters  = strings.Split("a,a,a,b,b,A,k,\u212a,1, ,\n,é,É,€,😀,\ufffd,\xff,\xc3,\xa9,\xe2\x82,\xed\xa0\x80", ",")
)

func randomPattern(random *rand.Rand, depth int) string {
	if depth == 0 {
		return atoms[random.IntN(len(atoms))]
	}
	part := func() string { return randomPattern(random, max(0, depth-1-random.IntN(2))) }
	switch random.IntN(6) {
	case 0:
		return "(" + part() + ")"
	case 1:
		return "(?:" + part() + "|" + part() + ")"
	case 2, 3:
		return "(?:" + part() + ")" + quantifiers[random.IntN(len(quantifiers))]
	}
	return part() + part()
}

func TestMatcherAgreesWithRegexp(t *testing.T) {
	tier.Slow(t)
	const patterns, texts = 10_000, 12
	random := rand.New(rand.NewPCG(1, 2))
	backtracked := 0
	for range patterns {
		m := newTestMatcher(t, randomPattern(random, 1+random.IntN(6)))
		for length := range texts {
			var text []byte
			variety := 1 + random.IntN(len(characters))
			for range length {
				text = append(text, characters[random.IntN(variety)]...)
			}
			checkAgainstRegexp(t, m, text)
			if m.stepsLeft >= 0 {
				backtracked++
			}
		}
	}
	if backtracked < patterns*texts/2 {
		t.Errorf("only %d searches did without package regexp", backtracked)
	}
}

func TestCommonPatternsStayInBudgetWithoutAllocating(t *testing.T) {
	text := []byte(accessLine)
	for name, pattern := range commonPatterns {
		m := newTestMatcher(t, pattern)
		checkAgainstRegexp(t, m, text)
		if allocs := testing.AllocsPerRun(5, func() { m.TryFindAll(text, math.MaxInt) }); allocs > 0 || m.stepsLeft < 0 {
			t.Errorf("%s: %v allocations, %d steps left", name, allocs, m.stepsLeft)
		}
	}
}

func TestCostlySearchesFallBackToRegexp(t *testing.T) {
	text := []byte(strings.Repeat("a", 2*maxChoicePoints) + "!ab")
	for _, pattern := range []string{`(a+)+b`, `(a|aa)+b`, `aa*b`, `aa*?b`, `a*a*a*b`, `(a)*`, `(a*)*`} {
		m := newTestMatcher(t, pattern)
		checkAgainstRegexp(t, m, text)
		if _, ok := m.TryFindAll(text, math.MaxInt); ok || len(m.choicePoints) > maxChoicePoints {
			t.Errorf("%s: %d steps left, %d choices", pattern, m.stepsLeft, len(m.choicePoints))
		}
	}
}

func FuzzMatcher(f *testing.F) {
	for _, pattern := range commonPatterns {
		f.Add(pattern, []byte(accessLine))
	}
	for _, atom := range atoms {
		f.Add("("+atom+")+?|b*", []byte(strings.Join(characters, "")))
	}
	f.Fuzz(func(t *testing.T, pattern string, text []byte) {
		if p, err := Compile(pattern); err == nil && p.IsCheap(int64(len(text))*int64(len(text))) {
			checkAgainstRegexp(t, p.NewMatcher(), text)
		}
	})
}

func BenchmarkFind(b *testing.B) {
	text := []byte(accessLine)
	for name, pattern := range commonPatterns {
		m := newTestMatcher(b, pattern)
		b.Run(name+"/matcher", func(b *testing.B) {
			for b.Loop() {
				_, _ = m.Find(b.Context(), text)
			}
		})
		b.Run(name+"/regexp", func(b *testing.B) {
			for b.Loop() {
				m.pattern.FindSubmatchIndex(text)
			}
		})
	}
}
