package jq

import (
	"bytes"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/itchyny/gojq"

	"weir/internal/tier"
)

var (
	numFilters = flag.Int("filters", 1500, "how many random filters each seed draws")
	seed       = flag.Uint64("seed", 1, "the seed of the random filters and documents")
)

// An inputGenerator generates random JSON documents and jq filters. Both use the same few member names, so that the
// paths in a filter often exist in a document.
type inputGenerator struct{ *rand.Rand }

func (g inputGenerator) pick(choices ...string) string { return choices[g.IntN(len(choices))] }

func (g inputGenerator) number() string {
	if g.IntN(5) > 0 {
		return g.pick("0", "1", "2", "3", "-1", "-2", "7", "500", "1.5", "0.1", "2.50", "1.0", "-0.25", "229.56")
	}
	return g.pick("-0", "0.0", "-0.0", "1e2", "1E-7", "1e21", "9007199254740992", "9007199254740993", "9007199254740992.0", "4503599627370497",
		"9223372036854775807", "-9223372036854775808", "1759320000123456789", "123456789012345678901234567890", "1e999", "0.30000000000000004")
}

func (g inputGenerator) stringLiteral() string {
	return g.pick(`""`, `"a"`, `"b"`, `"ab"`, `"\u0061"`, `"A,b"`, `"é"`, `"\u00e9"`, `"a\"b\\"`, `"\t\n\u0000"`, `"\/x"`, `"12"`, `"-1.50"`, `"007"`,
		`"\ud83d\ude00"`, `"😀 and more than eight bytes"`, `"\ud800"`, `"]}"`, `"a,b,,C"`)
}

// value generates a JSON value for the member with the given name. The name usually determines the type: n is a
// number, s a string, l a list and o an object.
func (g inputGenerator) value(name string, depth int, whitespace string) string {
	if g.IntN(8) == 0 || !strings.Contains("nslo", name) {
		name = g.pick("n", "n", "s", "s", "l", "o", "")
	}
	var parts []string
	switch {
	case name == "n":
		return g.number()
	case name == "s":
		return g.stringLiteral()
	case name == "l" && depth > 0:
		kind := g.pick("n", "s", "o", "a")
		for range g.IntN(4) {
			parts = append(parts, g.value(kind, depth-1, whitespace))
		}
		return "[" + whitespace + strings.Join(parts, whitespace+","+whitespace) + whitespace + "]"
	case name == "o" && depth > 0:
		for range g.IntN(4 * depth) {
			name := g.pick("n", "s", "l", "o", "n", "s", "l", "o", "a", "b", "é", `\u006e`, `\u006f`, `a\"b\\`)
			parts = append(parts, `"`+name+`"`+whitespace+":"+whitespace+g.value(name, depth-1, whitespace))
		}
		return "{" + whitespace + strings.Join(parts, whitespace+","+whitespace) + whitespace + "}"
	}
	return g.pick("null", "true", "false")
}

func (g inputGenerator) document() string { return g.value("o", 3, g.pick("", "", " ", "\t\r")) }

