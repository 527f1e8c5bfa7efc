package jq

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"testing"

	"weir/internal/tier"
)

// forceGojq is a prefix that makes a filter run entirely in the gojq interpreter. It shadows a builtin, which the
// compiler does not support.
const forceGojq = "def halt: 0; "

func newTestMachine(t testing.TB, filters ...string) *Machine {
	t.Helper()
	p, err := Compile(filters...)
	if err != nil {
		t.Fatalf("%s: %v", filters, err)
	}
	return p.NewMachine(1 << 20)
}

func mustRun(t testing.TB, m *Machine, line string) []Value {
	t.Helper()
	if err := m.Load([]byte(line)); err != nil {
		t.Fatalf("%s: %v", line, err)
	}
	outputs, err := m.Run(t.Context(), 0)
	if err != nil {
		t.Fatalf("%s: %v", line, err)
	}
	return outputs
}

func formatOutputs(outputs []Value) string {
	var lines []string
	for _, v := range outputs {
		lines = append(lines, string(v.AppendJSON(nil)))
	}
	return strings.Join(lines, " ")
}

const sampleRequest = `{"url": "/a\/\u00e9", "status": 503, "user": {"name": "Ann", "id": 7, "country": "ES"}, "id": 1, ` +
	`"items": [{"sku": "b", "n": 2}, {"sku": "a", "n": 1.5}], "ts": "2026-10-01T12:00:00Z"}`

