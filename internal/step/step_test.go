package step

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/brokermsg"
	"weir/internal/step/aggregate"
	"weir/internal/step/parse"
	"weir/stream"
)

// same fails unless got is as wanted. A wanted text that ends with … is the start of one.
func same(t *testing.T, what string, got, want []string) {
	t.Helper()
	if !slices.EqualFunc(got, want, func(got, want string) bool {
		start, open := strings.CutSuffix(want, "…")
		return got == want || open && strings.HasPrefix(got, start)
	}) {
		t.Errorf("%s:\n got %.200q\nwant %.200q", what, got, want)
	}
}

func file(path, text string) stream.Out {
	return stream.Out{Body: []byte(text), Header: map[string]string{stream.HeaderRecord: stream.RecordFile, "path": path}}
}

var (
	bySize  = []Route{{"big", ".n > 9"}, {"some", ".n > 0"}}
	counted = &aggregate.Spec{By: []aggregate.Field{{Name: "k", Expr: ".k"}}, Into: []aggregate.Field{{Name: "sum", Expr: "sum(.n)"}}}
)

// ports is the bodies of records by the port that they leave by.
type ports map[string][]string

var steps = map[string]struct {
	cfg  Config
	in   stream.Out
	out  ports
	dead []string
}{
	"jq": {Config{Settings: Settings{JQ: ".a[]"}}, block("", `{"a":[1,"x"]}`, `{"a":[]}`, `{"a":[{}]}`), ports{"": {"1\n\"x\"\n{}"}}, nil},
	"a tombstone": {
		Config{Settings: Settings{Routes: bySize}, Tombstones: []string{"", "big"}}, stream.Out{Header: map[string]string{brokermsg.HeaderValue: brokermsg.ValueNull}},
		ports{"": {""}, "big": {""}, "some": nil}, nil,
	},
	"documents in a message": {
		Config{Settings: Settings{JQ: "."}}, stream.Out{Body: []byte("1\n[\n2\n]"), Header: map[string]string{brokermsg.HeaderValue: brokermsg.ValueMultiline}},
		ports{"": {"1\n[2]"}}, nil,
	},
	"blank lines and marks": {
		Config{Settings: Settings{JQ: ".a"}}, block("1", "\ufeff{\"a\":1}\r", "", " \t\r", "\ufeff", "x", "\ufeff\ufeff{\"a\":2}", ""),
		ports{"": {"1\n2"}}, []string{"x | line 5 of the input: no JSON…"},
	},
	"documents over several lines": {
		Config{Settings: Settings{JQ: ".a + 1"}}, block("1", "\ufeff{\r", ` "a": 1`, "}", "", "{", ` "a": "x"}`, `{"a":2}`),
		ports{"": {"2\n3"}}, []string{`{"a":"x"} | line 5 of the input: …`},
	},
	"route and CRLF":      {Config{Settings: Settings{Routes: bySize[:1]}}, block("", "{}", "{}\r", "\r", "{}\r"), ports{"big": nil, "": {"{}\n{}\n{}"}}, nil},
	"route of a document": {Config{Settings: Settings{Routes: bySize[:1]}}, block("", "{", ` "n": 1`, "}"), ports{"big": nil, "": {`{"n":1}`}}, nil},
	"no output":           {Config{Settings: Settings{JQ: "empty"}}, block("", "1", "2"), ports{"": nil}, nil},
	"raw":                 {Config{Settings: Settings{JQ: ".", Raw: true}}, block("", `"a\nb"`, `""`, `[1]`, `""`), ports{"": {"a\nb\n\n[1]\n"}}, nil},
	"one empty line":      {Config{Settings: Settings{JQ: ".", Raw: true}}, block("", `""`), ports{"": {""}}, nil},
	"cut at the most": {
		Config{Settings: Settings{JQ: ".", Raw: true}, RecordMax: 5}, block("", "12", "34", `""`, "56789", `""`), ports{"": {"12\n34", "", "56789", ""}}, nil,
	},
	"one to one": {
		Config{Settings: Settings{JQ: ".[]", Raw: true}, OneToOne: true, RecordMax: 3}, block("", `[1,"",2]`, `[3,""]`), ports{"": {"1", "", "2", "3", ""}}, nil,
	},
	"a line that fails leaves no output": {
		Config{Settings: Settings{JQ: ".[] | . + 1"}}, block("7 in.jsonl", "[1]", `[2,"x"]`, "[3]"),
		ports{"": {"2\n4"}}, []string{`[2,"x"] | line 8 of in.jsonl: …`},
	},
	"too long": {
		Config{Settings: Settings{JQ: ".[]"}, RecordMax: 4}, block("1", "[1,12345]", "[1234]"),
		ports{"": {"1234"}}, []string{"[1,12345] | line 1 of the input: its output has 5 bytes, and a record at most 4: raise record-max"},
	},
	"no number": {
		Config{Settings: Settings{JQ: "."}}, block("", "x", "1", "x"+strings.Repeat("ä", 30)), ports{"": {"1"}},
		[]string{
			`x | the line "x": no JSON…`,
			"x" + strings.Repeat("ä", 30) + ` | the line that begins "x` + strings.Repeat("ä", 19) + `": no JSON…`,
		},
	},
	"route": {
		Config{Settings: Settings{Routes: bySize}}, block("1", `{"n": 10}`, `{"n": 11.0}`, `{"n":0}`, "{", `{ "n":1}`, "[]", `{"n":12}`),
		ports{"big": {"{\"n\": 10}\n{\"n\": 11.0}\n{\"n\":12}"}, "some": {`{ "n":1}`}, "": {`{"n":0}`}},
		[]string{"[] | line 6 of the input: route big: …", "{ | line 4 of the input: no JSON…"},
	},
	"route of all":     {Config{Settings: Settings{Routes: bySize[:1]}}, block("", `{"n":0}`, `{"n":1}`), ports{"big": nil, "": {"{\"n\":0}\n{\"n\":1}"}}, nil},
	"route and a mark": {Config{Settings: Settings{Routes: bySize[:1]}}, block("", "\ufeff{}", "{}"), ports{"big": nil, "": {"{}\n{}"}}, nil},
	"parse": {
		Config{Settings: Settings{Parse: &parse.Spec{Fields: []string{"a", "b"}, Sep: "\t"}}}, block("1 t.tsv", "x\ty", "", "\t", "z"),
		ports{"": {"{\"a\":\"x\",\"b\":\"y\"}\n{\"a\":\"\",\"b\":\"\"}"}}, []string{"z | line 4 of t.tsv: …"},
	},
	"a file":          {Config{Settings: Settings{JQ: ".a[]"}}, file("f", "{\"a\": [\n1,\n2]}\n"), ports{"": {"1\n2"}}, nil},
	"a file, routed":  {Config{Settings: Settings{Routes: bySize[:1]}, OneToOne: true}, file("f", "{\n}\n"), ports{"big": nil, "": {"{\n}\n"}}, nil},
	"a file, no JSON": {Config{Settings: Settings{JQ: "."}}, file("f", "{\n"), ports{"": nil}, []string{"{\n | file f: no JSON…"}},
	"a file is not cut": {
		Config{Settings: Settings{JQ: ".[]"}, RecordMax: 4}, file("f", "[12,34]"), ports{"": nil}, []string{"[12,34] | file f: its output has 5 bytes…"},
	},
}

