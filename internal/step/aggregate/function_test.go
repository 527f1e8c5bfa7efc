package aggregate

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"

	"weir/internal/expr/jq"
)

// aggregateLines aggregates lines as a single block, and returns the rows.
func aggregateLines(t *testing.T, a *Aggregate, lines ...string) string {
	t.Helper()
	var rows strings.Builder
	if err := a.Reduce(t.Context(), bytes.NewReader(combineLines(t, a.NewCombiner(), lines...)), &rows, ""); err != nil {
		t.Fatal(err)
	}
	return rows.String()
}

// runJQ returns the outputs of a filter, one per line.
func runJQ(t *testing.T, filter, input string) string {
	t.Helper()
	program, err := jq.Compile(filter)
	if err != nil {
		t.Fatal(err)
	}
	m := program.NewMachine(0)
	if err := m.Load([]byte(input)); err != nil {
		t.Fatal(err)
	}
	values, err := m.Run(t.Context(), 0)
	if err != nil {
		t.Fatal(err)
	}
	var out []byte
	for _, v := range values {
		out = append(v.AppendKey(out), '\n')
	}
	return string(out)
}

func TestFunctions(t *testing.T) {
	for _, c := range []struct{ name, into, lines, want string }{
		{"no values", "d=distinct(.);q=quantile(0.5;.);t=top(2;.;1);lo=min_by(.;1);c=collect(.)", "null", `{"d":0,"q":null,"t":[],"lo":null,"c":[]}`},
		{"equal values count once", "d=distinct(.)", `1 1.0 "1" "\u0031" {"a":1,"b":2} {"b":2.0,"a":1} false`, `{"d":4}`},
		{"collect sorts, and keeps repeats and spellings", "c=collect(.)", `[10] 1.0 [9] 1 "a" 1`, `{"c":[1,1,1.0,"a",[9],[10]]}`},
		{"a document loses its tabs", "c=collect(.);hi=max_by(.;.)", "[1,\t2]", `{"c":[[1,2]],"hi":[1,2]}`},
		{"values break ties", "t=top(3;.[0];.[1]);lo=min_by(.[0];.[1]);hi=max_by(.[0];.[1])", "[2,9] [1,10] [2,10] [1,9] [2,9]",
			`{"t":[10,9,9],"lo":9,"hi":10}`},
		{"a null value is kept", "hi=max_by(.k;.v)", `{"k":1,"v":1} {"k":2}`, `{"hi":null}`},
		{"several outputs", "t=top((3);.[];1,2)", "[5,6]", `{"t":[2,1,2]}`},
		{"semicolons within filters", `hi=max_by(def f: sub(";";"\(1)"); f;";"+.)`, `"a;" "b;"`, `{"hi":";b;"}`},
		{"round quantiles", "a=quantile(0;.);b=quantile(0.4;.);c=quantile(0.41;.);d=quantile(0.8;.);e=quantile(1;.)", "250 -0.5 0 97 1e300",
			`{"a":-0.5,"b":0,"c":97,"d":250,"e":1e+300}`},
	} {
		if got := aggregateLines(t, mustCompile(t, "", c.into), strings.Split(c.lines, " ")...); got != c.want+"\n" {
			t.Errorf("%s: got %swant %s", c.name, got, c.want)
		}
	}
}

func TestCompileRejectsBadCalls(t *testing.T) {
	for expr, want := range map[string]FieldError{
		"top(3; .a)":         {Offset: 9, Text: "such as top(3; .ms; .url)"},
		"top(0; .a; .b)":     {Offset: 4, Text: "from 1 to 10000"},
		"top(10001; .a; .b)": {Offset: 4, Text: "from 1 to 10000"},
		"top(.n; .a; .b)":    {Offset: 4, Text: "a whole number"},
		"quantile(95; .a)":   {Offset: 9, Text: "from 0 to 1"},
		"quantile(0.5, .a)":  {Offset: 16, Text: "such as quantile(0.95; .ms)"},
		"max_by(.a; )":       {Offset: 10, Text: "filter is missing"},
		"max_by(]; .b)":      {Offset: 7, Text: "]"},
		"max_by(.a; .b; .c)": {Offset: 13, Text: ";"},
	} {
		_, err := Compile(Spec{Into: []Field{{"a", expr}}})
		if e, ok := errors.AsType[*FieldError](err); !ok || e.Offset != want.Offset || !strings.Contains(e.Text, want.Text) {
			t.Errorf("%s: got %#v, want %#v", expr, err, want)
		}
	}
}

