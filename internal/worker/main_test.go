package worker

import (
	"os"
	"sync"
	"testing"

	"go.uber.org/goleak"

	"weir/internal/tier"
	"weir/internal/worker/workerconfig"
	"weir/internal/worker/workertest"
)

func TestMain(m *testing.M) {
	if os.Getenv("WEIR_TEST_RUNAWAY") != "" {
		runDetachedHelper()
		return
	}
	goleak.VerifyTestMain(m)
}

// The files and processes for a record are released with it, whatever its outcome.
func TestNothingStaysOpen(t *testing.T) {
	tier.Slow(t)
	open := func() int {
		files, err := os.ReadDir("/proc/self/fd")
		if err != nil {
			t.Skip(err)
		}
		return len(files)
	}
	programs := []workerconfig.Config{
		{Exec: []string{"cat"}},
		{Exec: []string{"true"}},
		{Sh: "echo x; exit 3"},
		{Sh: "no-such-program"},
		{Sh: "sleep 600 >&2 & echo hi"},
		{Exec: []string{"yes"}, RecordMax: 1000},
		{Exec: []string{"cat"}, Dir: "/no/such/dir"},
	}
	var before int
	for round := range 2 { // the first round lets the runtime open the descriptors that it keeps
		var wg sync.WaitGroup
		for _, cfg := range programs {
			p, ctx := newTestProgram(t, cfg)
			for range 4 {
				wg.Go(func() { _ = p.HandleOne(ctx, workertest.Record("a"), &workertest.Emitter{}) })
			}
		}
		wg.Wait()
		if round == 0 {
			before = open()
		}
	}
	if after := open(); after > before {
		t.Errorf("%d files are open, %d were before", after, before)
	}
}
