package receive

import (
	"context"
	"errors"
	"io"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/base/wait"
	"weir/internal/failure/breaker"
	"weir/stream"
	"weir/stream/datapath"
)

// gappedReader returns ten records, waits for gap, and returns ten more.
type gappedReader struct {
	numberedReader
	gap  time.Duration
	read int
}

func (r *gappedReader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	if r.read++; r.read == 11 && wait.Sleep(ctx, r.gap) != nil {
		return stream.Out{}, nil, io.EOF
	}
	return r.numberedReader.Next(ctx)
}

// An empty queue is not the end of the input. The records wait for as long as a tap or a role upstream has more to come.
func TestRecordsUseTheirAttemptsOnlyAtTheEndOfTheInput(t *testing.T) {
	for name, tc := range map[string]struct {
		tapGap, roleDelay time.Duration
		policy            breaker.Policy
		wantDead          int32
	}{
		"a slow tap":           {time.Minute, 0, breaker.StopWhenStalled, 20},
		"a slow upstream role": {0, time.Minute, breaker.StopWhenStalled, 20},
		"no batch run":         {time.Minute, 0, breaker.Wait, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			r, budget := newTestRig(t), datapath.NewBudget(0)
			defer r.stop()
			var dead atomic.Int32
			tap, passed := r.outlet("tap", budget, "", "pass"), r.outlet("pass", budget, "", "call")
			pass := r.inlet(InletConfig{
				Role: "pass", Budget: budget, Outlet: passed, Attempts: 1, // One attempt gives each record a call of its own.
				Handler: stream.Each(func(ctx context.Context, rec stream.Record, em stream.Emitter) error {
					if rec.ID.Seq == 15 {
						time.Sleep(tc.roleDelay)
					}
					return em.Emit(ctx, rec.Out)
				}),
			})
			call := r.inlet(InletConfig{
				Role: "call", Budget: budget, Backoff: stream.Backoff{}.OrDefault(),
				Breaker: &breaker.Config{Policy: tc.policy, Limits: breaker.Limits{Timeout: time.Hour}},
				Handler: stream.Each(func(context.Context, stream.Record, stream.Emitter) error { return errors.New("bad") }),
				Dead:    func(context.Context, stream.Letter) error { dead.Add(1); return nil },
			})
			r.link(tap, "tap", "pass", pass, "n0")
			r.link(passed, "pass", "call", call, "n0")
			r.source(tap, budget, &gappedReader{numberedReader: numberedReader{n: 20}, gap: tc.tapGap})
			time.Sleep(59 * time.Second) // virtual time
			early := dead.Load()
			if time.Sleep(time.Minute); early != 0 || dead.Load() != tc.wantDead {
				t.Errorf("%s: got %d dead letters before the input ended and %d after, want 0 and %d", name, early, dead.Load(), tc.wantDead)
			}
		})
	}
}

// Bad records that fail in groups return only after their backoff, when the good ones have finished. They are not the tail of the
// input, so they must become dead letters long before rule 5 stops the run.
func TestStretchOfBadRecordsInGroupsFinishes(t *testing.T) {
	const records, badRecords = 1000, 200
	for firstBad := uint64(400); firstBad < 420; firstBad++ {
		synctest.Test(t, func(t *testing.T) {
			r, budget := newTestRig(t), datapath.NewBudget(0)
			defer r.stop()
			var dead atomic.Int32
			isBad := func(rec stream.Record) bool { return rec.ID.Seq >= firstBad && rec.ID.Seq < firstBad+badRecords }
			tap := r.outlet("tap", budget, "", "call")
			call := r.inlet(InletConfig{
				Role: "call", Budget: budget, Backoff: stream.Backoff{}.OrDefault(), HandlerLoops: 2, Procs: 2,
				Breaker: &breaker.Config{Policy: breaker.StopWhenStalled},
				Handler: handlerFunc(func(_ context.Context, b *stream.Batch) error {
					time.Sleep(100 * time.Microsecond) // virtual time: short calls make the inlet form groups
					if slices.ContainsFunc(b.Records, isBad) {
						return errors.New("bad")
					}
					return nil
				}),
				Dead: func(context.Context, stream.Letter) error { dead.Add(1); return nil },
			})
			r.link(tap, "tap", "call", call, "n0")
			r.source(tap, budget, &numberedReader{n: records})
			time.Sleep(time.Minute) // virtual time
			if got := dead.Load(); got != badRecords {
				t.Errorf("bad records from %d: got %d dead letters, want %d", firstBad, got, badRecords)
			}
		})
	}
}
