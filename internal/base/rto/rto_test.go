package rto

import (
	"context"
	"math"
	"testing"
	"testing/synctest"
	"time"
)

func TestTimeout(t *testing.T) {
	const ms = time.Millisecond
	op := Operation{Base: 300 * ms, RoundTrips: 1, Writes: 3}
	for name, test := range map[string]struct {
		latency  Latency
		failures int
		want     time.Duration
	}{
		"unmeasured":            {Latency{}, 0, 300 * ms},
		"quick":                 {Latency{QuickRoundTrip, QuickWrite}, 0, 300 * ms},
		"long path":             {Latency{RoundTrip: 600 * ms}, 0, 1300 * ms},
		"slow disk":             {Latency{Write: 325 * ms}, 0, 2100 * ms},
		"both, after a failure": {Latency{600 * ms, 325 * ms}, 1, 6200 * ms},
		"three failures":        {Latency{}, 3, 2400 * ms},
		"endless failures":      {Latency{}, math.MaxInt, Max},
		"huge measurements":     {Latency{math.MaxInt64, math.MaxInt64}, 0, Max},
		"negative values":       {Latency{math.MinInt64, -1}, -1, 300 * ms},
	} {
		if got := op.Timeout(test.latency, test.failures); got != test.want {
			t.Errorf("%s: got %v, want %v", name, got, test.want)
		}
	}
}

func TestWithTimeoutFollowsALateMeasurement(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		ctx, cancel := WithTimeout(t.Context(), func() time.Duration { return min(time.Second+time.Since(start), 3*time.Second) })
		defer cancel()
		<-ctx.Done()
		if took, err := time.Since(start), ctx.Err(); took != 3*time.Second || err != context.DeadlineExceeded {
			t.Errorf("got %v after %v, want an exceeded deadline after 3s", err, took)
		}
	})
}
