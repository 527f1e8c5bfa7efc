package step

import (
	"strings"
	"testing"
	"time"

	"weir/internal/expr/parse"
	"weir/internal/record/brokermsg"
	"weir/internal/step/aggregate"
	"weir/stream"
)

// runStep passes records through one step, and returns the harness that holds the results.
func runStep(t *testing.T, s Settings, records ...stream.Out) *testHarness {
	r := newTestHarness(t)
	r.run(r.startStep(Config{Settings: s}, r.startSinks("")), records...)
	return r
}

func TestFiltersSeeFilenameAndMeta(t *testing.T) {
	in := stream.Out{Body: []byte("1"), Key: []byte("k\xff"), Header: map[string]string{brokermsg.HeaderFile: `a "b".log`, "h": "\n"}}
	for filter, want := range map[string]string{
		`input_filename`:                 `"a \"b\".log"`,
		`def f: input_filename; f`:       `"a \"b\".log"`,
		`$meta`:                          `{"key":"k�","headers":{"h":"\n"}}`,
		`def f: $meta; f`:                `{"key":"k�","headers":{"h":"\n"}}`,
		`. as $meta | [limit(1; $meta)]`: `[1]`,
	} {
		checkLines(t, filter, runStep(t, Settings{JQ: filter}, in).bodies(""), []string{want})
	}
	checkLines(t, "without the header", runStep(t, Settings{JQ: "input_filename"}, newBlock("7 x.log", "1"), newBlock("", "1")).bodies(""), []string{`"x.log"`, "null"})
}

func TestSourceUsage(t *testing.T) {
	type usage struct{ Filename, Meta bool }
	for want, s := range map[usage]Settings{
		{}:               {JQ: `.input_filename as $meta | $meta`},
		{Meta: true}:     {Routes: []Route{{"a", "true"}, {"b", `{$meta}`}}},
		{Filename: true}: {Aggregate: &aggregate.Spec{By: []aggregate.Field{{Name: "f", Expr: "input_filename"}}}},
	} {
		if got := SourceUsage(&s); (usage{got.Filename, got.Meta}) != want {
			t.Errorf("%+v: got %+v, want %+v", s, got, want)
		}
	}
}

func TestLinesKeepTheirMessageMetadata(t *testing.T) {
	header := []byte("t/3")
	for i, key := range []string{"a", "b\t", "c"} {
		header = brokermsg.Metadata{Lines: 1 + i%2, Offset: int64(10 + i), Time: time.UnixMilli(1500), Key: []byte(key)}.AppendEntry(header)
	}
	in := newBlock("", "[]", "[1,2]", "3", "[4]")
	in.Header = map[string]string{brokermsg.HeaderMessages: string(header)}
	show := Settings{JQ: "[., $meta.offset, $meta.key]"}
	r := newTestHarness(t)
	r.run(r.startStep(Config{Settings: Settings{JQ: ".[]"}}, defaultPortOnly(r.startStep(Config{Settings: show}, r.startSinks("")))), in)
	checkLines(t, "after a step", strings.Fields(r.bodies("")[0]), []string{`[1,11,"b\t"]`, `[2,11,"b\t"]`, `[4,12,"c"]`})
	checkLines(t, "a replay", runStep(t, Settings{JQ: "$meta"}, r.deadLetters[0].Record.Out).bodies(""),
		[]string{`{"topic":"t","partition":3,"offset":11,"time":"1970-01-01T00:00:01.500Z","key":"b\t","headers":{}}`})
	in.Body = []byte("5")
	checkLines(t, "other lines than the header has", runStep(t, show, in).bodies(""), []string{"[5,null,null]"})
}

func TestParseFromAField(t *testing.T) {
	r := runStep(t, Settings{Parse: &parse.Spec{Format: "logfmt", From: ".m"}}, newBlock("1",
		`{"a": 0, "m": "2026-10-01 12:00:00 a=1 b=2\n\tat \"x"}`, `{"m":"a=\"1\n2\""}`, `{"m":""}`, `{}`, `{"m":1}`, `{"m":"hello"}`))
	checkLines(t, "lines", strings.Split(r.bodies("")[0], "\n"), []string{
		`{"a":"1","m":"2026-10-01 12:00:00 a=1 b=2\n\tat \"x","b":"2"}`, `{"m":"a=\"1\n2\"","a":"1\n2"}`, `{"m":""}`,
	})
	checkLines(t, "dead", r.deadLetterSummaries(), []string{
		`{"m":"hello"} | line 6 of the input: from .m: not logfmt…`, `{"m":1} | line 5 of the input: from .m: it is a JSON number, not a string`,
		`{} | line 4 of the input: from .m: the line has no such field`,
	})
	r = runStep(t, Settings{Parse: &parse.Spec{Format: "json", From: ".m"}}, newBlock("", `{"m":"{\"\\u006d\":\n1.0}"}`))
	checkLines(t, "json", r.bodies(""), []string{`{"m":1.0}`})
}

func TestParseRejectsCROnlyLineEndings(t *testing.T) {
	for line, s := range map[string]parse.Spec{
		"a=1": {Format: "logfmt"}, "2026-10-01T12:00:00Z h a: m": {Format: "syslog"}, "took 5": {Regex: `(?P<ms>\d+)`},
	} {
		r := runStep(t, Settings{Parse: &s}, newBlock("1", line+"\r"+line, line+"\rmore"))
		checkLines(t, line, r.deadLetterSummaries(), []string{line + "\r" + line + " | line 1 of the input: it is several lines that end in CR alone…"})
	}
}

func TestTimesInFilters(t *testing.T) {
	for filter, want := range map[string]string{
		`"1970-01-01T02:00:01.5+02:00" | fromdate, fromdateiso8601`:               "1.5\n1.5",
		`"Mar  1 2026 12:00:00 CET" | strptime("%b %d %Y %T %Z")`:                 "[2026,2,1,11,0,0,0,59]",
		`"2026 60" | strptime("%Y %j") | todate`:                                  `"2026-03-01T00:00:00Z"`,
		`try ("12 IST" | strptime("%H %Z")) catch .`:                              `"the time zone \"IST\" is unknown…`,
		`[(1, "", "2026-03-01T12:00:00Z!") | (fromdate)?, (strptime("%FT%TZ"))?]`: "[]",
	} {
		checkLines(t, filter, runStep(t, Settings{JQ: filter}, newBlock("", "1")).bodies(""), []string{want})
	}
}
