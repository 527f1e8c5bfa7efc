package remember

import (
	"testing"

	"weir/internal/failure/breaker"
	"weir/internal/worker/workerconfig"
	"weir/internal/worker/workertest"
	"weir/stream"
)

type fixedGuard struct {
	breaker.Guard[stream.Record]
	isOpen bool
}

func (g fixedGuard) HoldsBack(*stream.Record) bool { return g.isOpen }
func (fixedGuard) Succeeded(*stream.Record)        {}

// With remember, a role takes many more records than it makes calls, so most of them are waiting when its breaker opens.
func TestOpenBreakerHoldsCacheMisses(t *testing.T) {
	for name, cfg := range map[string]workerconfig.Config{
		"each":  {Sh: "cat"},
		"line":  {Sh: "cat", Line: true},
		"frame": {Sh: `while read -r l; do echo "$l" | sed 's/"attempt":[0-9]*/"done":true/'; done`, Frame: true},
	} {
		t.Run(name, func(t *testing.T) {
			cfg.Remember = workertest.FixedRemember(1)
			handler, err := newProgramHandler(cfg)
			h := runCachingHandler(t, handler, err, workertest.NewCache().Open)
			handleAndSummarize(t, h, workertest.Record("stored"))

			ctx := breaker.WithGuard[stream.Record](t.Context(), fixedGuard{isOpen: true})
			if err := h.HandleOne(ctx, workertest.Record("stored"), new(workertest.Emitter)); err != nil {
				t.Errorf("a stored response: got %v, want no error", err)
			}
			for _, body := range []string{"new", "stored\nother"} {
				err := h.HandleOne(ctx, workertest.Record(body), new(workertest.Emitter))
				if d, _ := breaker.DecisionOf(err); d.Action != breaker.Hold || h.Calls().Made != 1 {
					t.Errorf("%q: got %v after %d calls, want it held after 1", body, err, h.Calls().Made)
				}
			}
			if got := handleAndSummarize(t, h, workertest.Record("new")); got != `"new"` {
				t.Errorf(`after the outage: got %s, want "new"`, got)
			}
		})
	}
}