// filterCases lists filters with what jq -c prints for sampleRequest. An allocFree filter must run without
// allocating, and thus without gojq.
var filterCases = []struct {
	allocFree    bool
	filter, want string
}{
	{true, `select(.status >= 500) | {url, status, country: .user.country}`, `{"url":"/a/é","status":503,"country":"ES"}`},
	{true, `select(.status < 500 or (.url | startswith("/b")))`, ``},
	{true, `.user, .nothing.here, .id.x?, .items[-1].sku`, `{"name":"Ann","id":7,"country":"ES"} null "a"`},
	{true, `.items | to_entries[] | .value + {key}`, `{"sku":"b","n":2,"key":0} {"sku":"a","n":1.5,"key":1}`},
	{true, `.ts[11:16], .url[2:], "a long é, \"b\""[7:12], .url == "/a/é", .status > 99`, `"12:00" "/é" "é, \"b" true true`},
	{true, `{id, sku: .items[].sku}`, `{"id":1,"sku":"b"} {"id":1,"sku":"a"}`},
	{true, `.id as $id | .items[] | select(.n > 1.5) | . + {$id, sku: "c"}`, `{"sku":"c","n":2,"id":1}`},
	{true, `.user | del(.id) | .z.y = 1 | .name |= ascii_upcase`, `{"name":"ANN","country":"ES","z":{"y":1}}`},
	{true, `"\(.ts[:10]) \(.status / 2) \(.items[0])"`, `"2026-10-01 251.5 {\"sku\":\"b\",\"n\":2}"`},
	{true, `[.url, .id, null, "a\"b\tc"] | @csv, @tsv, join("-")`, `"\"/a/é\",1,,\"a\"\"b\tc\"" "/a/é\t1\t\ta\"b\\tc" "/a/é-1--a\"b\tc"`},
	{true, `(.items | map(.n) | add, max, length), (.user | keys, keys_unsorted)`, `3.5 2 2 ["country","id","name"] ["name","id","country"]`},
	{true, `if .status | IN(200, 204) then "ok" elif any(.items[]; .n == 2) then .why // "two" else "no" end`, `"two"`},
	{true, `.url | split("/"), ltrimstr("/"), contains("é"), length`, `["","a","é"] "a/é" true 4`},
	{true, `.user | (keys_unsorted, [.[]], map(type), [.[]?] | @tsv)`, `"name\tid\tcountry" "Ann\t7\tES" "string\tnumber\tstring" "Ann\t7\tES"`},

	{false, `{url, at: (.ts | fromdate), id}`, `{"url":"/a/é","at":1790856000,"id":1}`},
	{true, `def f: {z: .id, id: .status}; f`, `{"z":1,"id":503}`},
	{true, `reduce .items[] as {$sku, $n} ({}; .[$sku] += $n), [foreach range(3) as $i (1; . + $i)]`, `{"b":2,"a":1.5} [1,2,4]`},
	{true, `.items | (group_by(.n > 0) | length), max_by(.n).sku, contains([{n: 2}]), (map(.sku) | unique, index("a"), . - ["a"])`, `1 "b" true ["a","b"] 1 ["b"]`},
	{true, `(.user.name | tonumber? // 0), first(.items[] | select(.n < 2)).sku, getpath(["user", "id"]), ([[[1]], 2] | flatten)`, `0 "a" 7 [1,2]`},
	{true, `{user} * {user: {z: 1, id: 2}} | setpath(["user", "b"]; 3) | del(.. | strings) | .user | map_values(. + 1)`, `{"id":3,"z":2,"b":4}`},
	{false, `def length: "mine"; .items | length`, `"mine"`},
	{false, `.id | (def select(f): 2; select(false)), select(true)`, `2 1`},
	{true, `.items | sort_by(.sku) | map({n, name: .sku})`, `[{"n":1.5,"name":"a"},{"n":2,"name":"b"}]`},
	{true, `.items[].n += 1 | del(.items[0], .url, .ts) | .user.z = 1 | .user.b = 2`,
		`{"status":503,"user":{"name":"Ann","id":7,"country":"ES","z":1,"b":2},"id":1,"items":[{"sku":"a","n":2.5}]}`},
	{true, `.user | with_entries(.key |= ascii_upcase)`, `{"NAME":"Ann","ID":7,"COUNTRY":"ES"}`},
	{true, `.user | to_entries | reverse | from_entries`, `{"country":"ES","id":7,"name":"Ann"}`},
	{false, forceGojq + `def f: .user; f | with_entries(select(.key != "id")), (to_entries | map(.key))`, `{"name":"Ann","country":"ES"} ["name","id","country"]`},
	{true, `reduce .user as $u (0; $u | tojson)`, `"{\"name\":\"Ann\",\"id\":7,\"country\":\"ES\"}"`},
	{false, `.ts | capture("(?<year>\\d+)-(?<month>\\d+)-(?<day>\\d+)")`, `{"year":"2026","month":"10","day":"01"}`},
	{false, `try (.url | tonumber) catch "none", first(range(1e9)), [limit(2; repeat(1))]`, `"none" 0 [1,1]`},
	{false, forceGojq + `def f: .user; f | [.[]], map(.), first(.[]?), join("-"), flatten, (del(.id) | add)`, `["Ann",7,"ES"] ["Ann",7,"ES"] "Ann" "Ann-7-ES" ["Ann",7,"ES"] "AnnES"`},
	{true, `[.. | numbers], (.user | [paths], [paths(strings)])`, `[503,7,1,2,1.5] [["name"],["id"],["country"]] [["name"],["country"]]`},
	{false, `{z: [[]], a: 1} | tostream`, `[["z",0],[]] [["z",0]] [["a"],1] [["a"]]`},
	{false, `.items[0] | (@base64 | @base64d), @uri, @html`, `"{\"sku\":\"b\",\"n\":2}" "%7B%22sku%22%3A%22b%22%2C%22n%22%3A2%7D" "{&quot;sku&quot;:&quot;b&quot;,&quot;n&quot;:2}"`},
	{false, `"{\"\(.id + 1)\": 0, \"\(.id)\": [ ]} " | fromjson, first(fromjson), (.[1:] | fromjson? // "no")`, `{"2":0,"1":[]} {"2":0,"1":[]} "no"`},
	{true, `.user | walk(if type == "object" then with_entries(.key |= "x" + .) else . end)`, `{"xname":"Ann","xid":7,"xcountry":"ES"}`},
}

// raceEnabled reports whether the race detector is on. sync.Pool then drops items at random, so allocations cannot
// be counted.
func raceEnabled() bool {
	info, ok := debug.ReadBuildInfo()
	return ok && slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"})
}

func TestFilterOutputsAndAllocations(t *testing.T) {
	for _, c := range filterCases {
		m := newTestMachine(t, c.filter)
		if got := formatOutputs(mustRun(t, m, sampleRequest)); got != c.want {
			t.Errorf("%s\ngot  %s\nwant %s", c.filter, got, c.want)
		}
		if !c.allocFree || raceEnabled() {
			continue
		}
		line, ctx := []byte(sampleRequest), t.Context()
		if n := testing.AllocsPerRun(10, func() { _ = m.Load(line); _, _ = m.Run(ctx, 0) }); n > 0 {
			t.Errorf("%s allocates %v times a line", c.filter, n)
		}
	}
}

