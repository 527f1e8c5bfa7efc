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

	"weir/internal/expr/parse"
	"weir/internal/record/brokermsg"
	"weir/internal/step/aggregate"
	"weir/stream"
	"weir/stream/receive"
)

// checkLines fails the test unless got equals want. A wanted string that ends in "…" matches by prefix.
func checkLines(t *testing.T, what string, got, want []string) {
	t.Helper()
	if !slices.EqualFunc(got, want, func(got, want string) bool {
		prefix, isPrefix := strings.CutSuffix(want, "…")
		return got == want || isPrefix && strings.HasPrefix(got, prefix)
	}) {
		t.Errorf("%s:\n got %.200q\nwant %.200q", what, got, want)
	}
}

func fileRecord(path, text string) stream.Out {
	return stream.Out{Body: []byte(text), Header: map[string]string{stream.HeaderRecord: stream.RecordFile, "path": path}}
}

var (
	sizeRoutes = []Route{{"big", ".n > 9"}, {"some", ".n > 0"}}
	sumByKey   = &aggregate.Spec{By: []aggregate.Field{{Name: "k", Expr: ".k"}}, Into: []aggregate.Field{{Name: "sum", Expr: "sum(.n)"}}}
)

// bodiesByPort maps a port to the bodies of the records emitted on it.
type bodiesByPort map[string][]string

var stepCases = map[string]struct {
	cfg  Config
	in   stream.Out
	out  bodiesByPort
	dead []string
}{
	"jq": {Config{Settings: Settings{JQ: ".a[]"}}, newBlock("", `{"a":[1,"x"]}`, `{"a":[]}`, `{"a":[{}]}`), bodiesByPort{"": {"1\n\"x\"\n{}"}}, nil},
	"a tombstone": {
		Config{Settings: Settings{Routes: sizeRoutes}, Tombstones: []string{"", "big"}}, stream.Out{Header: map[string]string{brokermsg.HeaderValue: brokermsg.ValueNull}},
		bodiesByPort{"": {""}, "big": {""}, "some": nil}, nil,
	},
	"documents in a message": {
		Config{Settings: Settings{JQ: "."}}, stream.Out{Body: []byte("1\n[\n2\n]"), Header: map[string]string{brokermsg.HeaderValue: brokermsg.ValueMultiline}},
		bodiesByPort{"": {"1\n[2]"}}, nil,
	},
	"blank lines and marks": {
		Config{Settings: Settings{JQ: ".a"}}, newBlock("1", "\ufeff{\"a\":1}\r", "", " \t\r", "\ufeff", "x", "\ufeff\ufeff{\"a\":2}", ""),
		bodiesByPort{"": {"1\n2"}}, []string{"x | line 5 of the input: not JSON…"},
	},
	"documents over several lines": {
		Config{Settings: Settings{JQ: ".a + 1"}}, newBlock("1", "\ufeff{\r", ` "a": 1`, "}", "", "{", ` "a": "x"}`, `{"a":2}`),
		bodiesByPort{"": {"2\n3"}}, []string{`{"a":"x"} | line 5 of the input: …`},
	},
	"route and CRLF":      {Config{Settings: Settings{Routes: sizeRoutes[:1]}}, newBlock("", "{}", "{}\r", "\r", "{}\r"), bodiesByPort{"big": nil, "": {"{}\n{}\n{}"}}, nil},
	"route of a document": {Config{Settings: Settings{Routes: sizeRoutes[:1]}}, newBlock("", "{", ` "n": 1`, "}"), bodiesByPort{"big": nil, "": {`{"n":1}`}}, nil},
	"no output":           {Config{Settings: Settings{JQ: "empty"}}, newBlock("", "1", "2"), bodiesByPort{"": nil}, nil},
	"raw":                 {Config{Settings: Settings{JQ: ".", Raw: true}}, newBlock("", `"a\nb"`, `""`, `[1]`, `""`), bodiesByPort{"": {"a\nb\n\n[1]\n"}}, nil},
	"one empty line":      {Config{Settings: Settings{JQ: ".", Raw: true}}, newBlock("", `""`), bodiesByPort{"": {""}}, nil},
	"cut at the most": {
		Config{Settings: Settings{JQ: ".", Raw: true}, RecordMax: 5}, newBlock("", "12", "34", `""`, "56789", `""`), bodiesByPort{"": {"12\n34", "", "56789", ""}}, nil,
	},
	"one to one": {
		Config{Settings: Settings{JQ: ".[]", Raw: true}, OneToOne: true, RecordMax: 3}, newBlock("", `[1,"",2]`, `[3,""]`), bodiesByPort{"": {"1", "", "2", "3", ""}}, nil,
	},
	"a line that fails leaves no output": {
		Config{Settings: Settings{JQ: ".[] | . + 1"}}, newBlock("7 in.jsonl", "[1]", `[2,"x"]`, "[3]"),
		bodiesByPort{"": {"2\n4"}}, []string{`[2,"x"] | line 8 of in.jsonl: …`},
	},
	"too long": {
		Config{Settings: Settings{JQ: ".[]"}, RecordMax: 4}, newBlock("1", "[1,12345]", "[1234]"),
		bodiesByPort{"": {"1234"}}, []string{"[1,12345] | line 1 of the input: its output has 5 bytes, but the limit for a record is 4: raise record-max"},
	},
	"no number": {
		Config{Settings: Settings{JQ: "."}}, newBlock("", "x", "1", "x"+strings.Repeat("ä", 30)), bodiesByPort{"": {"1"}},
		[]string{
			`x | the line "x": not JSON…`,
			"x" + strings.Repeat("ä", 30) + ` | the line that begins "x` + strings.Repeat("ä", 19) + `": not JSON…`,
		},
	},
	"route": {
		Config{Settings: Settings{Routes: sizeRoutes}}, newBlock("1", `{"n": 10}`, `{"n": 11.0}`, `{"n":0}`, "{", `{ "n":1}`, "[]", `{"n":12}`),
		bodiesByPort{"big": {"{\"n\": 10}\n{\"n\": 11.0}\n{\"n\":12}"}, "some": {`{ "n":1}`}, "": {`{"n":0}`}},
		[]string{"[] | line 6 of the input: route big: …", "{ | line 4 of the input: not JSON…"},
	},
	"route of all":     {Config{Settings: Settings{Routes: sizeRoutes[:1]}}, newBlock("", `{"n":0}`, `{"n":1}`), bodiesByPort{"big": nil, "": {"{\"n\":0}\n{\"n\":1}"}}, nil},
	"route and a mark": {Config{Settings: Settings{Routes: sizeRoutes[:1]}}, newBlock("", "\ufeff{}", "{}"), bodiesByPort{"big": nil, "": {"{}\n{}"}}, nil},
	"parse": {
		Config{Settings: Settings{Parse: &parse.Spec{Fields: []string{"a", "b"}, Sep: "\t"}}}, newBlock("1 t.tsv", "x\ty", "", "\t", "z"),
		bodiesByPort{"": {"{\"a\":\"x\",\"b\":\"y\"}\n{\"a\":\"\",\"b\":\"\"}"}}, []string{"z | line 4 of t.tsv: …"},
	},
	"a file":          {Config{Settings: Settings{JQ: ".a[]"}}, fileRecord("f", "{\"a\": [\n1,\n2]}\n"), bodiesByPort{"": {"1\n2"}}, nil},
	"a file, routed":  {Config{Settings: Settings{Routes: sizeRoutes[:1]}, OneToOne: true}, fileRecord("f", "{\n}\n"), bodiesByPort{"big": nil, "": {"{\n}\n"}}, nil},
	"a file, no JSON": {Config{Settings: Settings{JQ: "."}}, fileRecord("f", "{\n"), bodiesByPort{"": nil}, []string{"{\n | file f: not JSON…"}},
	"a file is not cut": {
		Config{Settings: Settings{JQ: ".[]"}, RecordMax: 4}, fileRecord("f", "[12,34]"), bodiesByPort{"": nil}, []string{"[12,34] | file f: its output has 5 bytes…"},
	},
}

