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

func TestRejectTextAsNumber(t *testing.T) {
	const line = `{"a":"95","b":"1200","name":"ann","day":"2026-01-02","n":3,"paid":"True"}`
	for filter, want := range map[string]string{
		`.a > 500`: "compared", `500 <= .name`: "compared", `try (.a > .n) catch 0`: "compared", `[.a, .n] | sort`: "compared",
		`.a * 2`: "multiplied", `.n * .a`: "multiplied",
		`[.a, .b] | max`: "ranked", `[.a] | min`: "ranked", `[., .] | max_by(.a)`: "ranked",
		`.a < .b`: "ordered", `[.a, .b] | sort`: "ordered", `.a + .b`: "added", `.paid == true`: "compared", `false != .paid`: "compared",
		`.a <= .a`: "", `"0" + .a`: "", `.a + "-" + .b`: "", `"\(.a)\(.b)"`: "", `.name + .a`: "", `.name == true`: "", `.n + .n`: "",
		`.a == 95`: "", `(.a | tonumber) > 5`: "", `"0" * .n`: "", `[.day, .day] | max`: "", `null < .n`: "",
	} {
		// The recursive definition makes the interpreter run the filter.
		for _, text := range []string{filter, `def f($n): if $n == 0 then (` + filter + `) else f($n - 1) end; f(1)`} {
			p, err := Compile(text)
			if err != nil {
				t.Fatal(err)
			}
			p.RejectTextAsNumber()
			m := p.NewMachine(0)
			if err := m.Load([]byte(line)); err != nil {
				t.Fatal(err)
			}
			if _, err := m.Run(t.Context(), 0); (err != nil) != (want != "") || err != nil && !strings.Contains(err.Error(), " is "+want) {
				t.Errorf("%s: got %v, want %q", text, err, want)
			}
		}
	}
}
