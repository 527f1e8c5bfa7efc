package heap

import "testing"

func TestPercent(t *testing.T) {
	for _, c := range []struct{ liveMiB, scannedMiB, want uint64 }{{0, 0, 100}, {20, 2, 100}, {96, 2, 25}, {900, 2, 20}, {900, 900, 100}} {
		if got := percent(c.liveMiB<<20, c.scannedMiB<<20); got != c.want {
			t.Errorf("%+v: got %d", c, got)
		}
	}
}
