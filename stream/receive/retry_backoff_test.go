package receive

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"weir/stream"
	"weir/stream/datapath"
)

// A record in backoff occupies no handler and misses no deadline. A Doubt error uses up all attempts except the last.
func TestBackoffHoldsNoHandler(t *testing.T) {
	failed := errors.New("no")
	for _, tc := range []struct {
		err         error
		attempts    []int
		deadLetters int
	}{{failed, []int{1, 2, 3}, 1}, {stream.Doubt(0, failed), []int{1, 2, 3, 3, 3}, 0}} {
		synctest.Test(t, func(t *testing.T) {
			r, b, start := newTestRig(t), datapath.NewBudget(0), time.Now()
			tap := r.outlet("tap", b, "", "map")
			var g deadLetterStore
			var attempts []int
			var at []time.Duration
			in := r.inlet(InletConfig{
				Role: "map", Budget: b, Capacity: 1, Dead: g.Dead, Deadline: time.Second, Backoff: stream.Backoff{Min: time.Minute, Max: time.Hour},
				Handler: stream.Each(func(_ context.Context, rec stream.Record, _ stream.Emitter) error {
					if rec.ID.Seq > 0 {
						if time.Since(start) > time.Second {
							t.Errorf("record %d was held up", rec.ID.Seq)
						}
						return nil
					}
					if attempts, at = append(attempts, rec.Attempt), append(at, time.Since(start)); len(at) == 5 {
						return nil
					}
					return tc.err
				}),
			})
			r.link(tap, "tap", "map", in, "n1")
			_, done := r.source(tap, b, &numberedReader{n: 100})
			<-done
			r.stop()
			if !slices.Equal(attempts, tc.attempts) || len(g.all()) != tc.deadLetters ||
				at[1] < time.Minute || at[2]-at[1] < 2*time.Minute || at[2] > 4*time.Minute {
				t.Errorf("attempts %v at %v, letters %q", attempts, at, g.all())
			}
		})
	}
}

// deferringSink is a sink that defers record 3 once.
type deferringSink struct {
	*memorySink
	first time.Time
}

func (s *deferringSink) Write(ctx context.Context, rs []stream.Record, seen stream.Seen) error {
	if time.Since(s.first) < time.Minute && slices.ContainsFunc(rs, func(r stream.Record) bool { return r.ID.Seq == 3 }) {
		return stream.Defer(time.Minute, errors.New("not now"))
	}
	return s.memorySink.Write(ctx, rs, seen)
}

func TestSinkDefersOneRecord(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, b := newTestRig(t), datapath.NewBudget(0)
		tap := r.outlet("tap", b, "", "sink")
		in, h := r.sink("sink", &deferringSink{newMemorySink(), time.Now()})
		r.link(tap, "tap", "sink", in, "n1")
		_, done := r.source(tap, b, &numberedReader{n: 1000})
		time.Sleep(time.Second)
		meanwhile := h.Stats().Records
		if <-done; meanwhile != 999 || h.Stats().Records != 1000 {
			t.Errorf("%d records meanwhile, %d in the end", meanwhile, h.Stats().Records)
		}
		r.stop()
	})
}

// Extra work that handlers announce with Pace shares the rate limit with their records.
func TestPaceSharesRateLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, b := newTestRig(t), datapath.NewBudget(0)
		tap := r.outlet("tap", b, "", "map")
		var mu sync.Mutex
		var at []time.Time
		in := r.inlet(InletConfig{Role: "map", Budget: b, Handler: stream.Each(func(ctx context.Context, _ stream.Record, _ stream.Emitter) (err error) {
			for i := 0; i < 4 && err == nil; i++ {
				if i > 0 {
					err = stream.Pace(ctx, 1)
				}
				mu.Lock()
				at = append(at, time.Now())
				mu.Unlock()
			}
			return err
		})})
		in.SetRate(datapath.Rate{PerSecond: 5})
		r.link(tap, "tap", "map", in, "n1")
		_, done := r.source(tap, b, &numberedReader{n: 10})
		<-done
		r.stop()
		for i := range at[1:] {
			if gap := at[i+1].Sub(at[i]); gap < 199*time.Millisecond {
				t.Fatalf("%v between two requests at 5/s", gap)
			}
		}
	})
}