func TestFilterCasesMatchInstalledJQ(t *testing.T) {
	tier.In(t, tier.E2E)
	tier.Need(t, "jq")
	for _, c := range filterCases {
		cmd := exec.CommandContext(t.Context(), "jq", "-c", c.filter)
		cmd.Stdin = strings.NewReader(sampleRequest)
		out, err := cmd.CombinedOutput()
		if got := strings.ReplaceAll(strings.TrimSpace(string(out)), "\n", " "); err != nil || got != c.want {
			t.Errorf("%s: %v\njq   %s\nwant %s", c.filter, err, got, c.want)
		}
	}
}

// TestUnusualInputsInBothEngines runs each filter both compiled and entirely in gojq. A case is {filter, line,
// want}.
func TestUnusualInputsInBothEngines(t *testing.T) {
	const unnormalized = `{ "b" : 1.50, "a":"\u0041\/", "b":1e3 }`
	deepest := strings.Repeat("[", maxNestingDepth) + strings.Repeat("]", maxNestingDepth)
	for _, c := range [][3]string{
		{`select(.a == "A/")`, unnormalized, unnormalized},
		{`select(.a | ascii_downcase | explode[0] == 97)`, " " + unnormalized + " \r", unnormalized},
		{`.`, `"\u0041"`, `"\u0041"`},
		{`.`, "[1,\n2]", `[1,2]`},
		{`.`, deepest, deepest},
		{`del(.z)`, unnormalized, unnormalized},
		{`.b, length, .c = 1`, unnormalized, `1e3 2 {"b":1e3,"a":"A/","c":1}`},
		{`.u.c, .u.d`, `{"u":{"c":1},"u":{"d":2}}`, `null 2`},
		{`.a, .["é"], .l[0].a`, `{"\u0061":1,"\u00e9":2,"l":[{"\u0061":3}]}`, `1 2 3`},
		{`{n}, .n == 9007199254740992, .n - 1`, `{"n":9007199254740993}`, `{"n":9007199254740993} false 9007199254740992`},
		{`.n, .n > 123456789012345678901234567890, .n + 1`, `{"n":123456789012345678901234567891}`,
			`123456789012345678901234567891 true 123456789012345678901234567892`},
		{`.s`, `{"s":"\ud83d\ude00\ud800\u0000"}`, `"😀�\u0000"`},
		{`[nan, infinite], (nan | type), ("/w==" | @base64d)`, `1`, `[null,1.7976931348623157e+308] "number" "�"`},
		{`"\(.)", @text, @json "x\(.)", {"\(.)": 1}`, `{"z":1,"a":2}`,
			`"{\"z\":1,\"a\":2}" "{\"z\":1,\"a\":2}" "x{\"z\":1,\"a\":2}" {"{\"z\":1,\"a\":2}":1}`},
		{`@json, (@base64 | @base64d), (@uri | @urid)`, `{"z":1,"a":2}`, `"{\"z\":1,\"a\":2}" "{\"z\":1,\"a\":2}" "{\"z\":1,\"a\":2}"`},
		{`@html`, `"<\u0000"`, `"&lt;\\0"`},
		{`.o[.k]?, .l[.i]?, .l[.i:]?, [.i[.k]?]`, `{"o":{"z":1},"k":"z","l":[1,2],"i":1}`, `1 2 [2] []`},
		{`.o[.k]? = 5 | .o, del(.o[.k]?).o`, `{"o":{"z":1},"k":"z"}`, `{"z":5} {}`},
		{`. + null, null + ., ([.] | add)`, `0.12345678901234567890`, `0.12345678901234567890 0.12345678901234567890 0.12345678901234567890`},
		{`[range(300000)] | length`, `1`, `300000`},
		{strings.Repeat("transpose | ", 2*maxGojqScripts+1) + ".[1]", `[[1,2]]`, `[2]`},
	} {
		for _, filter := range []string{c[0], forceGojq + c[0]} {
			if got := formatOutputs(mustRun(t, newTestMachine(t, filter), c[1])); got != c[2] {
				t.Errorf("%s on %s\ngot  %s\nwant %s", filter, c[1], got, c[2])
			}
		}
	}
}

func TestValuesOutliveTheNextRun(t *testing.T) {
	m := newTestMachine(t, `.s + "\n"`, `[.s, range(1000)]`)
	line := []byte(`{"s":"\u00e9"}`)
	if err := m.Load(line); err != nil {
		t.Fatal(err)
	}
	clear(line)
	outputs, _ := m.Run(t.Context(), 0)
	v := outputs[0]
	if outputs, err := m.Run(t.Context(), 1); err != nil || outputs[0].Kind() != Array {
		t.Fatal(outputs, err)
	}
	if got := string(v.AppendText(nil)); got != "é\n" || v.Kind().String() != "string" || !v.Truthy() {
		t.Errorf("got %q, a %v", got, v.Kind())
	}
}

