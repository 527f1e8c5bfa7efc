package worker

import (
	"errors"
	"testing"

	"weir/internal/failure/breaker"
	"weir/stream"
)

type fixedGuard struct {
	breaker.Guard[stream.Record]
	isOpen bool
}

func (g fixedGuard) HoldsBack(*stream.Record) bool { return g.isOpen }
func (fixedGuard) Succeeded(*stream.Record)        {}

func TestCrashingPoolReturnsItsRecords(t *testing.T) {
	for _, tc := range []struct {
		crashes, attempt                     int
		wasRead, isOpen, isProbe, isReturned bool
		class                                breaker.Class
	}{
		{crashes: 8, attempt: 1, wasRead: true},
		{crashes: 9, attempt: 1, wasRead: true, isReturned: true, class: breaker.Neutral},
		{crashes: 9, attempt: 2, wasRead: true},
		{crashes: 9, attempt: 2},
		{crashes: 1, attempt: 2, isOpen: true, isReturned: true, class: breaker.Neutral},
		{crashes: 9, attempt: 1, isOpen: true, isProbe: true},
	} {
		pool := &processPool{program: &program{attempts: 3}, slots: []*poolSlot{{}}}
		pool.hasResponded.Store(true)
		pool.beingProbed.Store(tc.isProbe)
		next := &task{records: []stream.Record{{Attempt: tc.attempt}}, callerCtx: breaker.WithGuard[stream.Record](t.Context(), fixedGuard{isOpen: tc.isOpen})}
		err := pool.checkRestart(pool.slots[0], next, crashStreak{tc.crashes, errors.New("exit 1"), tc.wasRead})
		if class, _ := breaker.Classify(err); wasNotSent(err) != tc.isReturned || class != tc.class {
			t.Errorf("%+v: got %v of class %v", tc, err, class)
		}
	}
}

// With remember, a role takes many more records than it makes calls, so most of them are waiting when its breaker opens.
func TestOpenBreakerHoldsCacheMisses(t *testing.T) {
	for name, cfg := range map[string]Config{
		"each":  {Sh: "cat"},
		"line":  {Sh: "cat", Line: true},
		"frame": {Sh: `while read -r l; do echo "$l" | sed 's/"attempt":[0-9]*/"done":true/'; done`, Frame: true},
	} {
		t.Run(name, func(t *testing.T) {
			cfg.Remember = fixedRemember(1)
			handler, err := New(cfg)
			h := runCachingHandler(t, handler, err, newMapCache().open)
			handleAndSummarize(t, h, makeRecord("stored"))

			ctx := breaker.WithGuard[stream.Record](t.Context(), fixedGuard{isOpen: true})
			if err := h.handle(ctx, makeRecord("stored"), new(responseCollector)); err != nil {
				t.Errorf("a stored response: got %v, want no error", err)
			}
			for _, body := range []string{"new", "stored\nother"} {
				err := h.handle(ctx, makeRecord(body), new(responseCollector))
				if d, _ := breaker.DecisionOf(err); d.Action != breaker.Hold || h.Calls().Made != 1 {
					t.Errorf("%q: got %v after %d calls, want it held after 1", body, err, h.Calls().Made)
				}
			}
			if got := handleAndSummarize(t, h, makeRecord("new")); got != `"new"` {
				t.Errorf(`after the outage: got %s, want "new"`, got)
			}
		})
	}
}
