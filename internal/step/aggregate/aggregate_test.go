package aggregate

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"testing/iotest"
)

// parseFields parses "name=expr;name=expr". A part without a name is another argument of the previous expression.
func parseFields(text string) (all []Field) {
	for field := range strings.SplitSeq(text, ";") {
		if name, expr, ok := strings.Cut(field, "="); ok {
			all = append(all, Field{name, expr})
		} else if len(all) > 0 {
			all[len(all)-1].Expr += ";" + field
		}
	}
	return all
}

func mustCompile(t testing.TB, by, into string) *Aggregate {
	t.Helper()
	a, err := Compile(Spec{By: parseFields(by), Into: parseFields(into)})
	if err != nil {
		t.Fatal(err)
	}
	return a
}

func combineLines(t testing.TB, c *Combiner, lines ...string) []byte {
	t.Helper()
	for _, line := range lines {
		if err := c.Add(t.Context(), []byte(line)); err != nil {
			t.Fatalf("%s: %v", line, err)
		}
	}
	return c.Flush(nil)
}

// newSpillingReducer returns a reducer that spills after each partial.
func newSpillingReducer(a *Aggregate, dir string) *reducer {
	return a.newReducer(0, dir, 3)
}

func TestReduceProducesExpectedRows(t *testing.T) {
	for _, c := range []struct{ name, by, into, lines, want string }{
		{"nulls are passed over", "k=.k", "n=count;c=count(.v);s=sum(.v);lo=min(.v);m=mean(.v)",
			`{"k":"a","v":1} {"k":"a","v":2} {"k":"a"} {"v":null} {"k":null}`,
			`{"k":null,"n":2,"c":0,"s":null,"lo":null,"m":null} {"k":"a","n":3,"c":2,"s":3,"lo":1,"m":1.5}`},
		{"decimals are exact", "", "s=sum(.);m=mean(.)", "0.1 0.2", `{"s":0.3,"m":0.15}`},
		{"integers are exact", "", "s=sum(.)", "9223372036854775807 9223372036854775807 3", `{"s":18446744073709551617}`},
		{"large values cancel", "", "s=sum(.)", "1e399 -1e-5 -1e399", `{"s":-0.00001}`},
		{"a mean beyond float64", "", "m=mean(.)", "1e399 3e399", `{"m":2e+399}`},
		{"a number has one spelling", "k=.", "lo=min(.);hi=max(.)", "1.0 1 10e-1", `{"k":1,"lo":1,"hi":1}`},
		{"keys keep their digits", "k=.", "n=count", "18446744073709551617 1e2 18446744073709551616 100 -0 0",
			`{"k":0,"n":2} {"k":100,"n":2} {"k":18446744073709551616,"n":1} {"k":18446744073709551617,"n":1}`},
		{"a large float is the integer that it spells", "k=.", "n=count", "1e23 100000000000000000000000", `{"k":100000000000000000000000,"n":2}`},
		{"strings come after numbers", "", "lo=min(.);hi=max(.)", `"a\n" 10 "a!" 9 "a"`, `{"lo":9,"hi":"a!"}`},
		{"distinct keys in order", "k=.", "", `10 "a!" [1] "a" 9 -1 true "a\t" 9 -1.5 0 null 0.05 "" false -20`,
			`{"k":null} {"k":false} {"k":true} {"k":-20} {"k":-1.5} {"k":-1} {"k":0} {"k":0.05} {"k":9} {"k":10} {"k":""} {"k":"a"} {"k":"a\t"} {"k":"a!"} {"k":[1]}`},
		{"several outputs", "a=.a[];b=.b[]", "n=count(*);s=sum(.v[]?)", `{"a":[1,2],"b":[3,4]} {"a":[1],"b":[4],"v":[5,6]} {"a":[],"b":[3]}`,
			`{"a":1,"b":3,"n":1,"s":null} {"a":1,"b":4,"n":2,"s":11} {"a":2,"b":3,"n":1,"s":null} {"a":2,"b":4,"n":1,"s":null}`},
		{"nan is null", "", "s=sum(nan, 1)", "0", `{"s":1}`},
		{"no lines, no by", "", "n=count;s=sum(.)", "", `{"n":0,"s":null}`},
		{"no lines", "k=.", "n=count", "", ""},
	} {
		a := mustCompile(t, c.by, c.into)
		partials := combineLines(t, a.NewCombiner(), strings.Fields(c.lines)...)
		var got, spilled strings.Builder
		err := errors.Join(a.Reduce(t.Context(), bytes.NewReader(partials), &got, ""), newSpillingReducer(a, "").reduce(t.Context(), bytes.NewReader(partials), &spilled))
		if want := strings.ReplaceAll(strings.TrimLeft(c.want+" ", " "), " ", "\n"); err != nil || got.String() != want || spilled.String() != want {
			t.Errorf("%s: got %v\n%safter spilling\n%swant\n%s", c.name, err, &got, &spilled, want)
		}
	}
}