func TestLoadRejectsInvalidJSON(t *testing.T) {
	m := newTestMachine(t, ".a")
	for line, want := range map[string]string{
		`{"é": x}`:                       `not JSON: unexpected "x" at column 7`,
		`{"a":1} {}`:                     `not JSON: unexpected "{" at column 9`,
		"{}\x00":                         `not JSON: unexpected "\x00" at column 3`,
		`{"a":01}`:                       `not JSON: unexpected "1" at column 7`,
		`[1.]`:                           `not JSON: unexpected "]" at column 4`,
		`[1,]`:                           `not JSON: unexpected "]" at column 4`,
		`NaN`:                            `not JSON: unexpected "N" at column 1`,
		`"\x"`:                           `not JSON: unexpected "x" at column 3`,
		"\"a\tb\"":                       `not JSON: unexpected "\t" at column 3`,
		"\ufeff{}":                       `not JSON: unexpected "\ufeff" at column 1`,
		"\"caf\xe9\"":                    `not JSON: byte 0xe9 at column 5 is not UTF-8: convert it, as with encoding: windows-1252 on a tap, or with iconv`,
		`{"a":"b`:                        `not JSON: the line ends too early, after column 7`,
		" \r":                            `not JSON: the line is empty`,
		strings.Repeat("[", 100_000):     `JSON nested more than 10000 deep`,
		strings.Repeat(`{"a":`, 100_000): `JSON nested more than 10000 deep`,
	} {
		if err := m.Load([]byte(line)); err == nil || err.Error() != want {
			t.Errorf("%.20q: %v, want %s", line, err, want)
		}
	}
}

func TestCompileReportsErrorOffsets(t *testing.T) {
	for marked, want := range map[string]string{ // ‸ marks the expected offset
		`.a | ‸| .b`:                           `unexpected token "|"`,
		`select(.a‸`:                           `the filter ends too early`,
		`‸`:                                    `the filter is empty; "." passes every line`,
		`.selct, "selct", {selct} | ‸selct(.)`: `function not defined: selct/1`,
		`length | ‸length(1)`:                  `function not defined: length/1`,
		`. as $ab | $ab, {‸$a}`:                `variable not defined: $a`,
		`break ‸$out`:                          `label not defined: $out`,
		`‸$_codec`:                             `variable not defined: $_codec`,
		`@csv, ‸@cs "\(.)"`:                    `format not defined: @cs`,
		`test("a") or ‸test("(")`:              "the pattern of test is invalid: missing closing ): `(`",
		`sub("a"; "x") | ‸test("a"; "ix")`:     `test has no flag "x": there are g, i and m`,
		`.env, ‸env.HOME`:                      `env is not available: a filter does not read the environment`,
		`"\(‸$ENV)"`:                           `$ENV is not available: a filter does not read the environment`,
		`[‸inputs]`:                            `inputs is not available: a filter sees one line at a time`,
		`., ‸halt`:                             `halt is not available: use error to reject a line`,
		`‸debug("x")`:                          `debug is not available: a filter has no standard error`,
		` ‸import "a" as a; .`:                 `import and include are not available: a filter does not read files`,
		".a‸\x00 | b":                          `the filter has a zero byte`,
		strings.Repeat(" ", 64<<10) + "‸.":     `the filter is longer than 65536 bytes`,
	} {
		before, after, _ := strings.Cut(marked, "‸")
		_, err := Compile(".", before+after)
		if e, ok := errors.AsType[*SyntaxError](err); !ok || *e != (SyntaxError{1, len(before), want}) {
			t.Errorf("%.50s: %#v, want %s", marked, err, want)
		}
	}
	t.Setenv("SECRET", "x")
	if got := formatOutputs(mustRun(t, newTestMachine(t, `(def env: 1; env), env`), "0")); got != "1 {}" {
		t.Errorf("env outside the scope of a definition gives %s", got)
	}
}

