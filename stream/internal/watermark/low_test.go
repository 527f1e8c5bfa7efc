package watermark

import (
	"testing"

	"weir/stream/wire"
)

// Within one generation the higher mark wins, and between generations the one with the newer claim. The number of
// tracked sources is bounded, and a new source is never rejected.
func TestLowWaterMarksKeepNewest(t *testing.T) {
	ms := make(Low)
	for i, tc := range []struct {
		m     wire.LowWater
		isNew bool
	}{
		{wire.LowWater{Gen: 1, Claim: 1, Next: 5}, true},
		{wire.LowWater{Gen: 1, Claim: 1, Next: 5}, false},
		{wire.LowWater{Gen: 1, Claim: 2, Next: 4}, false}, // a newer claim that resumed at a lower mark
		{wire.LowWater{Gen: 1, Claim: 1, Next: 6}, true},
		{wire.LowWater{Gen: 2, Claim: 2, Next: 0}, true},
		{wire.LowWater{Gen: 1, Claim: 1, Next: 9}, false}, // arrives late
		{wire.LowWater{Gen: 2, Claim: 1, Next: 1}, true},
		{wire.LowWater{Gen: 3, Claim: 1, Next: 1}, true},
		{wire.LowWater{Gen: 2, Claim: 1, Next: 1}, false}, // both generations are known
	} {
		if got := ms.Raise(tc.m); got != tc.isNew {
			t.Errorf("%d: %+v is news: %v", i, tc.m, got)
		}
	}
	for gen := range uint64(2 * MaxMarksPerSource) {
		if !ms.Raise(wire.LowWater{Gen: 10 + gen, Claim: 2}) || len(ms[0]) > MaxMarksPerSource {
			t.Fatalf("generation %d of %d known ones", gen, len(ms[0]))
		}
	}
	for source := range uint64(2 * MaxSources) {
		if !ms.Raise(wire.LowWater{Source: 1 + source, Next: 1}) || len(ms) > MaxSources {
			t.Fatalf("source %d of %d known ones", source, len(ms))
		}
	}
}