// grammar holds the productions for random filters, separated by ~. Each nonterminal has two lists: simple forms,
// which end the recursion, and compound forms. In a production, %# is a number, %$ a string, and % with a capital
// letter a nonterminal:
//
//   - X usually yields anything, N a number, S a string, L a list, O an object, and B a boolean.
//   - P is a path, and I iterates over nested values.
//   - A calls an array builtin, K is a key that works for any value, and C is control flow.
//   - E edits the paths U.
var grammar = map[byte][2]string{
	'P': {`.n ~ .s ~ .l ~ .o ~ .a ~ .o.n ~ .o.o.s ~ .["é"] ~ ."a\"b\\" ~ .o["a"] ~ .z ~ .z.y`, `%P`},
	'N': {`.n ~ .n ~ .o.n ~ %# ~ %#`, `(%N + %N) ~ (%N - %N) ~ (%N * %N) ~ (%N / %N) ~ (%N %% %N) ~ (-%N) ~ (%X | length) ~ (%N | floor) ~
		(%N | ceil) ~ (%N | round) ~ (%N | sqrt) ~ (%N | abs) ~ (%N | fabs) ~ (%S | tonumber) ~ (%N // %N) ~ ([%N, %N] | add) ~ (%N, %N) ~ (%N | exp2)`},
	'S': {`.s ~ .s ~ .o.s ~ %$ ~ %$`, `(%S + %S) ~ (%S | ascii_downcase) ~ (%S | ascii_upcase) ~ (%S | ltrimstr(%$)) ~ (%S | rtrimstr(%$)) ~ (%X | type) ~
		(%X | scalars | tostring) ~ "<\(%X | scalars)|\(%N | scalars)>" ~ ([%X | scalars] | tojson) ~ @json "\(%S | scalars)" ~ (%L | join(%$)) ~ (%L | @csv) ~ (%L | @tsv) ~
		(%S)[%N:%N] ~ (%S)[1:] ~ (%S)[:-1] ~ (%S // %S) ~ (%S | @base64) ~ (%S, %S)`},
	'L': {`.l ~ .l ~ .o.l ~ [] ~ [1, "a"]`, `[%X] ~ [%X, %X] ~ [%S, %N] ~ (%L + %L) ~ (%L | map(%X)) ~ (%O | keys) ~ (%S | split(%$)) ~ (%L)[%N:] ~ (%L)[:2] ~
		[(%O)[]] ~ (%L | sort) ~ (%L | arrays | to_entries) ~ (%L - %L)`},
	'O': {`. ~ . ~ .o ~ {} ~ {n, s} ~ {"é", o}`, `{a: %X, n: %N} ~ {s: %S, l, s: %X} ~ {(%S): %X, a: 1} ~ {"k\(%N | scalars)": %X} ~ (%O + %O) ~ (%O | del(%P)) ~ del(%P, %P) ~
		(%P = %X) ~ (%O | %P = %X) ~ (%P |= %X) ~ (.n += %N) ~ (.o.n *= %N) ~ (.n -= %N) ~ (.n /= %N) ~ (.n %%= %N) ~ (%P //= %X) ~ select(%B) ~
		(%X as $v | {$v, w: %X}) ~ (%S as $v | {$v: %X}) ~ ([%O, %O] | add) ~ (%O * %O) ~ (%O | with_entries(select(.value | %B))) ~
		(%O | to_entries | map(.value |= %X) | from_entries) ~ ([{key: %S, value: %X}, {name: "a"}][:%N] | from_entries)`},
	'B': {`true ~ false ~ .a ~ has("n") ~ (.n > 1)`, `(%X == %X) ~ (%X != %X) ~ (%X < %X) ~ (%N <= %N) ~ (%N == %N) ~ (%S > %S) ~ (%N >= %N) ~ (%L < %L) ~ (%B and %B) ~
		(%B or %X) ~ (%X | not) ~ (%S | startswith(%$)) ~ (%S | endswith(%$)) ~ (%S | contains(%$)) ~ (%S | test("^a|é$")) ~ (%S | test("A"; "i")) ~ (%O | has(%$)) ~
		(%X | IN(%X, %X)) ~ (%L | any) ~ (%L | all(%B)) ~ any(%X; %B) ~ (%L | contains([1]))`},
	'A': {`(.l | sort) ~ (.l | unique) ~ (.l | reverse) ~ (.l | flatten) ~ [range(3)]`, `([%X, %X, %X] | sort) ~ ([%O, %O, %L, %L] | unique) ~
		(%L | sort_by(%K)) ~ (%L | group_by(%K)) ~ (%L | unique_by(%K)) ~ (%L | min_by(%K)) ~ (%L | max_by(%K)) ~ (%L | reverse) ~ ([%L, [%L]] | flatten(%#)) ~
		(%L | index(%#), rindex(.[0])) ~ (%L | indices(.[1:], %$)) ~ (%X | contains(%X)) ~ (%L | inside(. + [%#])) ~ (%O | contains({n}, {o})) ~ IN(%X; %X) ~
		(%S | in({a: 1})) ~ add(%N) ~ (%L | nth(%#)) ~ (%X | iterables) ~ getpath([%S], ["l", %N], ["o", "n"]) ~ (%L | INDEX(type)) ~
		[paths(scalars)] ~ (%X | walk(%K)) ~ walk(numbers += 1)`},
	'K': {`. ~ type ~ .n? ~ (.s?, .n?) ~ values ~ (. > 1)`, `%K ~ %K ~ [%K] ~ (%K, %K) ~ (%X)?`},
	'C': {`first(.l[]) ~ last(.l[]) ~ range(1; 3) ~ range(2; 0; -0.5)`, `range(%N %% 5) ~ range(%N %% 3; 4, 2; 1.5, 1) ~ limit(%N; %X, %X) ~ first(.l[] | %K) ~
		last(%X) ~ isempty(%X) ~ all(%X; %K) ~ (reduce (%X) as $v (%X; [., $v])) ~ (reduce (%N, %N) as $v (0; . + $v | %K)) ~
		(reduce (%S, %S | strings) as $v ({}; .[$v] += 1)) ~ (foreach (%X) as $v (%N; %K; [., $v])) ~ (foreach (%L, %L) as [$v] (%X; [$v, .])) ~
		(%L as [$v, $w] | [$w, $v, %X]) ~ (%O as {$n, "l": [$v], $o: {s: $w}} | [$n, $v, $o, $w]) ~ (%X as [$v] ?// $v | $v) ~
		(def f: %X; f, (%O | f)) ~ (def f(g; $v): [g, $v, (.o | g)]; f(%X; %X)) ~ (def f(g): [g]; def g: %X; f(f(g))) ~ (def f($v; $w): [$v, $w]; f(%X; %X)) ~
		(%X as $v | def f(g): 1 as $v | [g, $v]; def h: $v; 2 as $v | f(h, $v), (label $out | h, $v)) ~ (def f: 1; def g: f; def f: %X; [f, g]) ~
		(def f(g): label $out | g; f(%X)) ~ (def f: if . > [] then .[] | f else . end; %L | f) ~ (def f(type): numbers, type; %X | f(1))`},
	'U': {`%P ~ .l[] ~ .l[0] ~ .l[0 - 1] ~ .o[] ~ .[] ~ .l[].n ~ .z[]? ~ .l[2]`, `%U ~ (%U, %U) ~ (%U | select(%K)) ~ (%U | numbers) ~ (.o | %U) ~ .[%S | strings] ~ .o[%$, %$] ~
		.l[%N %% 4] ~ ."\(%S | strings)"`},
	'E': {`del(%U) ~ (%U = 1)`, `del(%U) ~ del(%U, %U) ~ (%U = %X) ~ (%U |= %K) ~ (%U += %N) ~ (%U //= %X) ~ (%X | map_values(%K)) ~ (%E | %E) ~ (%E | %X) ~
		setpath([%S | strings], ["l", %N %% 3], ["o", "n"]; %X) ~ pick(%P, %P) ~ ((.. | numbers) += 1) ~ (. * {o: %O}) ~ (%X | tonumber?) ~ (try (%P | fromjson) catch %#)`},
	'I': {`.. ~ paths ~ tostream`, `(%X | ..) ~ (%X | paths) ~ (%X | tostream) ~ (%X | flatten) ~ (.l[]? |= %X) ~ del(.l[][]?)`},
	'X': {`%P ~ %P ~ . ~ null ~ %# ~ %$ ~ .l[0] ~ .l[-1] ~ .l[] ~ .[]? ~ .a[]? ~ .a.n? ~ .n? ~ .l[1]? ~ .l[]?.n?`, `%N ~ %S ~ %L ~ %O ~ %B ~ %N ~ %S ~ %L ~ %O ~ %B ~ (%O | %X) ~
		(%O | %X) ~ (%X, %X) ~ (%X // %X) ~ (%X, empty) ~ (%X)? ~ (try %X catch .) ~ if %B then %X else %X end ~ if %B then %X elif %B then %X end ~ (%L)[%N] ~
		%A ~ %A ~ %A ~ %A ~ %C ~ %C ~ %C ~ %C ~ %E ~ %E ~ %E ~
		(%O)[%S] ~ .o[%S]? ~ (%L | first) ~ (%L | last) ~ (%L | min) ~ (%L | max) ~ (%L | add) ~ (%X | values) ~ (%X | strings) ~ (%X | numbers) ~ (%X | objects) ~
		(%O as $v | %X | [., $v.n]) ~ (%X as $v | %O as $w | [$v] | index($w)) ~ first(%X) ~
		(%S | fromjson) ~ ([%N, %S] | tojson | fromjson) ~ (%L)[][%N]? ~ %I ~ (def length: 7; %X | length) ~ (select(%B) | %X)`},
}

