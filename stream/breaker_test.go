package stream

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/breaker"
)

func TestWhichSuccessesAreEvidence(t *testing.T) {
	line := Out{Body: []byte("a")}
	for name, tc := range map[string]struct {
		record               Record
		service              breaker.Service
		isJournaled, isSink  bool
		isEvidence, canCheck bool
	}{
		"a call":            {record: Record{Out: line}, isEvidence: true, canCheck: true},
		"a blank line":      {record: Record{Out: Out{Body: []byte(" ")}}},
		"a cache hit":       {record: Record{Out: line}, service: breaker.Service{Caches: true}, canCheck: true},
		"a journal hit":     {record: Record{Out: line}, isJournaled: true, canCheck: true},
		"a merge":           {record: Record{Parts: []Record{{Out: line}}}, isEvidence: true, canCheck: true},
		"a key":             {record: Record{Out: line, KeySlot: 1}, isEvidence: true, canCheck: true},
		"a key, with state": {record: Record{Out: line, KeySlot: 1}, service: breaker.Service{KeepsState: true}, isEvidence: true},
		"a sink":            {record: Record{Out: line}, isSink: true, isEvidence: true},
	} {
		ib := NewInlet(InletConfig{Budget: NewBudget(0), Serial: tc.isSink, Breaker: &breaker.Config{Service: tc.service}}).breaker
		b := &Batch{Records: []Record{tc.record}, emitters: []*recordEmitter{{}}, startedAt: time.Now()}
		if tc.isJournaled {
			b.call.replayed = 1
		}
		ib.recordSuccesses(b)
		if canCheck := len(ib.planCheck(&tc.record).calls) > 0; ib.HasSucceeded() != tc.isEvidence || canCheck != tc.canCheck {
			t.Errorf("%s: is evidence: %v, can be checked: %v", name, ib.HasSucceeded(), canCheck)
		}
	}
}

// A bad record costs its three attempts, and one check if no later record shows that the service works.
func TestCheckIsMadeOnlyWithoutLaterSuccess(t *testing.T) {
	for _, tc := range []struct {
		badSeq     uint64
		checkErr   error
		wantChecks int32
	}{{2, nil, 0}, {4, nil, 1}, {4, Poison(errors.New("a duplicate")), 1}} {
		synctest.Test(t, func(t *testing.T) {
			r, budget := newTestRig(t), NewBudget(0)
			defer r.stop()
			var calls, checks, dead atomic.Int32
			tap := r.outlet("tap", budget, "", "call")
			in := r.inlet(InletConfig{
				Role: "call", Budget: budget, Capacity: 16, Breaker: new(breaker.Config),
				Handler: Each(func(ctx context.Context, rec Record, _ Emitter) error {
					if breaker.IsCheck(ctx) {
						checks.Add(1)
						return tc.checkErr
					}
					calls.Add(1)
					if time.Sleep(time.Second); rec.ID.Seq == tc.badSeq {
						return errors.New("bad")
					}
					return nil
				}),
				Dead: func(context.Context, Letter) error { dead.Add(1); return nil },
			})
			r.link(tap, "tap", "call", in, "n0")
			r.source(tap, budget, &numberedReader{n: 5})
			if time.Sleep(time.Minute); calls.Load() != 7 || checks.Load() != tc.wantChecks || dead.Load() != 1 { // virtual time
				t.Errorf("%+v: %d calls, %d checks, %d dead letters", tc, calls.Load(), checks.Load(), dead.Load())
			}
		})
	}
}
