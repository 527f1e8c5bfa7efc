package jq

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"github.com/itchyny/gojq"
)

// An expiringContext expires after Err has been called a given number of times.
type expiringContext struct {
	context.Context
	callsLeft int
}

func (c *expiringContext) Err() error {
	c.callsLeft--
	if c.callsLeft < 0 {
		return context.DeadlineExceeded
	}
	return nil
}

func TestContextInterruptsCostlyBuiltin(t *testing.T) {
	line := fmt.Sprintf(`{"a":[%s2],"b":[%s2],"s":"%s"}`, strings.Repeat("1,", 6000), strings.Repeat("2,", 3000), strings.Repeat("a", 30_000))
	for _, filter := range []string{
		`.a - .b`, `.a -= .b`, `.b as $b | .a | contains($b)`, `.a as $a | .b | inside($a)`, `.a | indices(.[:3000])`, `.s | indices(.[:15000])`,
		`.a | sort`, `.a | unique`, `.a | flatten`, forceGojq + `.a == .a`, `.s | test("a{900}[bc]")`, `.s | match("a{900}[bc]")`,
		`.s | split("a{900}[bc]"; null)`, `.s | sub("a{900}[bc]"; "")`, `.s[:4000] | split("a.*b|a"; null)`,
	} {
		m := newTestMachine(t, filter)
		_ = m.Load([]byte(line))
		if _, err := m.Run(&expiringContext{t.Context(), 100}, 0); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("%s: %v", filter, err)
		}
	}
}

// TestCostlyBuiltinsEnforceLimits checks that a single call in the gojq interpreter cannot exceed the limits on
// memory, nesting and size, and that try cannot catch the error.
func TestCostlyBuiltinsEnforceLimits(t *testing.T) {
	for _, c := range []struct {
		input, want string
		filters     []string
	}{
		{`("x" * 100000) as $s | [range(300) | $s]`, "MiB of memory", []string{
			`add`, `add(.[])`, `map(1) | join($s)`, `@csv`, `@sh "\(.)"`, `format("json")`, `$s * 300`, `300 * $s`, `.[0] *= 300`, `INDEX(.; .)`,
			`.[2e6] = 1`, `{} | .a[2e6] |= 1`, `setpath([2e6]; 1)`, `pick(.[2e6])`, `fromstream([[2e6], 1])`, `$s * 9 | explode`, `$s * 9 / ""`,
			`[[range(9000)]] + map([]) | transpose`, `$s | scan("x")`,
		}},
		{`reduce range(10100) as $i (0; [.])`, "nested more than", []string{
			`. == .`, `flatten`, `[., .] | sort`, `[., .] | max_by(.)`, `. - .`, `contains(.)`, `IN(.)`, `index(.)`, `bsearch(.)`, `.[.]`, `{a: .} * {a: .}`,
			`setpath([range(10100) | 0]; 1)`, `delpaths([[range(10100) | 0]])`, `@base64d`,
		}},
		{`"9" * 200000`, "digits", []string{`tonumber`, `fromjson`, `reduce range(20) as $i (9; . * .)`}},
		{`"(a?)" * 5000`, "too large", []string{`. as $re | "a" | test($re)`}},
	} {
		for _, filter := range c.filters {
			m := newTestMachine(t, forceGojq+c.input+" | try ("+filter+") | 1")
			m.guard.maxGrowthBytes = 8 << 20
			if _, err := m.Run(t.Context(), 0); err == nil || !strings.Contains(err.Error(), c.want) {
				t.Errorf("%s: %v", filter, err)
			}
		}
	}
}

