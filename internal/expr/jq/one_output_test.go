package jq

import "testing"

func TestHasAtMostOneOutput(t *testing.T) {
	for filter, want := range map[string]bool{
		`select(.a > $x) | {b, c: .d[0]} | del(.e)`: true,
		`.a[]`:            false,
		`{a: .[]}`:        false,
		`.a, .b`:          false,
		`..`:              false,
		`{a: range(2)}`:   false,
		`"\(.a[])"`:       false,
		`def add: 1; add`: false,
	} {
		if got := HasAtMostOneOutput(filter); got != want {
			t.Errorf("%s: got %v, want %v", filter, got, want)
		}
	}
}
