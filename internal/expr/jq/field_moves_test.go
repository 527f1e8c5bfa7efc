package jq

import (
	"fmt"
	"strings"
	"testing"
)

func TestNonFiniteTextIsNotMisusedAsNumber(t *testing.T) {
	for filter, fails := range map[string]bool{
		`.nan * 2`: true, `2 * .low`: true, `.low > 0`: true, `0 < .low`: true, `[.low, 1] | max`: true, `[1, .low] | sort`: true,
		`reduce 1 as $n (.nan; . * 2)`: true, `reduce 1 as $n (.low; . > 0)`: true,
		`.nan > 0`: false, `.high > 0`: false, `.low == 0`: false, `.low < "a"`: false, `"NaN" * 2`: false,
	} {
		program, err := Compile(filter)
		if err != nil {
			t.Fatal(err)
		}
		m := program.NewMachine(1 << 20)
		if err := m.Load([]byte(`{"nan":"NaN","low":"-Infinity","high":"Infinity"}`)); err != nil {
			t.Fatal(err)
		}
		if _, err := m.Run(t.Context(), 0); strings.Contains(fmt.Sprint(err), nonFiniteRemedy) != fails {
			t.Errorf("%s: got %v, want an error: %v", filter, err, fails)
		}
	}
}

func TestInspectedFields(t *testing.T) {
	const unknown = "any field"
	for filter, want := range map[string]string{
		`.`: "",
		`select(.a > 0) | del(.b, .c[0]) | {a, d}`: "a c",
		`{a, b: .c}`:                                       "",
		`{b: .c} | select(.d[0] > 0)`:                      "c d",
		`.a = .b | .c[0] = 1 | .d |= length`:               "b c d",
		`if .a then . elif .b then {c} else {d: [.e]} end`: "a b e",
		`.a | length`:                                      "a",
		`{(.a): 1}`:                                        unknown,
		`select(tojson | length > 9)`:                      unknown,
		`del(.[] | select(. == []))`:                       unknown,
		`{row: .}`:                                         unknown,
	} {
		names, isKnown := InspectedFields(filter)
		got := strings.Join(names, " ")
		if !isKnown {
			got = unknown
		}
		if got != want {
			t.Errorf("%s inspects %q, want %q", filter, got, want)
		}
	}
}