func TestAddRejectsBadValues(t *testing.T) {
	for call, want := range map[string]string{
		`quantile(0.5; "1")`:             "needs a number",
		`quantile(0.5; 1e301)`:           "a magnitude from 1e-300 to 1e+300",
		`distinct("x" * 70000)`:          "longer than 64 KiB",
		`collect("x" * 70000)`:           "longer than 64 KiB",
		`max_by(1; "x" * 70000)`:         "at most 65536",
		`top(10000; 1; "x" * 2000)`:      "at most 1676",
		`top(1; range(600); range(600))`: "more than 262144 values",
	} {
		c := mustCompile(t, "", "n=count;a="+call).NewCombiner()
		if err := c.Add(t.Context(), []byte("0")); err == nil || !strings.Contains(err.Error(), want) || len(c.Flush(nil)) > 0 {
			t.Errorf("%s: got %v, want %s and no partial", call, err, want)
		}
	}
}

func randomJSON(r *rand.Rand, depth int) string {
	var parts []string
	switch r.IntN(3 + 2*min(depth, 1)) {
	case 0:
		return []string{"null", "false", "true", "1", "1.0", "-0", "1e2", `"!"`}[r.IntN(8)]
	case 1:
		return fmt.Sprint(float64(r.IntN(200)-100) / 8)
	case 2:
		return randomString(r)
	case 3:
		for range r.IntN(3) {
			parts = append(parts, randomJSON(r, depth-1))
		}
		return "[" + strings.Join(parts, ", ") + "]"
	}
	for range r.IntN(4) {
		parts = append(parts, fmt.Sprintf(`"%c": %s`, 'a'+r.IntN(3), randomJSON(r, depth-1)))
	}
	return "{" + strings.Join(parts, ",") + "}"
}

// allFunctions aggregates lines of the form {k, v, n}. allFunctionsInJQ computes the same row from an array of them.
const (
	allFunctions     = "n=count;d=distinct(.v);c=collect(.v);e=distinct(.k);t=top(5;.k;.v);lo=min_by(.k;.v);hi=max_by(.k;.v);q=quantile(0.5;.n)"
	allFunctionsInJQ = `(map(select(.k != null) | [.k, .v]) | sort | map(.[1])) as $ranked | {
		n: length, d: (map(.v | values) | unique | length), c: (map(.v | values) | sort), e: (map(.k | values) | unique | length),
		t: ($ranked | reverse | .[:5]), lo: $ranked[0], hi: $ranked[-1], q: (map(.n) | sort | .[(length / 2 | ceil) - 1])}`
)

// checkModel checks that random lines produce the same rows as a reference implementation in jq, and identical bytes
// however they are divided into blocks.
func checkModel(t *testing.T, a *Aggregate, model string, seed uint64) (lines []string, rows string) {
	t.Helper()
	r := rand.New(rand.NewPCG(seed, 0))
	for range 120 {
		lines = append(lines, fmt.Sprintf(`{"g":%d,"time":%d,"k":%s,"v":%s,"n":%d}`,
			r.IntN(3), r.IntN(200)-100, randomJSON(r, int(seed%3)), randomJSON(r, 2), r.IntN(40)-20))
	}
	rows = aggregateLines(t, a, lines...)
	got := runJQ(t, ".[]", "["+strings.ReplaceAll(strings.TrimSpace(rows), "\n", ",")+"]")
	if want := runJQ(t, model, "["+strings.Join(lines, ",")+"]"); got != want {
		t.Fatalf("seed %d: got\n%.2000s\nwant\n%.2000s", seed, got, want)
	}
	if got := aggregateInRandomBlocks(t, r, a, lines); got != rows {
		t.Fatalf("seed %d: divided:\n%.2000s\nin one block:\n%.2000s", seed, got, rows)
	}
	return lines, rows
}