func TestSteps(t *testing.T) {
	for name, tt := range stepCases {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newTestHarness(t)
				r.run(r.startStep(tt.cfg, r.startSinks(slices.Collect(maps.Keys(tt.out))...)), tt.in, tt.in) // the second copy exercises reused buffers
				for port, want := range tt.out {
					checkLines(t, "port "+port, r.bodies(port), slices.Concat(want, want))
				}
				checkLines(t, "letters", r.deadLetterSummaries(), slices.Sorted(slices.Values(slices.Concat(tt.dead, tt.dead))))
			})
		})
	}
}

func TestConfigErrors(t *testing.T) {
	for want, cfg := range map[string]Config{
		"a step needs": {Settings: Settings{JQ: ".", Routes: sizeRoutes}},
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

// The key and headers are forwarded, except for the block's line numbers and the marker of a whole-file record whose
// output is lines.
func TestKeyAndHeadersAreForwarded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestHarness(t)
		in := stream.Out{Body: []byte("1"), Key: []byte("k"), Header: map[string]string{"host": "h", stream.HeaderAt: "1"}}
		r.run(r.startStep(Config{Settings: Settings{JQ: "."}}, r.startSinks("")), in, newBlock("2", "2"), fileRecord("f", "3"))
		var got []string
		for _, rec := range r.received[""] {
			got = append(got, fmt.Sprint(string(rec.Key), rec.Header))
		}
		checkLines(t, "keys and headers", got, []string{"kmap[host:h]", "map[]", "map[path:f]"})
	})
}

