package breaker

import (
	"errors"
	"testing"
	"time"
)

// Probes must find a good record before the run stops, wherever it is, and even if the queue was short at some probe.
func TestProbesFindGoodRecord(t *testing.T) {
	for _, tc := range []struct{ records, firstGood, lastGood, shortProbes int }{
		{500, 150, 499, 0}, {500, 150, 499, 9}, {4000, 3999, 3999, 8}, {500, 300, 400, 0}, {3, 0, 0, 0}, {3, 1, 1, 0},
	} {
		b, now := New(Config{Policy: StopWhenStalled}), time.Unix(1, 0)
		b.open(now)
		for probe := 0; ; probe++ {
			queued, seq := tc.records, 0 // The skipped records are always back in front.
			if probe < tc.shortProbes {
				queued = 10
			}
			for !b.StartProbe(ID{Seq: uint64(seq)}, false, seq < queued-1, now) {
				seq++
			}
			if tc.firstGood <= seq && seq <= tc.lastGood {
				break
			}
			f := Failure{ID: ID{Seq: uint64(seq)}, Err: errors.New("bad"), StartedAt: now, Attempt: 1, Attempts: 3, IsProbe: true}
			if b.Fail(f, now).Action == Stop {
				t.Errorf("%+v: the run stops after %d probes", tc, probe+1)
				break
			}
			b.EndProbe(now)
			now, _ = b.NextProbe()
		}
	}
}
