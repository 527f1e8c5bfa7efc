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

// fields reads "name=expr;name=expr". A part without a name is a further argument.
func fields(text string) (all []Field) {
	for field := range strings.SplitSeq(text, ";") {
		if name, expr, ok := strings.Cut(field, "="); ok {
			all = append(all, Field{name, expr})
		} else if len(all) > 0 {
			all[len(all)-1].Expr += ";" + field
		}
	}
	return all
}

func compile(t testing.TB, by, into string) *Aggregate {
	t.Helper()
	a, err := Compile(Spec{By: fields(by), Into: fields(into)})
	if err != nil {
		t.Fatal(err)
	}
	return a
}

func combine(t testing.TB, c *Combiner, lines ...string) []byte {
	t.Helper()
	for _, line := range lines {
		if err := c.Add(t.Context(), []byte(line)); err != nil {
			t.Fatalf("%s: %v", line, err)
		}
	}
	return c.Flush(nil)
}

// spilling returns a reducer that spills after each partial.
func spilling(a *Aggregate, dir string) *reducer {
	return a.reducer(0, dir, 3)
}

func TestRows(t *testing.T) {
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
		a := compile(t, c.by, c.into)
		partials := combine(t, a.NewCombiner(), strings.Fields(c.lines)...)
		var got, spilled strings.Builder
		err := errors.Join(a.Reduce(t.Context(), bytes.NewReader(partials), &got, ""), spilling(a, "").reduce(t.Context(), bytes.NewReader(partials), &spilled))
		if want := strings.ReplaceAll(strings.TrimLeft(c.want+" ", " "), " ", "\n"); err != nil || got.String() != want || spilled.String() != want {
			t.Errorf("%s: got %v\n%safter spilling\n%swant\n%s", c.name, err, &got, &spilled, want)
		}
	}
}

func TestBadSpecs(t *testing.T) {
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
		_, err := Compile(Spec{By: fields(c.by), Into: fields(c.into)})
		if e, ok := errors.AsType[*FieldError](err); !ok || e.Name != c.want.Name || e.Offset != c.want.Offset || !strings.Contains(e.Text, c.want.Text) {
			t.Errorf("%s %s: got %#v, want %#v", c.by, c.into, err, c.want)
		}
	}
}

func TestALineThatFailsChangesNothing(t *testing.T) {
	c := compile(t, "k=.k[];j=.k[]", "n=count;lo=min(.lo);bytes=sum(.v[]?)").NewCombiner()
	const good = `{"k":[1],"lo":5,"v":[1]}`
	long, many := strings.Repeat("x", valueBytesMax), strings.Repeat("1,", 500)
	for line, want := range map[string]string{
		`{"k":[1,2],"lo":1,"v":[1,"12"]}`:        `bytes: sum(.v[]?) got the string "12", but needs a number`,
		`{"k":[1],"lo":[]}`:                      "lo: min(.lo) got the array [], but needs a number or a string",
		`{"k":[1],"v":[1e400]}`:                  "more than 400 digits",
		`{"k":[1],"v":[1e-401]}`:                 "more than 400 digits",
		`{"k":[1],"v":[1e99999999999999999999]}`: "more than 400 digits",
		`{"k":[1]`:                               "no JSON",
		`{"k":1}`:                                "k: ",
		`{"k":["` + long + `"]}`:                 "k: the key of the group is longer than 64 KiB",
		`{"k":[1,"` + long + `"]}`:               "k: the key of the group is longer than 64 KiB",
		`{"k":[1],"lo":"` + long + `"}`:          "x…, which is longer than 64 KiB",
		`{"k":[` + many + many + `1]}`:           "more than 262144 groups",
		`{"k":[` + many + `1]}`:                  "more than 262144 values",
	} {
		before := combine(t, c, good, good)
		err := errors.Join(c.Add(t.Context(), []byte(good)), c.Add(t.Context(), []byte(line)))
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%.50s: got %v, want %s", line, err, want)
		}
		if after := combine(t, c, good); !bytes.Equal(before, after) {
			t.Errorf("%.50s: the partials are %q, not %q", line, after, before)
		}
	}
}

func TestDamagedPartialsAreRefused(t *testing.T) {
	a := compile(t, "k=.k", "n=count;m=mean(.v)")
	good := combine(t, a.NewCombiner(), `{"k":"a","v":12.5}`)
	damaged := [][]byte{
		combine(t, compile(t, "k=.k", "n=sum(.v);m=mean(.v)").NewCombiner(), `{"k":"a","v":12}`),
		bytes.Repeat([]byte("x"), a.partialBytesMax()+1),
	}
	for i := range len(good) - 1 {
		flipped := bytes.Clone(good)
		flipped[i] ^= 1
		damaged = append(damaged, flipped, good[:max(i, 1)])
	}
	for _, partial := range damaged {
		var got bytes.Buffer
		if err := a.Reduce(t.Context(), io.MultiReader(bytes.NewReader(good), bytes.NewReader(partial)), &got, ""); !errors.Is(err, errDamaged) || got.Len() > 0 {
			t.Errorf("%.50q: got %q, %v", partial, &got, err)
		}
	}
}

