package whole

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// TestZoneAndCut has a day end at the midnight of its zone, and the next one when it is cut.
func TestZoneAndCut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := begin(t, Config{Node: "n", Run: count, Every: 24 * time.Hour, Zone: time.FixedZone("", -5*3600)}, true)
		began := time.Now()
		h.write("a")
		first, at := h.read(nil, 1)
		h.write("b", "b")
		h.tap.Cut()
		second, _ := h.read(at, 1)
		if got := slices.Concat(first, second); !slices.Equal(got, []string{"a 1", "b 2"}) || time.Since(began) != 5*time.Hour {
			t.Errorf("%q after %v", got, time.Since(began))
		}
	})
}