func TestCompileRejectsBadSpecs(t *testing.T) {
	for _, c := range []struct {
		by, into string
		want     FieldError
	}{
		{"", "", FieldError{"", 0, "needs by, into or both"}},
		{"a=.a", "a=count", FieldError{"a", 0, "two fields"}},
		{"a= ", "", FieldError{"a", 0, "filter is missing"}},
		{"", "a=avg(.x)", FieldError{"a", 0, "max_by or collect"}},
		{"", "a=sum", FieldError{"a", 3, "such as sum(.bytes)"}},
		{"", "a=sum()", FieldError{"a", 4, "filter is missing"}},
		{"", "a=sum(.x) / 2", FieldError{"a", 8, "closes sum("}},
		{"", "a=sum(.a)+sum(.b)", FieldError{"a", 7, "as in sum(.a + .b)"}},
		{"k=.k", "n=count;a=mean(.x | ])", FieldError{"a", 10, "]"}},
	} {
		_, err := Compile(Spec{By: parseFields(c.by), Into: parseFields(c.into)})
		if e, ok := errors.AsType[*FieldError](err); !ok || e.Name != c.want.Name || e.Offset != c.want.Offset || !strings.Contains(e.Text, c.want.Text) {
			t.Errorf("%s %s: got %#v, want %#v", c.by, c.into, err, c.want)
		}
	}
}

func TestFailedLineChangesNothing(t *testing.T) {
	c := mustCompile(t, "k=.k[];j=.k[]", "n=count;lo=min(.lo);bytes=sum(.v[]?)").NewCombiner()
	const good = `{"k":[1],"lo":5,"v":[1]}`
	long, many := strings.Repeat("x", maxValueBytes), strings.Repeat("1,", 500)
	for line, want := range map[string]string{
		`{"k":[1,2],"lo":1,"v":[1,"12"]}`:        `bytes: sum(.v[]?) got the string "12", but needs a number`,
		`{"k":[1],"lo":[]}`:                      "lo: min(.lo) got the array [], but needs a number or a string",
		`{"k":[1],"v":[1e400]}`:                  "more than 400 digits",
		`{"k":[1],"v":[1e-401]}`:                 "more than 400 digits",
		`{"k":[1],"v":[1e99999999999999999999]}`: "more than 400 digits",
		`{"k":[1]`:                               "not JSON",
		`{"k":1}`:                                "k: ",
		`{"k":["` + long + `"]}`:                 "k: the key of the group is longer than 64 KiB",
		`{"k":[1,"` + long + `"]}`:               "k: the key of the group is longer than 64 KiB",
		`{"k":[1],"lo":"` + long + `"}`:          "x…, which is longer than 64 KiB",
		`{"k":[` + many + many + `1]}`:           "more than 262144 groups",
		`{"k":[` + many + `1]}`:                  "more than 262144 values",
	} {
		before := combineLines(t, c, good, good)
		err := errors.Join(c.Add(t.Context(), []byte(good)), c.Add(t.Context(), []byte(line)))
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%.50s: got %v, want %s", line, err, want)
		}
		if after := combineLines(t, c, good); !bytes.Equal(before, after) {
			t.Errorf("%.50s: the partials are %q, not %q", line, after, before)
		}
	}
}