func TestSteps(t *testing.T) {
	for name, tt := range steps {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t)
				r.run(r.step(tt.cfg, r.sinks(slices.Collect(maps.Keys(tt.out))...)), tt.in, tt.in) // the second meets used buffers
				for port, want := range tt.out {
					same(t, "port "+port, r.bodies(port), slices.Concat(want, want))
				}
				same(t, "letters", r.dead(), slices.Sorted(slices.Values(slices.Concat(tt.dead, tt.dead))))
			})
		})
	}
}

func TestConfigErrors(t *testing.T) {
	for want, cfg := range map[string]Config{
		"a step needs": {Settings: Settings{JQ: ".", Routes: bySize}},
		"jq: ":         {Settings: Settings{JQ: ".a |"}},
		"route: ":      {Settings: Settings{Routes: []Route{{"p", "("}}}},
		"parse: ":      {Settings: Settings{Parse: &parse.Spec{Regex: "a"}}},
		"aggregate: ":  {Settings: Settings{Aggregate: &aggregate.Spec{Into: []aggregate.Field{{Name: "n", Expr: "median(.a)"}}}}},
	} {
		if _, err := New(cfg); err == nil || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("error %v, want %s…", err, want)
		}
	}
}

// Key and headers go on, but for the place of a block and the mark of a file that has become lines.
func TestHeaders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		in := stream.Out{Body: []byte("1"), Key: []byte("k"), Header: map[string]string{"host": "h", stream.HeaderAt: "1"}}
		r.run(r.step(Config{Settings: Settings{JQ: "."}}, r.sinks("")), in, block("2", "2"), file("f", "3"))
		var got []string
		for _, rec := range r.got[""] {
			got = append(got, fmt.Sprint(string(rec.Key), rec.Header))
		}
		same(t, "keys and headers", got, []string{"kmap[host:h]", "map[]", "map[path:f]"})
	})
}

