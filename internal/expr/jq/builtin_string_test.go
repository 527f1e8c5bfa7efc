package jq

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"weir/internal/expr/pattern"
	"weir/internal/tier"
)

// textFilterTemplates lists filters, separated by ~, for the string, regex, time and math builtins. They read the
// members that textLine generates. RE, FLAGS and WITH are placeholders for a pattern, its flags and a replacement.
const textFilterTemplates = `.s | test(RE) ~ .s | test(RE; FLAGS) ~ .s | match(RE) ~ .s | match(RE; FLAGS) ~ .s | capture(RE) ~ .s | capture(RE; FLAGS) ~
	.s | scan(RE) ~ .s | scan(RE; FLAGS) ~ .s | splits(RE) ~ .s | splits(RE; FLAGS) ~ .s | split(RE; FLAGS) ~ .s | sub(RE; WITH) ~
	.s | sub(RE; WITH; FLAGS) ~ .s | gsub(RE; WITH) ~ .s | gsub(RE; WITH; FLAGS) ~ .s | {a: capture(RE; FLAGS), b: scan(RE)} ~
	RE as $r | .s | gsub($r; "a b" | gsub($r; WITH)) ~ .s | match(RE, RE; FLAGS) ~ .t as $t | .s | test($t), test($t; "i") ~
	.date | fromdate ~ .date | fromdateiso8601 | todateiso8601 ~ .f as $f | .time | strptime($f) ~ .f as $f | .time | strptime($f) | mktime ~
	.n, .at | todate ~ .n, .at | gmtime ~ .at | gmtime | mktime ~ .f as $f | .at | ., gmtime | strftime($f) ~ .l | mktime ~ .l | todate ~
	[2026, 1, 2, 3, 4, .n] | mktime ~ .s as $f | .at | strftime($f) ~ now > 1e9 ~
	.t as $t | .s | index($t), rindex($t), indices($t) ~ .s / .t ~ .s * .n ~ .at * 300 | todate, (gmtime | ., mktime) ~
	.t as $t | .s | trimstr($t), split($t) ~ .s | trim, ltrim, rtrim, utf8bytelength ~ .s | explode | ., implode ~ [.n] | implode ~
	.s | @html, @uri, @base64, @sh ~ .l | @sh ~ @sh "echo \(.s) \(.n)" ~ .s | @urid ~ .s | @uri | @urid ~ .t | @base64d ~ .s | @base64 | @base64d ~
	.s | try toboolean catch 0, ("true", "false", true | toboolean) ~ .json | fromjson ~
	.n | trunc, cbrt, sin, cos, tan, atan ~ .n | log, log2, log10 ~ .n | exp, exp10 ~ .n / 9 | asin, acos ~ .n | isnan, isinfinite ~
	pow(.n, 2; 3, .m) ~ atan2(.n; .m) ~ fmod(.n; .m) ~ hypot(.n; .m)`

// concatRandom concatenates up to maxCount random choices.
func (g inputGenerator) concatRandom(maxCount int, choices ...string) string {
	var b strings.Builder
	for range g.IntN(maxCount + 1) {
		b.WriteString(g.pick(choices...))
	}
	return b.String()
}

// textFilter fills the placeholders of a template with random values.
func (g inputGenerator) textFilter(form string) string {
	for strings.Contains(form, "RE") {
		re := g.concatRandom(3, `a`, `b*`, `.`, `.*?`, `\s+`, `\b`, `^`, `$`, `|`, `é?`, `[^a]`, `(a|B)`, `(?<x>\w)`, `(?<y>[é"])?`, `(,)*`, `(a*)*`)
		form = strings.Replace(form, "RE", marshal(re), 1)
	}
	return strings.NewReplacer(
		"FLAGS", g.pick(`null`, `""`, `"g"`, `"g"`, `"i"`, `"gi"`, `"mg"`, `("g", "i")`),
		"WITH", g.pick(`""`, `"-"`, `"\"\n"`, `.x`, `"<\(.x)\(.y)>"`, `(.x // "a" | ascii_upcase)`, `(.y | values)`, `("1", "2")`, `1`),
	).Replace(form)
}

func (g inputGenerator) textLine() string {
	text := func(maxCount int) string {
		if g.IntN(12) == 0 {
			return g.pick(`null`, `true`, `1.50`, `[ "a", null ]`, `{"b": 1, "a": 2}`)
		}
		return `"` + g.concatRandom(maxCount, "a", "a", "b", "B", " ", ",", "é", `\u00e9`, `\u00a0`, "😀", `\"`, `\\`, `\n`, `\u0000`, "'<&>", "%", "%41", "%ff", "+~", "YQ", "=") + `"`
	}
	timestamp := time.Unix(g.Int64N(5e9)-1e9, g.Int64N(2)*g.Int64N(1e9)).In(time.FixedZone("", 1800*(g.IntN(5)-2)))
	format, layout, _ := strings.Cut(g.pick("%Y-%m-%dT%H:%M:%SZ~2006-01-02T15:04:05Z", "%d/%b/%Y:%T %z~02/Jan/2006:15:04:05.999 -0700",
		"%b %e %R~Jan _2 15:04", "%A, %-d %B %y %r %Z~Monday, 2 January 06 03:04:05 PM CET", "%Y %j~2006 002", "%F~2006-01-02 ", "%F~2006-01-02 x",
		"%F %Z~2006-01-02 IST", "%s~20060102", "~"), "~")
	date := timestamp.Format(g.pick(time.RFC3339, time.RFC3339Nano, time.DateTime, time.DateOnly, "2006-01-02T15:04:05-0700", time.Kitchen))
	return fmt.Sprintf(`{"s":%s,"t":%s,"n":%s,"m":%s,"l":%s,"at":%v,"date":%q,"f":%q,"time":%q,"json":%s}`, text(12), text(2), g.value("n", 1, ""),
		g.number(), g.value("l", 1, " "), toEpochSeconds(timestamp), date, format, timestamp.Format(layout), marshal(g.document()+g.pick("", " \n", "1")))
}

