package stream

import (
	"testing"
	"time"

	"pgregory.net/rapid"

	"weir/internal/tier"
	"weir/stream/wire"
)

func TestHistogramQuantileError(t *testing.T) {
	tier.In(t, tier.Default, tier.Soak)
	rapid.Check(t, func(t *rapid.T) {
		us := rapid.Uint64Range(0, 1<<38).Draw(t, "us")
		var h latencyHistogram
		h.observe(time.Duration(us) * time.Microsecond)
		if q := Quantile(&h.counts, 0.5); q < us || q > us+us/4+1 {
			t.Fatalf("%d us are in the bucket up to %d", us, q)
		}
	})
	var h latencyHistogram
	for range 99 {
		h.observe(time.Millisecond)
	}
	h.observe(time.Second)
	if p50, p99, p100 := Quantile(&h.counts, 0.5), Quantile(&h.counts, 0.99), Quantile(&h.counts, 1); p50 != p99 || p100 < 1e6 {
		t.Errorf("99 of 1 ms and one of 1 s: p50 %d, p99 %d, p100 %d us", p50, p99, p100)
	}
	if Quantile(new([LatencyBuckets]uint64), 0.99) != 0 {
		t.Error("an empty histogram has a quantile")
	}
}

// A slot may move twice while a batch is being filled, so records are decoded from a buffer that is still growing.
func TestDecodeFromGrowingBuffer(t *testing.T) {
	c := newBatchBuffer(1 << 10)
	for seq := range uint64(3) {
		c.appendRecord(seq, &wire.Record{Seq: 10 + seq, Attempt: 1})
		var r wire.Record
		if c.decodeRecord(seq, &r); r.Seq != 10+seq {
			t.Errorf("found record %d at link seq %d", r.Seq, seq)
		}
	}
}