// TestLimitsDoNotChangeResults compares the checked builtins and operators with unmodified gojq, for all pairs of
// values.
func TestLimitsDoNotChangeResults(t *testing.T) {
	const values = `(null, true, false, 0, 2, -6, 0.5, nan, "", "a", "aba", [], [1], [2, "ab", 1, 2, [1]], ["a"], [[1], [0, 2]], {}, {a: [1, 2]}, {a: [1]})`
	for filter := range strings.SplitSeq(`. - $x,,. * $x,,. / $x,,. < $x,,. != $x,,contains($x),,inside($x),,indices($x),,.[$x],,.[$x] = 1,,`+
		`.a -= ($x, 1),,.[0][$x] *= 2,,(.. | numbers) /= $x,,sort,,unique,,min,,max,,group_by(type),,unique_by(type),,sort_by(type, $x),,max_by(type),,`+
		`min_by(type),,IN($x),,IN(., 1; $x),,add(., $x),,del(.[$x]),,pick(.[$x]),,setpath($x, []; 1, 2),,gsub($x; "1", "2"),,sub("a"; $x),,`+
		`test($x),,scan($x),,split($x),,transpose,,@sh,,fromstream(tostream),,path(.[$x] | select(. > 0)),,(1, 2) - (., $x),,(1, 2) * (., $x)`, ",,") {
		filter = forceGojq + "[" + values + " as $x | " + values + " | [try (" + filter + `) catch "error"]]`
		q, _ := gojq.Parse(filter)
		result, _ := q.Run(nil).Next()
		want, _ := gojq.Marshal(result)
		if got, _ := gojq.Marshal(decode(mustRun(t, newTestMachine(t, filter), "null")[0])); string(got) != string(want) {
			t.Errorf("%s\ngot  %s\nwant %s", filter, got, want)
		}
	}
}

func TestNumericTextAndMissingFieldWarnings(t *testing.T) {
	const line = `{"status":"200","same":"200","ms":"95","l":[{"v":"95"},{"v":"1200"}],"n":5,"day":"2026-01-02","u":{"id":1}}`
	for filter, want := range map[string]string{
		`select(.status >= 500)`: "field=status ", `200 == .status`: "field=status ", `.status | IN(1, 2)`: "field=status ",
		`.ms > .status`: "field=ms ", `[.l[].v] | max`: "field=v ", `.l | min_by(.v)`: "field=v ", `.day[:4] > 2000`: "filter=",
		`.status == "95", .status < "500", (.ms | tonumber) > 1, .day > "2026", .day == 1, .ms != null, (.l | group_by(.v))`: "",

		`select(.stauts > 1)`: "the field .stauts;", `{n, nn}`: "the field .nn;", `.u.name`: "the field .u.name;", `"\(.x.y)"`: "the field .x;",
		`.a // 1, .b?, select(.c), select(.d != null), .e = 1, del(.f), .g[]?, (select(.n > 9) | .h), ({i: 1} | .i), if .j then .j.k end`: "",
	} {
		for _, filter := range []string{filter, forceGojq + filter} {
			var logged strings.Builder
			p := newTestMachine(t, filter).program
			p.SetWarningLogger(slog.New(slog.NewTextHandler(&logged, nil)))
			p.WatchFields()
			mustRun(t, p.NewMachine(0), line)
			mustRun(t, p.NewMachine(0), line)
			for _, c := range p.Missing() {
				if c.Most() {
					fmt.Fprintln(&logged, c.What+";")
				}
			}
			if got := logged.String(); !strings.Contains(got, want) || strings.Count(got, "\n") != min(len(want), 1) {
				t.Errorf("%s: got %q, want %q", filter, got, want)
			}
		}
	}
}

func TestFieldSeenOnceIsNotReportedMissing(t *testing.T) {
	p := newTestMachine(t, `select(.a) | .b`).program
	p.WatchFields()
	m := p.NewMachine(0)
	for i, line := range []string{`{"a":1}`, `{"a":1}`, `{"b":1}`, `{"a":1}`} {
		mustRun(t, m, line)
		if got := p.Missing()[0]; got.Most() != (i < 2) {
			t.Errorf("after line %d: %+v", i, got)
		}
	}
}

func TestAssignsInCondition(t *testing.T) {
	for filter, want := range map[string]bool{
		`select(.a = 1)`: true, `map(select(.b and (.a = 1)))`: true, `if .a = 1 then 2 end`: true, `any(.[]; .a = 1)`: true, `select(.a = 1 | not)`: true,
		`.a = 1`: false, `select(.a == 1) | .b = 2`: false, `select(.a = 1 | .a > .b)`: false, `if .a then .b = 1 end`: false,
	} {
		if AssignsInCondition(filter, false) != want {
			t.Errorf("%s: want %v", filter, want)
		}
	}
}