// The partial results cover exactly the valid lines, even if one line produces a partial result that is too long.
func TestPartialResultsCoverOnlyValidLines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestHarness(t)
		long := `{"k":"` + strings.Repeat("l", 60) + `","n":1}`
		lines := []string{`{"k":"a","n":1}`, `{"k":"a","n":"x"}`, `{"k":"b","n":5}`, `{"k":"a","n":2}`}
		r.run(r.startStep(Config{Settings: Settings{Aggregate: sumByKey}, RecordMax: 60}, r.startSinks("")), newBlock("1", lines...), newBlock("5", append(lines, long)...))
		checkLines(t, "letters", r.deadLetterSummaries(), []string{
			lines[1] + " | line 2 of…", lines[1] + " | line 6 of…", long + " | line 9 of the input: its output has…",
		})
		a, _ := aggregate.Compile(*sumByKey)
		var result bytes.Buffer
		if err := a.Reduce(t.Context(), strings.NewReader(strings.Join(r.bodies(""), "\n")+"\n"), &result, t.TempDir()); err != nil {
			t.Fatal(err)
		}
		checkLines(t, "result", strings.Fields(result.String()), []string{`{"k":"a","sum":6}`, `{"k":"b","sum":10}`})
	})
}

// Whether a line fails must not depend on the other lines of its block.
func TestOversizedPartialFailsOnlyItsOwnLine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestHarness(t)
		spec := &aggregate.Spec{By: []aggregate.Field{{Name: "k", Expr: ".[]"}}}
		long := `["` + strings.Repeat("l", 30) + `"]`
		r.run(r.startStep(Config{Settings: Settings{Aggregate: spec}, RecordMax: 30}, r.startSinks("")), newBlock("1", "[1,2,3,4]", long, "[5]"))
		checkLines(t, "letters", r.deadLetterSummaries(), []string{long + " | line 2 of the input: its output has…"})
		if got := strings.Count(strings.Join(r.bodies(""), "\n"), "\t"); got != 5 {
			t.Errorf("%d partial results, want 5", got)
		}
	})
}

// A dead letter reports the line's number in the input, even after steps that drop lines, add lines, and split their
// output into several records.
func TestLineNumbersSurviveSteps(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestHarness(t)
		var lines, want []string
		for n := 100; n < 400; n++ {
			if lines = append(lines, fmt.Sprint(n)); n%7 == 0 {
				lines[len(lines)-1] = ""
			} else if n%3 != 0 && n%5 != 0 {
				letter := fmt.Sprintf("%d | line %d of my file: …", n, n)
				want = append(want, slices.Repeat([]string{letter}, n%4)...)
			}
		}
		last := r.startStep(Config{Role: "last", Settings: Settings{JQ: "error"}}, r.startSinks(""))
		route := r.startStep(Config{Role: "route", Settings: Settings{Routes: []Route{{"p", ". % 5 > 0"}}}}, map[string]*receive.Inlet{"p": last, "": r.startSinks("")[""]})
		first := r.startStep(Config{Role: "first", Settings: Settings{JQ: "select(. % 3 > 0) | . as $n | range(. % 4) | $n"}, RecordMax: 50}, defaultPortOnly(route))
		r.run(first, newBlock("100 my file", lines...))
		checkLines(t, "letters", r.deadLetterSummaries(), want)
		for _, l := range r.deadLetters {
			if l.Record.Header[stream.HeaderLine] != string(l.Record.Body) {
				t.Fatalf("the letter of line %s has the headers %v", l.Record.Body, l.Record.Header)
			}
		}
	})
}

// No line number is better than a wrong one. Numbers are omitted after a handler that does not track them, and when the
// header would be too large or is malformed.
func TestUnreliableLineNumbersAreOmitted(t *testing.T) {
	sparse := newBlock("1", "1", strings.Repeat("\n", maxLineBitmapBits), "1")
	for name, tt := range map[string]struct {
		program bool
		in      stream.Out
	}{"program": {true, newBlock("1", "1", "1")}, "sparse": {false, sparse}, "malformed": {false, newBlock("1+! f", "1", "1")}} {
		synctest.Test(t, func(t *testing.T) {
			r := newTestHarness(t)
			next := defaultPortOnly(r.startStep(Config{Role: "last", Settings: Settings{JQ: "error"}}, r.startSinks("")))
			if tt.program {
				echo := stream.Each(func(ctx context.Context, rec stream.Record, e stream.Emitter) error { return e.Emit(ctx, rec.Out) })
				r.run(r.startInlet(receive.InletConfig{Handler: echo, Outlet: r.newOutlet("echo", next)}), tt.in)
			} else {
				r.run(r.startStep(Config{Settings: Settings{JQ: "."}}, next), tt.in)
			}
			checkLines(t, name, r.deadLetterSummaries(), []string{`1 | the line "1": …`, `1 | the line "1": …`})
		})
	}
}

