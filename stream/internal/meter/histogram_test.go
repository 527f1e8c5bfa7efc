package meter

import (
	"testing"
	"time"

	"pgregory.net/rapid"

	"weir/internal/tier"
	"weir/stream/datapath"
)

func init() { tier.SeedRapid() }

func TestHistogramQuantileError(t *testing.T) {
	tier.In(t, tier.Default, tier.Soak)
	rapid.Check(t, func(t *rapid.T) {
		us := rapid.Uint64Range(0, 1<<38).Draw(t, "us")
		var h LatencyHistogram
		h.Observe(time.Duration(us) * time.Microsecond)
		if q := Quantile(&h.Counts, 0.5); q < us || q > us+us/4+1 {
			t.Fatalf("%d us are in the bucket up to %d", us, q)
		}
	})
	var h LatencyHistogram
	for range 99 {
		h.Observe(time.Millisecond)
	}
	h.Observe(time.Second)
	if p50, p99, p100 := Quantile(&h.Counts, 0.5), Quantile(&h.Counts, 0.99), Quantile(&h.Counts, 1); p50 != p99 || p100 < 1e6 {
		t.Errorf("99 of 1 ms and one of 1 s: p50 %d, p99 %d, p100 %d us", p50, p99, p100)
	}
	if Quantile(new([datapath.LatencyBuckets]uint64), 0.99) != 0 {
		t.Error("an empty histogram has a quantile")
	}
}