func TestFunctionsAgreeWithJQ(t *testing.T) {
	for seed := range uint64(20) {
		checkModel(t, mustCompile(t, "g=.g", allFunctions), "group_by(.g)[] | {g: .[0].g} + ("+allFunctionsInJQ+")", seed)
	}
}

func TestQuantilesAreWithinOnePercent(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 0))
	for range 20_000 {
		want := (r.Float64() - 0.5) * math.Pow(10, float64(r.IntN(580)-290)/float64(1+r.IntN(50)))
		d, _ := parseDecimal(fmt.Append(nil, want), maxDigits)
		bucket, ok := bucketOf(d)
		got, err := strconv.ParseFloat(string(appendBucketValue(nil, bucket)), 64)
		if !ok || err != nil || math.Abs(got/want-1) >= 0.01 {
			t.Fatalf("%v became %v: %v", want, got, err)
		}
	}
}

func TestLargeGroupIsChunkedAndSpilled(t *testing.T) {
	a := mustCompile(t, "", "n=count;d=distinct(range(.; . + 30000));t=top(10000; range(30000; 0; -1); 1);s=sum(.)")
	partials := slices.Concat(combineLines(t, a.NewCombiner(), "0"), combineLines(t, a.NewCombiner(), "20000"))
	for line := range bytes.Lines(partials) {
		if len(line) > partialChunkBytes+100 {
			t.Fatalf("a partial has %d bytes", len(line))
		}
	}
	r := a.newReducer(1<<19, t.TempDir(), maxFanIn)
	var rows strings.Builder
	runs := 0
	err := r.reduce(t.Context(), io.MultiReader(bytes.NewReader(partials), readerFunc(func() { runs = len(r.spill.runs) })), &rows)
	if want := `{"n":2,"d":50000,"t":[` + strings.Repeat("1,", 9999) + `1],"s":20000}` + "\n"; err != nil || rows.String() != want || runs < 3 {
		t.Errorf("got %.60s from %d runs: %v", &rows, runs, err)
	}
}

func TestCollectEnforcesSizeLimit(t *testing.T) {
	a := mustCompile(t, "k=.", `all=collect("x" * 60000)`)
	partial := combineLines(t, a.NewCombiner(), "7")
	fit := maxArrayBytes / 60003
	if err := a.Reduce(t.Context(), bytes.NewReader(bytes.Repeat(partial, fit)), io.Discard, ""); err != nil {
		t.Error(err)
	}
	err := a.Reduce(t.Context(), bytes.NewReader(bytes.Repeat(partial, fit+1)), io.Discard, "")
	if e, ok := errors.AsType[*LimitError](err); !ok || !strings.HasPrefix(e.Error(), `the group {"k":7} has more than 16 MiB in all,`) {
		t.Errorf("got %v", err)
	}
}

// FuzzStates checks that arbitrary states with a valid checksum are either printed or rejected as corrupt.
func FuzzStates(f *testing.F) {
	a := mustCompile(f, "", allFunctions)
	partial := combineLines(f, a.NewCombiner(), `{"k":1,"v":{"a":["b\n"]},"n":3}`, `{"k":1,"v":-2,"n":0}`)
	f.Add(partial[len("*\t") : len(partial)-checksumBytes-1])
	f.Fuzz(func(t *testing.T, states []byte) {
		line := append([]byte("*\t"), states...)
		line = append(a.appendChecksum(line, line), '\n')
		if err := a.Reduce(t.Context(), bytes.NewReader(bytes.Repeat(line, 2)), io.Discard, ""); err != nil && !errors.Is(err, errCorruptState) {
			t.Fatal(err)
		}
	})
}

func FuzzCall(f *testing.F) {
	f.Add(`top(3; sub(";"; "\(1)"); {id})`)
	f.Add("quantile(0.95; .ms)")
	f.Fuzz(func(t *testing.T, expr string) {
		_, err := Compile(Spec{Into: []Field{{"a", expr}}})
		if e, ok := errors.AsType[*FieldError](err); err != nil && (!ok || e.Offset < 0 || e.Offset > len(expr)) {
			t.Fatalf("%#v", err)
		}
	})
}
