package jq

import (
	"slices"
	"strings"
	"testing"
)

func TestNumberUse(t *testing.T) {
	for _, tc := range []struct {
		filter, numbers, texts string
		keepsFields            bool
	}{
		{`select(.a >= 500 and -1 < .b)`, "a b", "", true},
		{`select(.a > .b)`, "", "", true},
		{`select(.zip == "007" or .zip > 5)`, "zip", "zip", true},
		{`{total: (.price * ."unit count"), name: (.first + .last)}`, "price unit count", "", false},
		{`.total = .a / .b | select(.total > 1 and .c > .a * 2)`, "a b c", "", true},
		{`. + {a: 1} | select(.a > 0)`, "", "", true},
		{`.a |= length | select(.a > 3)`, "", "", true},
		{`.user | select(.age > 3)`, "", "", false},
		{`select((.a | length) > 3 and .b.c > 1)`, "", "", true},
		{`.path / "/"`, "", "", false},
		{`.x as $x | if .a > 1 then "\(.b - 1)" else $x end`, "a b", "", false},
		{`def select(f): .inner | f; select(.a > 1)`, "", "", false},
	} {
		var use NumberUse
		keepsFields := use.Add(tc.filter, false)
		join := func(names []string) string {
			return strings.Join(slices.Compact(slices.Sorted(slices.Values(names))), " ")
		}
		if join(use.Numbers) != tc.numbers || join(use.Texts) != tc.texts || keepsFields != tc.keepsFields {
			t.Errorf("%s: got %+v and %v, want %+v", tc.filter, use, keepsFields, tc)
		}
	}
}