func (g inputGenerator) filter(kind byte, depth int) string {
	forms := grammar[kind][0]
	if depth > 0 && g.IntN(5) > 0 {
		forms = grammar[kind][1]
	}
	form := strings.TrimSpace(g.pick(strings.Split(forms, "~")...))
	var b strings.Builder
	for i := 0; i < len(form); i++ {
		if form[i] != '%' {
			b.WriteByte(form[i])
			continue
		}
		switch i++; form[i] {
		case '%':
			b.WriteByte('%')
		case '#':
			b.WriteString(g.number())
		case '$':
			b.WriteString(g.stringLiteral())
		default:
			b.WriteString(g.filter(form[i], depth-1))
		}
	}
	return b.String()
}

// mustDecodeJSON decodes text with encoding/json, and fails the test if it is invalid.
func mustDecodeJSON(t testing.TB, text []byte) (v any) {
	d := json.NewDecoder(bytes.NewReader(text))
	d.UseNumber()
	if err := d.Decode(&v); err != nil || !json.Valid(text) || !utf8.Valid(text) {
		t.Fatalf("%q is no JSON: %v", text, err)
	}
	return v
}

func marshal(v any) string {
	text, _ := gojq.Marshal(v)
	return string(text)
}

// runPlainGojq runs code directly in the gojq interpreter, without this package's scanner, codec or compiled
// closures. The members of its outputs are sorted.
func runPlainGojq(t testing.TB, code *gojq.Code, line string, variables ...any) (outputs []string) {
	for iter := code.Run(mustDecodeJSON(t, []byte(line)), variables...); ; {
		v, more := iter.Next()
		if !more {
			return outputs
		}
		if err, failed := v.(error); failed {
			return []string{"fails: " + toShortLine(err.Error())}
		}
		outputs = append(outputs, marshal(mustDecodeJSON(t, []byte(marshal(v)))))
	}
}

