package dedupe

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"
)

// A device whose clock is two hours fast writes in bursts, which make up the majority of some samples. The keys of the
// other devices must not expire until all lines are in the future.
func TestFutureTimesExpireKeysOnlyIfAllLinesAgree(t *testing.T) {
	now := time.Duration(time.Now().UnixNano())
	first := testLine{1, "first", now}
	rng := rand.New(rand.NewPCG(7, 8))
	r := newTestHarness(t, time.Minute, true)
	r.add(first)
	write := func(n int, at time.Duration) {
		for range n {
			r.add(testLine{1, fmt.Sprint(rng.Uint64()), at})
			if rng.IntN(10) == 0 {
				r.restart()
			}
		}
	}
	for range 3 {
		write(30, now)
		write(40, now+2*time.Hour)
	}
	if r.add(first)[0] {
		t.Fatal("one wrong device has expired a key")
	}
	write(3*linesPerSample, now+2*time.Hour)
	if !r.add(first)[0] {
		t.Error("a time on which all recent lines agree has expired nothing")
	}
}