// TestCompiledTextAgreesWithGojq compares each compiled filter with the same filter run entirely in the gojq
// interpreter. The reference includes this package's time builtins, which accept more formats than gojq's own.
func TestCompiledTextAgreesWithGojq(t *testing.T) {
	tier.Slow(t)
	result := func(m *Machine, line string) (text string, ok bool) {
		if err := m.Load([]byte(line)); err != nil {
			t.Fatal(line, err)
		}
		outputs, err := m.Run(t.Context(), 0)
		for _, v := range outputs {
			b := v.AppendJSON(nil)
			if !bytes.Equal(b, appendNormalized(nil, b)) {
				t.Errorf("%s is not in normal form", b)
			}
			text += marshal(mustDecodeJSON(t, b)) + " "
		}
		return fmt.Sprint(text, err), err == nil
	}
	for _, seed := range append(tier.FreshSeeds(t, 5), *seed) {
		g := inputGenerator{rand.New(rand.NewPCG(seed, 4))}
		for form := range strings.SplitSeq(textFilterTemplates, "~") {
			withoutGojq := 0
			for i := 0; i < max(*numFilters/150, 10) || withoutGojq == 0; i++ {
				filter := g.textFilter(form)
				m := newTestMachine(t, filter)
				f := &m.program.filters[0]
				compiled := f.compiled
				for range 16 {
					line := g.textLine()
					f.compiled = compiled
					got, ok := result(m, line)
					if ok && m.codec.inputText == nil {
						withoutGojq++
					}
					f.compiled = nil
					// gojq rejects \b where the compiled filter follows Unicode.
					if want, _ := result(m, line); got != want && !strings.Contains(want, pattern.ErrWordBoundary.Error()) {
						t.Errorf("seed %d: %s\non   %s\ngot  %s\nwant %s", seed, filter, line, got, want)
						return
					}
				}
				if i > 100 && withoutGojq == 0 {
					t.Fatalf("seed %d: %s never ran without gojq", seed, form)
				}
			}
		}
	}
}

var commonTextFilters = []string{
	`.ts`, `.ts | fromdate`, `.ts | fromdate | strftime("%Y-%m-%d %H")`, `.id | todate`, `.id | gmtime`, `.local | fromdate`,
	`.ts | strptime("%Y-%m-%dT%H:%M:%SZ") | mktime`, `.clf | strptime("%d/%b/%Y:%T %z") | todate`, `.ts | strptime("%FT%T%Z")`,
	`.url | test("ITEMS/\\d+$"; "i")`, `.url | sub("[0-9]+$"; ":id")`, `.url | gsub("[^a-z]"; "_")`, `.url | gsub("/(?<c>.)"; .c | ascii_upcase)`,
	`.url | capture("^/api/(?<v>v\\d)/(?<kind>\\w+)")`, `.url | match("\\d+$").string`, `[.url | scan("\\w+")]`, `.url | split("/+"; null)`,
	`.method as $m | .url | test($m)`, `.url | @uri`, `.url | @base64 | @base64d`, `.url | @sh`, `.url | .[rindex("/"):]`,
	`.url | explode | implode`, `.user | tojson | fromjson`, `pow(.ms; 2)`,
}

// textRunner returns a function that runs filter on the next of the lines each time it is called.
func textRunner(t testing.TB, filter string, lines [][]byte) func() {
	m, ctx, i := newTestMachine(t, filter), t.Context(), 0
	return func() {
		i++
		_ = m.Load(lines[i%len(lines)])
		if outputs, err := m.Run(ctx, 0); len(outputs) == 0 {
			t.Fatal(filter, err)
		}
	}
}

const extraTimeFields = `"local":"2026-10-01 12:00:00.250","clf":"01/Oct/2026:12:00:00 +0530",`

func TestCommonTextFiltersDoNotAllocate(t *testing.T) {
	lines := requestLines(extraTimeFields)[:1]
	for _, filter := range commonTextFilters {
		if n := testing.AllocsPerRun(20, textRunner(t, filter, lines)); n > 0 && !raceEnabled() {
			t.Errorf("%s allocates %v times", filter, n)
		}
	}
}

func BenchmarkText(b *testing.B) {
	lines := requestLines(extraTimeFields)
	for _, filter := range commonTextFilters {
		b.Run(filter, func(b *testing.B) {
			next := textRunner(b, filter, lines)
			for b.Loop() {
				next()
			}
		})
	}
}