// TestCompiledCodeAgreesWithGojq runs random filters on random documents, and compares the results with those of
// unmodified gojq. It also checks that enough runs stay in compiled code for the comparison to be meaningful.
func TestCompiledCodeAgreesWithGojq(t *testing.T) {
	tier.Slow(t)
	for _, seed := range append(tier.FreshSeeds(t, 20), *seed) {
		g := inputGenerator{rand.New(rand.NewPCG(seed, 0))}
		var succeeded, withoutGojq, compiled, orderDiffs int
		for range *numFilters {
			text := g.filter('X', 1+g.IntN(4))
			p, err := Compile(".o.o.n, .l", text) // The first filter adds unrelated paths for the scanner.
			if err != nil {
				t.Fatalf("seed %d: %s: %v", seed, text, err)
			}
			q, _ := gojq.Parse(text)
			code, _ := gojq.Compile(q)
			m := p.NewMachine(0)
			if p.filters[1].compiled != nil {
				compiled++
			}
			for range 8 {
				line := g.document()
				if err := m.Load([]byte(line)); err != nil {
					t.Fatalf("seed %d: %s: %v", seed, line, err)
				}
				outputs, err := m.Run(t.Context(), 1)
				if m.guard.err != nil && strings.Contains(text, "*") { // Plain gojq would repeat a string without any limit.
					continue
				}
				got := []string{fmt.Sprint("fails: ", err)}
				if err == nil {
					got = got[:0]
					if succeeded++; m.codec.inputText == nil { // The codec has decoded nothing, so gojq did not run.
						withoutGojq++
					}
				}
				for _, v := range outputs {
					got = append(got, marshal(mustDecodeJSON(t, v.AppendJSON(nil))))
					if text := v.AppendJSON(nil); v.flags&flagVerbatim == 0 && !bytes.Equal(text, appendNormalized(nil, text)) {
						t.Fatalf("seed %d: %s on %s: %s is not in normal form", seed, q, line, text)
					}
				}
				want := runPlainGojq(t, code, line)
				if !slices.Equal(got, want) {
					// An empty codec sorts members alphabetically, as plain gojq does. If the filter needs that sorting and then gives
					// the expected result, only the member order differed.
					sorter := &gojqCodec{hints: &orderHints{}, knownOrders: map[uintptr]orderedObject{}}
					if sorted := runPlainGojq(t, p.filters[1].fallback.code.Load(), line, sorter, m); sorter.firstNameIndex != nil && slices.Equal(sorted, want) {
						orderDiffs++
						continue
					}
					t.Errorf("seed %d: %s\non   %s\ngot  %s\nwant %s", seed, text, line, got, want)
					break
				}
			}
		}
		t.Logf("seed %d: %d of %d filters compiled; %d of %d runs succeeded, %d of them without gojq; %d differ by the order of members",
			seed, compiled, *numFilters, succeeded, *numFilters*8, withoutGojq, orderDiffs)
		if compiled < *numFilters*8/10 || succeeded < *numFilters*8/2 || withoutGojq < succeeded*3/4 || orderDiffs > *numFilters*8/10 {
			t.Errorf("seed %d: too few runs took the compiled code for this test to say much", seed)
		}
	}
}

