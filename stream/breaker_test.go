package stream

import (
	"context"
	"errors"
	"io"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/base/wait"
	"weir/internal/failure/breaker"
)

// gappedReader returns ten records, waits for gap, and returns ten more.
type gappedReader struct {
	numberedReader
	gap  time.Duration
	read int
}

func (r *gappedReader) Next(ctx context.Context) (Out, Position, error) {
	if r.read++; r.read == 11 && wait.Sleep(ctx, r.gap) != nil {
		return Out{}, nil, io.EOF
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
			r, budget := newTestRig(t), NewBudget(0)
			defer r.stop()
			var dead atomic.Int32
			tap, passed := r.outlet("tap", budget, "", "pass"), r.outlet("pass", budget, "", "call")
			pass := r.inlet(InletConfig{
				Role: "pass", Budget: budget, Outlet: passed, Attempts: 1, // One attempt gives each record a call of its own.
				Handler: Each(func(ctx context.Context, rec Record, em Emitter) error {
					if rec.ID.Seq == 15 {
						time.Sleep(tc.roleDelay)
					}
					return em.Emit(ctx, rec.Out)
				}),
			})
			call := r.inlet(InletConfig{
				Role: "call", Budget: budget, Backoff: Backoff{}.OrDefault(),
				Breaker: &breaker.Config{Policy: tc.policy, Limits: breaker.Limits{Timeout: time.Hour}},
				Handler: Each(func(context.Context, Record, Emitter) error { return errors.New("bad") }),
				Dead:    func(context.Context, Letter) error { dead.Add(1); return nil },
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
