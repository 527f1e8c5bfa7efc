//go:build linux && !portable

package platform

import "testing"

func TestParentOf(t *testing.T) {
	for stat, want := range map[string]int{
		"42 (sh) S 1 42 42":          1,
		"42 (a) S 9 (b) (x) R 7 1\n": 7,
		"42 () S 3":                  3,
		"42 (sh) Z 1 42":             0,
		"42 (sh) S":                  0,
		"42 (sh) S x":                0,
		"":                           0,
	} {
		if got, ok := parentOf([]byte(stat)); got != want || ok != (want > 0) {
			t.Errorf("parentOf(%q) = %d, %t; want %d", stat, got, ok, want)
		}
	}
}