func TestKeysAreEqualWhenValuesAre(t *testing.T) {
	g := inputGenerator{rand.New(rand.NewPCG(*seed, 1))}
	m := newTestMachine(t, ".[]")
	equal := 0
	for range *numFilters * 10 {
		kind := g.pick("n", "n", "s", "l", "o")
		line := "[" + g.value(kind, 1, "") + "," + g.value(kind, 1, " ") + "]"
		pair := mustRun(t, m, line)
		values := mustDecodeJSON(t, []byte(line)).([]any)
		a, b := pair[0].AppendKey(nil), pair[1].AppendKey(nil)
		want := gojq.Compare(values[0], values[1]) == 0
		if bytes.Equal(a, b) != want || gojq.Compare(mustDecodeJSON(t, a), values[0]) != 0 || bytes.ContainsAny(b, "\t\n") {
			t.Fatalf("%s has the keys %s and %s", line, a, b)
		}
		if want {
			equal++
		}
	}
	if equal < *numFilters/10 {
		t.Errorf("only %d pairs were equal", equal)
	}
}

// checkLoad checks that the scanner and encoding/json agree on whether line is valid, and reports whether it is.
func checkLoad(t testing.TB, m *Machine, line []byte) bool {
	err := m.Load(line)
	if want := json.Valid(line) && utf8.Valid(line); (err == nil) != want && err != errTooDeep {
		t.Fatalf("%q: %v, but valid is %v", line, err, want)
	}
	return err == nil
}

func TestScannerAgreesWithEncodingJSON(t *testing.T) {
	tier.Slow(t)
	g := inputGenerator{rand.New(rand.NewPCG(*seed, 2))}
	m := newTestMachine(t, ".o.n, .s")
	const specialBytes = "{}[]\",:\\ 019.eE+-u\x00\x1f\x7f\x80\xc3\xff"
	valid, total := 0, *numFilters*25
	for range total {
		line := []byte(g.document())
		i, c := g.IntN(len(line)), specialBytes[g.IntN(len(specialBytes))]
		switch g.IntN(5) {
		case 0:
			line[i] = c
		case 1:
			line[i] = byte(g.Uint32())
		case 2:
			line = slices.Insert(line, i+g.IntN(2), c)
		case 3:
			line = slices.Delete(line, i, i+1)
		case 4:
			line = line[:i]
		}
		if checkLoad(t, m, line) {
			valid++
		}
	}
	if valid < total/20 || valid > total/2 {
		t.Errorf("%d of %d changed lines are valid", valid, total)
	}
}

// FuzzRun compares the scanner with encoding/json, and compiled code with the same filter run entirely in gojq.
func FuzzRun(f *testing.F) {
	g := inputGenerator{rand.New(rand.NewPCG(1, 3))}
	for range 50 {
		f.Add(g.filter('X', 2), []byte(g.document()))
	}
	f.Fuzz(func(t *testing.T, text string, line []byte) {
		p, err := Compile(text)
		if err != nil {
			if offset := err.(*SyntaxError).Offset; offset < 0 || offset > len(text) {
				t.Fatalf("offset %d", offset)
			}
			return
		}
		m := p.NewMachine(1 << 16)
		if !checkLoad(t, m, line) {
			return
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		var results [2]string
		for i := range results {
			outputs, err := m.Run(ctx, 0)
			if err != nil {
				return
			}
			for _, v := range outputs {
				mustDecodeJSON(t, v.AppendJSON(nil))
				results[i] += string(v.AppendKey(nil)) + "\n"
			}
			p.filters[0].compiled = nil
		}
		// These constructs expose the current time or the order of members, which is only estimated in gojq.
		mayDiffer := slices.ContainsFunc([]string{"tojson", "tostring", `\(`, "@", "_entries", "keys_unsorted", "now",
			"[]", "..", "map", "add", "join", "paths", "recurse", "flatten", "tostream"},
			func(s string) bool { return strings.Contains(text, s) })
		if results[0] != results[1] && !mayDiffer {
			t.Fatalf("compiled: %sgojq: %s", results[0], results[1])
		}
	})
}