func TestCorruptPartialsAreRejected(t *testing.T) {
	a := mustCompile(t, "k=.k", "n=count;m=mean(.v)")
	good := combineLines(t, a.NewCombiner(), `{"k":"a","v":12.5}`)
	damaged := [][]byte{
		combineLines(t, mustCompile(t, "k=.k", "n=sum(.v);m=mean(.v)").NewCombiner(), `{"k":"a","v":12}`),
		bytes.Repeat([]byte("x"), a.maxPartialBytes()+1),
	}
	for i := range len(good) - 1 {
		flipped := bytes.Clone(good)
		flipped[i] ^= 1
		damaged = append(damaged, flipped, good[:max(i, 1)])
	}
	for _, partial := range damaged {
		var got bytes.Buffer
		if err := a.Reduce(t.Context(), io.MultiReader(bytes.NewReader(good), bytes.NewReader(partial)), &got, ""); !errors.Is(err, errCorruptState) || got.Len() > 0 {
			t.Errorf("%.50q: got %q, %v", partial, &got, err)
		}
	}
}

// A run started by release 0.3.0 has partials in this encoding on disk, and 0.3.0 nodes read partials from newer ones.
func TestPartialEncodingIsStable(t *testing.T) {
	a := mustCompile(t, "k=.k", "n=count;s=sum(.v);lo=min(.k);hi=max(.x);m=mean(.v)")
	const want = "\"a\"\t1\x1f1.5\x1f\"a\"\x1f\x1f1.5/1\x1f9a07d0ce\n"
	if got := combineLines(t, a.NewCombiner(), `{"k":"a","v":1.5}`); string(got) != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

// readerFunc is an empty reader that calls a function. In an io.MultiReader, it lets a test act between two partials.
type readerFunc func()

func (f readerFunc) Read([]byte) (int, error) { f(); return 0, io.EOF }

type fullDisk struct{}

func (fullDisk) Write([]byte) (int, error) { return 0, syscall.ENOSPC }

func TestReduceReportsIOErrorsAndCancellation(t *testing.T) {
	a, dir := mustCompile(t, "k=.", "n=count"), t.TempDir()
	partials := combineLines(t, a.NewCombiner(), "1", "2")
	// reduce calls fault when both partials are on disk.
	reduce := func(ctx context.Context, dir string, result io.Writer, fault func(*reducer)) error {
		r := newSpillingReducer(a, dir)
		return r.reduce(ctx, io.MultiReader(bytes.NewReader(partials), readerFunc(func() { fault(r) })), result)
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	_, spillErr := writeFrames(ctx, fullDisk{}, func(_ context.Context, y yieldFunc) error { return y(nil, nil) })
	for name, c := range map[string]struct{ got, want error }{
		"no directory":   {reduce(t.Context(), filepath.Join(dir, "none"), io.Discard, func(*reducer) {}), os.ErrNotExist},
		"no room to run": {spillErr, syscall.ENOSPC},
		"no room at end": {reduce(t.Context(), dir, fullDisk{}, func(*reducer) {}), syscall.ENOSPC},
		"short run":      {reduce(t.Context(), dir, io.Discard, func(r *reducer) { r.spill.runs[1].file.Truncate(0) }), errSpillCorrupt},
		"changed run":    {reduce(t.Context(), dir, io.Discard, func(r *reducer) { r.spill.runs[0].file.WriteAt([]byte("7"), 12) }), errSpillCorrupt},
		"ended":          {reduce(ctx, dir, io.Discard, func(*reducer) { cancel() }), context.Canceled},
		"broken input":   {a.Reduce(t.Context(), io.MultiReader(bytes.NewReader(partials[:5]), iotest.ErrReader(syscall.EIO)), io.Discard, dir), syscall.EIO},
	} {
		if !errors.Is(c.got, c.want) {
			t.Errorf("%s: got %v, want %v", name, c.got, c.want)
		}
	}
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
		t.Errorf("left in the directory: %v, %v", left, err)
	}
}

// benchmarkBlock returns 3,000 lines in 1,000 groups.
func benchmarkBlock() (lines []string) {
	for i := range 3000 {
		lines = append(lines, fmt.Sprintf(`{"url":"/api/v1/items/%d","bytes":%d,"ms":%d.%02d}`, i*7919%1000, i*31, i%700, i%100))
	}
	return lines
}

const benchInto = "hits=count;bytes=sum(.bytes);slowest=max(.ms)"

// BenchmarkAdd includes the cost of Flush. BenchmarkFilters measures the share of it that is spent in jq.
func BenchmarkAdd(b *testing.B) {
	c, lines := mustCompile(b, "url=.url", benchInto).NewCombiner(), bytes.Fields([]byte(strings.Join(benchmarkBlock(), " ")))
	var partials []byte
	b.ReportAllocs()
	for i, ctx := 0, b.Context(); b.Loop(); i++ {
		if i == len(lines) {
			i, partials = 0, c.Flush(partials[:0])
		}
		if err := c.Add(ctx, lines[i]); err != nil {
			b.Fatal(err)
		}
	}
}

func BenchmarkFilters(b *testing.B) {
	m, lines := mustCompile(b, "url=.url", benchInto).NewCombiner().machine, bytes.Fields([]byte(strings.Join(benchmarkBlock(), " ")))
	for i, ctx := 0, b.Context(); b.Loop(); i++ {
		err := m.Load(lines[i%len(lines)])
		for filter := 0; filter < 3 && err == nil; filter++ {
			_, err = m.Run(ctx, filter)
		}
		if err != nil {
			b.Fatal(err)
		}
	}
}

// BenchmarkReduce measures the time per partial, with 1,000 groups.
func BenchmarkReduce(b *testing.B) {
	a := mustCompile(b, "url=.url", benchInto)
	partials := combineLines(b, a.NewCombiner(), benchmarkBlock()...)
	var readers []io.Reader
	for range b.N/1000 + 1 {
		readers = append(readers, bytes.NewReader(partials))
	}
	b.ReportAllocs()
	b.ResetTimer()
	if err := a.Reduce(b.Context(), io.MultiReader(readers...), io.Discard, ""); err != nil {
		b.Fatal(err)
	}
}

// BenchmarkSpill reduces b.N groups; run it with, say, -benchtime 10000000x. The time includes generating the partials.
func BenchmarkSpill(b *testing.B) {
	a := mustCompile(b, "url=.url", "hits=count;bytes=sum(.bytes)")
	t, next := newTable(a.into), 0
	var partials bytes.Buffer
	more := func() {
		var key []byte
		for t.reset(); next < b.N && t.numGroups() < 1000; next++ {
			key = append(decimal{small: int64(uint32(next) * 2654435761)}.appendCanonical(append(key[:0], `"/api/v1/items/`...)), '"')
			row := t.findOrAdd(key)
			row[0], row[1] = stateCell{count: 1}, stateCell{count: 1, value: int64(next)}
		}
		partials.Write(a.appendPartials(partials.AvailableBuffer(), t))
	}
	if err := a.Reduce(b.Context(), refillingReader{&partials, more}, io.Discard, b.TempDir()); err != nil {
		b.Fatal(err)
	}
}

// refillingReader calls refill whenever its buffer is empty.
type refillingReader struct {
	buffer *bytes.Buffer
	refill func()
}

func (r refillingReader) Read(p []byte) (int, error) {
	if r.buffer.Len() == 0 {
		r.refill()
	}
	return r.buffer.Read(p)
}

func TestNullsAreCounted(t *testing.T) {
	a, err := Compile(Spec{By: []Field{{"s", ".service.name"}}, Into: []Field{{"n", "count(.x)"}, {"b", "sum(.b)"}}})
	if err != nil {
		t.Fatal(err)
	}
	for _, line := range []string{`{"service.name":"a","b":1}`, `{"service.name":"a"}`} {
		c := a.NewCombiner()
		if err := c.Add(t.Context(), []byte(line)); err != nil {
			t.Fatal(err)
		}
		c.Flush(nil)
		c.Flush(nil)
	}
	got := a.Missing()
	if len(got) != 2 || got[0].Missing != 2 || got[0].Near != `."service.name"` || got[1].Missing != 1 || got[1].Lines != 2 {
		t.Errorf("counted %+v", got)
	}
}