// The partial results add up to those of the good lines, also where one line makes a partial that is too long.
func TestCombine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		long := `{"k":"` + strings.Repeat("l", 60) + `","n":1}`
		lines := []string{`{"k":"a","n":1}`, `{"k":"a","n":"x"}`, `{"k":"b","n":5}`, `{"k":"a","n":2}`}
		r.run(r.step(Config{Settings: Settings{Aggregate: counted}, RecordMax: 60}, r.sinks("")), block("1", lines...), block("5", append(lines, long)...))
		same(t, "letters", r.dead(), []string{
			lines[1] + " | line 2 of…", lines[1] + " | line 6 of…", long + " | line 9 of the input: its output has…",
		})
		a, _ := aggregate.Compile(*counted)
		var result bytes.Buffer
		if err := a.Reduce(t.Context(), strings.NewReader(strings.Join(r.bodies(""), "\n")+"\n"), &result, t.TempDir()); err != nil {
			t.Fatal(err)
		}
		same(t, "result", strings.Fields(result.String()), []string{`{"k":"a","sum":6}`, `{"k":"b","sum":10}`})
	})
}

// Whether a line fails must not depend on the other lines of its block.
func TestALineOfManyGroupsBesideOneThatIsTooLong(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		spec := &aggregate.Spec{By: []aggregate.Field{{Name: "k", Expr: ".[]"}}}
		long := `["` + strings.Repeat("l", 30) + `"]`
		r.run(r.step(Config{Settings: Settings{Aggregate: spec}, RecordMax: 30}, r.sinks("")), block("1", "[1,2,3,4]", long, "[5]"))
		same(t, "letters", r.dead(), []string{long + " | line 2 of the input: its output has…"})
		if got := strings.Count(strings.Join(r.bodies(""), "\n"), "\t"); got != 5 {
			t.Errorf("%d partial results, want 5", got)
		}
	})
}

// A line is named by its number in the input, also after steps that drop lines, add lines, and cut their output.
func TestNumbersAfterSteps(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		var lines, want []string
		for n := 100; n < 400; n++ {
			if lines = append(lines, fmt.Sprint(n)); n%7 == 0 {
				lines[len(lines)-1] = ""
			} else if n%3 != 0 && n%5 != 0 {
				letter := fmt.Sprintf("%d | line %d of my file: …", n, n)
				want = append(want, slices.Repeat([]string{letter}, n%4)...)
			}
		}
		last := r.step(Config{Role: "last", Settings: Settings{JQ: "error"}}, r.sinks(""))
		route := r.step(Config{Role: "route", Settings: Settings{Routes: []Route{{"p", ". % 5 > 0"}}}}, map[string]*stream.Inlet{"p": last, "": r.sinks("")[""]})
		first := r.step(Config{Role: "first", Settings: Settings{JQ: "select(. % 3 > 0) | . as $n | range(. % 4) | $n"}, RecordMax: 50}, plain(route))
		r.run(first, block("100 my file", lines...))
		same(t, "letters", r.dead(), want)
		for _, l := range r.letters {
			if l.Record.Header[stream.HeaderLine] != string(l.Record.Body) {
				t.Fatalf("the letter of line %s has the headers %v", l.Record.Body, l.Record.Header)
			}
		}
	})
}

// No number is better than a wrong one: after a handler that knows no places, where the header has no room, or is malformed.
func TestNoWrongNumbers(t *testing.T) {
	sparse := block("1", "1", strings.Repeat("\n", placeBitsMax), "1")
	for name, tt := range map[string]struct {
		program bool
		in      stream.Out
	}{"program": {true, block("1", "1", "1")}, "sparse": {false, sparse}, "malformed": {false, block("1+! f", "1", "1")}} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t)
			next := plain(r.step(Config{Role: "last", Settings: Settings{JQ: "error"}}, r.sinks("")))
			if tt.program {
				echo := stream.Each(func(ctx context.Context, rec stream.Record, e stream.Emitter) error { return e.Emit(ctx, rec.Out) })
				r.run(r.inlet(stream.InletConfig{Handler: echo, Outlet: r.outlet("echo", next)}), tt.in)
			} else {
				r.run(r.step(Config{Settings: Settings{JQ: "."}}, next), tt.in)
			}
			same(t, name, r.dead(), []string{`1 | the line "1": …`, `1 | the line "1": …`})
		})
	}
}