func TestFailedLineStopsRunWithoutDeadLetterStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestHarness(t)
		r.storeDeadLetter = nil
		short := r.startStep(Config{Role: "short", Settings: Settings{JQ: `if . == 2 then error("two") end`}}, r.startSinks(""))
		reason := r.feed(short, 1, newBlock("1233 in.jsonl", "1", "2", "x"))
		if !strings.HasPrefix(reason, "role short: line 1234 of in.jsonl: ") || !strings.HasSuffix(reason, "two (exit 65)") {
			t.Errorf("the run stops with %q", reason)
		}
	})
}

// A busy filter never lets synctest's fake time advance, so this test uses the real clock. The valid lines pass
// regardless of timing.
func TestNonTerminatingFilterTimesOut(t *testing.T) {
	const endless = `if . == 0 then last(repeat(1)) end`
	r := newTestHarness(t)
	r.run(r.startStep(Config{Settings: Settings{JQ: endless}, Deadline: 200 * time.Millisecond}, r.startSinks("")), newBlock("1", "1", "0", "2"), newBlock("4", "3"))
	checkLines(t, "outputs", r.bodies(""), []string{"1\n2", "3"})
	checkLines(t, "letters", r.deadLetterSummaries(), []string{"0 | line 2 of the input: the filter did not finish within 200ms: raise deadline if it is only slow"})
}

// slowProcessor is a lineProcessor whose successive attempts take the given durations.
type slowProcessor struct{ attemptDurations []time.Duration }

func (s *slowProcessor) processLine(ctx context.Context, w *worker, line []byte) error {
	took := s.attemptDurations[0]
	s.attemptDurations = s.attemptDurations[1:]
	select {
	case <-time.After(took):
		w.passThrough(w.defaultOutput, line)
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// A line that stalls once is not dead-lettered, however long the stall. Neither is a line that is slow but within the
// deadline, nor a line that follows one that timed out.
func TestDeadlineFailsOnlyLinesThatTimeOutTwice(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestHarness(t)
		const justInTime = DefaultDeadline - time.Millisecond
		s := &stepHandler{cfg: Config{Deadline: DefaultDeadline, RecordMax: 100}}
		k := &slowProcessor{[]time.Duration{time.Hour, 1, justInTime, justInTime, time.Hour, time.Hour, 1}}
		s.scratchPool.New = func() any { return newWorker(&s.cfg, k) }
		in := r.startInlet(receive.InletConfig{Handler: s, Outlet: r.newOutlet("step", r.startSinks("")), Dead: r.storeDeadLetter})
		r.run(in, newBlock("1", "stalled", "slow", "endless", "quick"))
		checkLines(t, "outputs", r.bodies(""), []string{"stalled\nslow\nquick"})
		checkLines(t, "letters", r.deadLetterSummaries(), []string{"endless | line 3 of the input: the filter did not finish within 10s…"})
	})
}

// BenchmarkStep runs a tap, a step and a sink, with blocks and with single-line records, both with line numbers. One
// operation is one line.
func BenchmarkStep(b *testing.B) {
	const doc = `{"k":"/index.html","n":200,"user":{"id":12345,"country":"DE"},"agent":"Mozilla/5.0 (X11; Linux x86_64) Firefox/128.0"}`
	const log = `10.0.0.1 - - [10/Oct/2025:13:55:36 +0000] "GET /index.html HTTP/1.1" 200 2326 "-" "Mozilla/5.0 (X11; Linux x86_64)"`
	for _, cfg := range []Config{
		{Role: "jq", Settings: Settings{JQ: "{k, n}"}}, {Role: "route", Settings: Settings{Routes: []Route{{"", ".n > 0"}}}},
		{Role: "parse", Settings: Settings{Parse: &parse.Spec{Format: "combined"}}}, {Role: "combine", Settings: Settings{Aggregate: sumByKey}},
	} {
		for _, lines := range []int{1, 4000} {
			b.Run(fmt.Sprint(cfg.Role, "/", lines), func(b *testing.B) {
				r, line := newTestHarness(b), doc
				if cfg.Parse != nil {
					line = log
				}
				drop := r.startInlet(receive.InletConfig{Handler: stream.Each(func(context.Context, stream.Record, stream.Emitter) error { return nil })})
				b.ReportAllocs()
				b.SetBytes(int64(len(line) + 1))
				if reason := r.feed(r.startStep(cfg, defaultPortOnly(drop)), b.N/lines, newBlock("123456 in.jsonl", slices.Repeat([]string{line}, lines)...)); reason != "" {
					b.Fatal(reason)
				}
			})
		}
	}
}
