package worker

import (
	"context"
	"strings"
	"testing"

	"weir/internal/failure/health"
	"weir/internal/worker/workerconfig"
	"weir/internal/worker/workertest"
	"weir/stream"
)

func TestReadingStdinConsumesSingleAttempt(t *testing.T) {
	large := strings.Repeat("x", 900_000)
	for _, tc := range []struct {
		sh, body string
		attempts int
		started  bool
	}{
		{"exit 127", "a", 1, false},
		{"exit 126", large, 1, false},
		{"read line; exit 127", "a", 1, true},
		{"head -c 1 >/dev/null; exit 126", large, 1, true},
		{"read line; exit 127", "a", 2, false},
	} {
		cfg := workerconfig.Config{Sh: tc.sh, Attempts: tc.attempts}
		p, ctx := newTestProgram(t, cfg)
		l, _ := startLine(t, cfg)
		for mode, handle := range map[string]func(context.Context, stream.Record, stream.Emitter) error{"each": p.HandleOne, "line": l.HandleOne} {
			if err := handle(ctx, workertest.Record(tc.body), new(workertest.Emitter)); !health.IsLocal(err) || health.IsWorkStarted(err) != tc.started {
				t.Errorf("%q in mode %s with %d attempts: %#v", tc.sh, mode, tc.attempts, err)
			}
		}
		if err := l.HandleOne(ctx, workertest.Record("next"), new(workertest.Emitter)); !health.IsLocal(err) || health.IsWorkStarted(err) {
			t.Errorf("%q, for a record that no process got: %#v", tc.sh, err)
		}
	}
}