// A run that release 0.3.0 began has such partials on disk, and its nodes read those of newer ones.
func TestPartialsKeepTheirBytes(t *testing.T) {
	a := compile(t, "k=.k", "n=count;s=sum(.v);lo=min(.k);hi=max(.x);m=mean(.v)")
	const want = "\"a\"\t1\x1f1.5\x1f\"a\"\x1f\x1f1.5/1\x1f9a07d0ce\n"
	if got := combine(t, a.NewCombiner(), `{"k":"a","v":1.5}`); string(got) != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

// readerFunc lets a test act between two partials.
type readerFunc func()

func (f readerFunc) Read([]byte) (int, error) { f(); return 0, io.EOF }

type fullDisk struct{}

func (fullDisk) Write([]byte) (int, error) { return 0, syscall.ENOSPC }

func TestFaultsAreErrors(t *testing.T) {
	a, dir := compile(t, "k=.", "n=count"), t.TempDir()
	partials := combine(t, a.NewCombiner(), "1", "2")
	// reduce calls fault when both partials are on disk.
	reduce := func(ctx context.Context, dir string, result io.Writer, fault func(*reducer)) error {
		r := spilling(a, dir)
		return r.reduce(ctx, io.MultiReader(bytes.NewReader(partials), readerFunc(func() { fault(r) })), result)
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	_, spillErr := writeFrames(ctx, fullDisk{}, func(_ context.Context, y yield) error { return y(nil, nil) })
	for name, c := range map[string]struct{ got, want error }{
		"no directory":   {reduce(t.Context(), filepath.Join(dir, "none"), io.Discard, func(*reducer) {}), os.ErrNotExist},
		"no room to run": {spillErr, syscall.ENOSPC},
		"no room at end": {reduce(t.Context(), dir, fullDisk{}, func(*reducer) {}), syscall.ENOSPC},
		"short run":      {reduce(t.Context(), dir, io.Discard, func(r *reducer) { r.spill.runs[1].file.Truncate(0) }), errSpillDamaged},
		"changed run":    {reduce(t.Context(), dir, io.Discard, func(r *reducer) { r.spill.runs[0].file.WriteAt([]byte("7"), 12) }), errSpillDamaged},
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

// block returns 3,000 lines of 1,000 groups.
func block() (lines []string) {
	for i := range 3000 {
		lines = append(lines, fmt.Sprintf(`{"url":"/api/v1/items/%d","bytes":%d,"ms":%d.%02d}`, i*7919%1000, i*31, i%700, i%100))
	}
	return lines
}

const benchInto = "hits=count;bytes=sum(.bytes);slowest=max(.ms)"

// BenchmarkAdd includes Flush. BenchmarkFilters is the part of it that jq takes.
func BenchmarkAdd(b *testing.B) {
	c, lines := compile(b, "url=.url", benchInto).NewCombiner(), bytes.Fields([]byte(strings.Join(block(), " ")))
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
	m, lines := compile(b, "url=.url", benchInto).NewCombiner().machine, bytes.Fields([]byte(strings.Join(block(), " ")))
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

// BenchmarkReduce takes the time of one partial, among 1,000 groups.
func BenchmarkReduce(b *testing.B) {
	a := compile(b, "url=.url", benchInto)
	partials := combine(b, a.NewCombiner(), block()...)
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

// BenchmarkSpill reduces b.N groups, as with -benchtime 10000000x. Its time includes making their partials.
func BenchmarkSpill(b *testing.B) {
	a := compile(b, "url=.url", "hits=count;bytes=sum(.bytes)")
	t, next := newTable(a.into), 0
	var partials bytes.Buffer
	more := func() {
		var key []byte
		for t.reset(); next < b.N && t.groups() < 1000; next++ {
			key = append(decimal{small: int64(uint32(next) * 2654435761)}.append(append(key[:0], `"/api/v1/items/`...)), '"')
			row := t.find(key)
			row[0], row[1] = cell{count: 1}, cell{count: 1, value: int64(next)}
		}
		partials.Write(a.appendPartials(partials.AvailableBuffer(), t))
	}
	if err := a.Reduce(b.Context(), refilled{&partials, more}, io.Discard, b.TempDir()); err != nil {
		b.Fatal(err)
	}
}

// refilled calls more whenever its buffer is empty.
type refilled struct {
	buffer *bytes.Buffer
	more   func()
}

func (r refilled) Read(p []byte) (int, error) {
	if r.buffer.Len() == 0 {
		r.more()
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
