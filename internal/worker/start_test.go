package worker

import (
	"cmp"
	"context"
	"sync"
	"testing"
	"time"

	"weir/internal/worker/each"
	"weir/internal/worker/endpoint"
	"weir/internal/worker/longrun"
	"weir/internal/worker/workerconfig"
	"weir/internal/worker/workertest"
	"weir/stream"
)

func newTestProgram(t *testing.T, cfg workerconfig.Config) (*each.Runner, context.Context) {
	t.Helper()
	role, ctx := workertest.NewRole(t, cfg)
	return each.NewRunner(role, cfg), ctx
}

// runUntilCleanup runs a handler until the test ends, or ctx is done.
func runUntilCleanup(ctx context.Context, t *testing.T, h stream.HandlerRunner) {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() { _ = h.Run(ctx) })
	t.Cleanup(func() { cancel(); running.Wait() })
}

func startLine(t *testing.T, cfg workerconfig.Config) (*longrun.LineHandler, context.Context) {
	t.Helper()
	cfg.Line, cfg.Procs = true, cmp.Or(cfg.Procs, 1)
	role, ctx := workertest.NewRole(t, cfg)
	h := longrun.NewLineHandler(role, cfg)
	h.Protocol.IdleTimeout = 2 * time.Second // on a busy machine, a shell may wait long for a CPU between two lines
	runUntilCleanup(ctx, t, h)
	return h, ctx
}

func startFrame(t *testing.T, cfg workerconfig.Config) (*longrun.FrameHandler, context.Context) {
	t.Helper()
	cfg.Frame, cfg.Procs = true, cmp.Or(cfg.Procs, 1)
	role, ctx := workertest.NewRole(t, cfg)
	h := longrun.NewFrameHandler(role, cfg)
	runUntilCleanup(ctx, t, h)
	return h, ctx
}

func startHTTP(t *testing.T, cfg workerconfig.HTTPConfig) (*endpoint.Handler, context.Context) {
	t.Helper()
	h, err := endpoint.NewHandler(cfg)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(cancel)
	runUntilCleanup(ctx, t, h)
	return h, ctx
}