func TestWithoutAPlaceForLetters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.keep = nil
		short := r.step(Config{Role: "short", Settings: Settings{JQ: `if . == 2 then error("two") end`}}, r.sinks(""))
		reason := r.feed(short, 1, block("1233 in.jsonl", "1", "2", "x"))
		if !strings.HasPrefix(reason, "role short: line 1234 of in.jsonl: ") || !strings.HasSuffix(reason, "two (exit 65)") {
			t.Errorf("the run stops with %q", reason)
		}
	})
}

// An endless filter never lets virtual time pass, so this test has the real clock. The good lines need no time to pass it.
func TestEndlessFilter(t *testing.T) {
	const endless = `if . == 0 then last(repeat(1)) end`
	r := newRig(t)
	r.run(r.step(Config{Settings: Settings{JQ: endless}, Deadline: 200 * time.Millisecond}, r.sinks("")), block("1", "1", "0", "2"), block("4", "3"))
	same(t, "outputs", r.bodies(""), []string{"1\n2", "3"})
	same(t, "letters", r.dead(), []string{"0 | line 2 of the input: the filter has not ended after 200ms: raise deadline if it is only slow"})
}

// slow is a kind whose tries take these times.
type slow struct{ tries []time.Duration }

func (s *slow) take(ctx context.Context, w *worker, line []byte) error {
	took := s.tries[0]
	s.tries = s.tries[1:]
	select {
	case <-time.After(took):
		w.pass(w.plain, line)
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// A line that stands still once is no dead letter, however long. Nor is a slow one, or one after a line that has failed.
func TestDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		const slowly = DefaultDeadline - time.Millisecond
		s := &step{cfg: Config{Deadline: DefaultDeadline, RecordMax: 100}}
		k := &slow{[]time.Duration{time.Hour, 1, slowly, slowly, time.Hour, time.Hour, 1}}
		s.workers.New = func() any { return newWorker(&s.cfg, k) }
		in := r.inlet(stream.InletConfig{Handler: s, Outlet: r.outlet("step", r.sinks("")), Dead: r.keep})
		r.run(in, block("1", "stalled", "slow", "endless", "quick"))
		same(t, "outputs", r.bodies(""), []string{"stalled\nslow\nquick"})
		same(t, "letters", r.dead(), []string{"endless | line 3 of the input: the filter has not ended after 10s…"})
	})
}

// BenchmarkStep has a tap, a step and a sink, with blocks and with records of one line, both numbered. An operation is a line.
func BenchmarkStep(b *testing.B) {
	const doc = `{"k":"/index.html","n":200,"user":{"id":12345,"country":"DE"},"agent":"Mozilla/5.0 (X11; Linux x86_64) Firefox/128.0"}`
	const log = `10.0.0.1 - - [10/Oct/2025:13:55:36 +0000] "GET /index.html HTTP/1.1" 200 2326 "-" "Mozilla/5.0 (X11; Linux x86_64)"`
	for _, cfg := range []Config{
		{Role: "jq", Settings: Settings{JQ: "{k, n}"}}, {Role: "route", Settings: Settings{Routes: []Route{{"", ".n > 0"}}}},
		{Role: "parse", Settings: Settings{Parse: &parse.Spec{Format: "combined"}}}, {Role: "combine", Settings: Settings{Aggregate: counted}},
	} {
		for _, lines := range []int{1, 4000} {
			b.Run(fmt.Sprint(cfg.Role, "/", lines), func(b *testing.B) {
				r, line := newRig(b), doc
				if cfg.Parse != nil {
					line = log
				}
				drop := r.inlet(stream.InletConfig{Handler: stream.Each(func(context.Context, stream.Record, stream.Emitter) error { return nil })})
				b.ReportAllocs()
				b.SetBytes(int64(len(line) + 1))
				if reason := r.feed(r.step(cfg, plain(drop)), b.N/lines, block("123456 in.jsonl", slices.Repeat([]string{line}, lines)...)); reason != "" {
					b.Fatal(reason)
				}
			})
		}
	}
}