func TestRunReportsErrors(t *testing.T) {
	doubled := strings.Repeat("[., .] | ", 40)
	for filter, want := range map[string]string{
		`1, .a.b`:                    `expected an object but got: number (1)`,
		`{x: (.a | ascii_downcase)}`: `ascii_downcase cannot be applied to: number (1)`,
		`error("two\nlines")`:        `error: two lines`,
		`error({a})`:                 `error: {"a":1}`,
		`error("x" * 1000)`:          `error: ` + strings.Repeat("x", 293) + ` ...`,
		`repeat("x" * 100)`:          `the output exceeds 1048576 bytes`,
		`"x" * 600000 | ., .`:        `the output exceeds 1048576 bytes`,
		doubled + `.`:                `the output exceeds 1048576 bytes`,
		`reduce range(1001) as $i (0; [[[[[[[[[[.]]]]]]]]]])`: `JSON nested more than 10000 deep`,
		`reduce range(20000) as $i (0; [.])`:                  `JSON nested more than 10000 deep`,
	} {
		m := newTestMachine(t, filter)
		if err := m.Load([]byte(`{"a":1}`)); err != nil {
			t.Fatal(err)
		}
		if outputs, err := m.Run(t.Context(), 0); err == nil || err.Error() != want || outputs != nil {
			t.Errorf("%.50s: %d outputs and %v, want %s", filter, len(outputs), err, want)
		}
	}
}

func TestMemoryIsBounded(t *testing.T) {
	for _, filter := range []string{`"x" | try until(false; . + .)`, `{a: [repeat(1)]}`, `def f: 1 + f; f`} {
		m := newTestMachine(t, filter)
		m.guard.maxGrowthBytes = 4 << 20
		runtime.GC() // Garbage from earlier tests would raise the baseline.
		if _, err := m.Run(t.Context(), 0); err == nil || err.Error() != "the filter takes more than 4 MiB of memory" {
			t.Errorf("%s: %v", filter, err)
		}
	}
}

func TestScriptWithDynamicRegexIsRecompiled(t *testing.T) {
	for filter, want := range map[string]bool{`.p as $p | .s | test($p)`: true, `.p as $p | .s | split($p; null) | length > 1`: true, `.s | sub("a"; "") == "b"`: false} {
		m := newTestMachine(t, forceGojq+filter)
		code := &m.program.filters[0].fallback.code
		first := code.Load()
		for i := range 300 {
			if got := formatOutputs(mustRun(t, m, fmt.Sprintf(`{"s":"ab","p":"a|%d","more":"%1000s"}`, i, ""))); got != "true" {
				t.Fatalf("%s: %s", filter, got)
			}
		}
		if recompiled := code.Load() != first; recompiled != want {
			t.Errorf("%s: compiled anew: %v", filter, recompiled)
		}
	}
}

// TestRepeatedScansFallBackToGojq checks the scan budget. Compiled code finds an item by reading those before it,
// so a loop of lookups in a long line must fall back to gojq.
func TestRepeatedScansFallBackToGojq(t *testing.T) {
	var members []string
	for i := range 3000 {
		members = append(members, fmt.Sprintf(`"%d":1`, i))
	}
	line := `{"o":{` + strings.Join(members, ",") + `},"l":[` + strings.Repeat("1,", 2999) + `1]}`
	for _, search := range []string{`.l[-$i]`, `.o["2999"]`, `.l[2999:][0]`, `(.l | length) / 3000`} {
		m := newTestMachine(t, `[.][0] | [.l[] as $i | `+search+`] | add`)
		if got := formatOutputs(mustRun(t, m, line)); got != "3000" || !m.needsFallback || m.scanBudget < -int64(4*len(line)) {
			t.Errorf("%s: got %s; left to gojq: %v, with %d bytes left to search", search, got, m.needsFallback, m.scanBudget)
		}
	}
}

// A countdownContext expires after Err has been called a given number of times.
type countdownContext struct {
	context.Context
	callsLeft *int
}

func (f countdownContext) Err() error {
	if *f.callsLeft--; *f.callsLeft < 0 {
		return context.DeadlineExceeded
	}
	return nil
}

func TestContextStopsInfiniteFilters(t *testing.T) {
	list := "[" + strings.Repeat("0,", 999) + "0]"
	for _, filter := range []string{
		`until(false; .)`, `def f: 1 + f; f`, `{a: (try until(false; .) catch 1)}`, `.[] | repeat(empty)`,
		`.[] as $a | .[] as $b | .[] as $c | .[] as $d | empty`,
	} {
		m := newTestMachine(t, filter, "length")
		if err := m.Load([]byte(list)); err != nil {
			t.Fatal(err)
		}
		if _, err := m.Run(countdownContext{t.Context(), new(1000)}, 0); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("%s: %v", filter, err)
		}
		if outputs, err := m.Run(t.Context(), 1); err != nil || formatOutputs(outputs) != "1000" {
			t.Errorf("after %s: %s, %v", filter, formatOutputs(outputs), err)
		}
	}
}
