package worker

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"weir/internal/tier"
	"weir/internal/worker/batch"
	"weir/internal/worker/longrun"
	"weir/internal/worker/pool"
	"weir/internal/worker/workerconfig"
	"weir/internal/worker/workertest"
	"weir/stream"
)

// startPool runs a long-running program until the test ends. It returns its pool, and a function that handles records.
// The pool expects the role to reject the response "rejected".
func startPool(t *testing.T, cfg workerconfig.Config) (*longrun.Handler, func([]stream.Record) *workertest.Results) {
	t.Helper()
	p, ctx := workertest.NewRole(t, cfg)
	p.ScreenResponse = func(_ context.Context, _ *stream.Record, response []byte) error {
		if string(response) == "rejected" {
			return errors.New("not accepted")
		}
		return nil
	}
	h := longrun.NewFrameHandler(p, cfg).Handler
	if cfg.Line {
		h = longrun.NewLineHandler(p, cfg).Handler
	}
	run, handle := h.Run, h.HandleRecords
	if cfg.Batch != nil {
		batcher := batch.ForProgram(h, cfg, nil)
		run, handle = batcher.Run, batcher.HandleLines
	}
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() { _ = run(ctx) })
	t.Cleanup(func() { cancel(); running.Wait() })
	return h, func(records []stream.Record) *workertest.Results {
		b := workertest.NewResults(len(records))
		if err := handle(ctx, records, b); err != nil {
			t.Fatal(err)
		}
		return b
	}
}

// Programs that respond to each record with their slot.
const (
	printSlotLines   = `while read x; do echo $WEIR_SLOT; done`
	printSlotBatches = `while read n; do read x; echo $WEIR_SLOT; done`
	printSlotFrames  = `while read -r f; do echo "${f%%,*},\"body\":\"$WEIR_SLOT\",\"done\":true}"; done`
	failAllFrames    = `while read -r f; do echo "${f%%,*},\"error\":\"no GPU\"}"; done`
)

func TestUnreadRecordsUseNoAttempt(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		cfg  workerconfig.Config
		want string
	}{
		{workerconfig.Config{Line: true, Sh: "exit 1"}, "rrr"},
		{workerconfig.Config{Line: true, Sh: "exit 65"}, "rrr"},
		{workerconfig.Config{Line: true, Sh: "read x; exit 1"}, "frr"},
		{workerconfig.Config{Line: true, Sh: "read x; echo $x; read x; exit 1", Attempts: 1}, "ffr"},
		{workerconfig.Config{Frame: true, Sh: "exit 1"}, "rrr"},
		// The third record may be left for the next process, which reads nothing.
		{workerconfig.Config{Frame: true, Sh: "mkdir first && read x && read x; exit 1", Dir: t.TempDir()}, "ffr"},
		{workerconfig.Config{Line: true, Sh: "exit 1", Batch: &workerconfig.Batch{Lines: 3, Wait: time.Hour}}, "rrr"},
	} {
		tc.cfg.Procs = 1
		_, handle := startPool(t, tc.cfg)
		if b := handle(workertest.Records("a", "b", "c")); b.Outcomes() != tc.want {
			t.Errorf("%q: got %s, want %s: %s", tc.cfg.Sh, b.Outcomes(), tc.want, b.Summary())
		}
	}
}

// Slot 1 is broken. Its records succeed in slot 0, and never use an attempt.
func TestBrokenProcessCostsNoAttempts(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	single := &workerconfig.Batch{Lines: 1, Wait: time.Hour}
	for name, tc := range map[string]struct {
		cfg    workerconfig.Config
		broken string
	}{
		"does not start":        {workerconfig.Config{Line: true, Sh: printSlotLines, Attempts: 1}, "exit 1"},
		"dies at a line":        {workerconfig.Config{Line: true, Sh: printSlotLines}, "read x; exit 1"},
		"dies at a batch":       {workerconfig.Config{Line: true, Sh: printSlotBatches, Batch: single}, "read n; read x; exit 1"},
		"is rejected":           {workerconfig.Config{Line: true, Sh: printSlotLines}, "WEIR_SLOT=rejected"},
		"is rejected in frames": {workerconfig.Config{Frame: true, Sh: printSlotFrames}, "WEIR_SLOT=rejected"},
		"fails each frame":      {workerconfig.Config{Frame: true, Sh: printSlotFrames}, failAllFrames + "; exit"},
		"fails each batch":      {workerconfig.Config{Frame: true, Sh: printSlotFrames, Batch: single}, failAllFrames + "; exit"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			tc.cfg.Procs, tc.cfg.Dir = 2, t.TempDir()
			tc.cfg.Sh = `if [ $WEIR_SLOT = 1 ]; then : >started; ` + tc.broken + "; fi; " + tc.cfg.Sh
			_, handle := startPool(t, tc.cfg)
			handle(workertest.KeyedRecord("first", 2))
			for i := 0; i < 4 || !exists(tc.cfg.Dir, "started"); i++ {
				if got := handle(workertest.Records(fmt.Sprint(i))).Summary(); got != `"0"` {
					t.Fatalf("record %d: %s", i, got)
				}
			}
			b := handle(workertest.KeyedRecord("keyed", 1))
			for b.Outcomes() == "r" {
				b = handle(workertest.KeyedRecord("keyed", 1))
			}
			if got := b.Summary(); got != `"0"` {
				t.Errorf("a record with a key of the broken slot: %s", got)
			}
		})
	}
}

func exists(dir, name string) bool {
	_, err := os.Stat(filepath.Join(dir, name))
	return err == nil
}

// A record that also fails in a working process is to blame itself.
func TestBadRecordFailsInWorkingProcess(t *testing.T) {
	t.Parallel()
	_, handle := startPool(t, workerconfig.Config{Line: true, Procs: 2, Sh: `while read x; do [ $x != bad ] || exit 3; echo $x; done`})
	handle(workertest.KeyedRecord("first", 2))
	for range 2 {
		if b := handle(workertest.Records("bad")); b.Outcomes() != "f" {
			t.Errorf("got %s", b.Summary())
		}
	}
}

// The first process fails every record without exiting. Its replacement has the same slot, and works.
func TestProcessThatFailsEverythingIsReplaced(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	_, handle := startPool(t, workerconfig.Config{Frame: true, Procs: 1, Dir: t.TempDir(),
		Sh: "if mkdir first 2>/dev/null; then " + failAllFrames + "; exit; fi; " + printSlotFrames})
	for i := 0; handle(workertest.Records(fmt.Sprint(i))).Summary() != `"0"`; i++ {
		time.Sleep(pool.MinBackoff) // only to save CPU
	}
}

// A role whose processes never start is stopped, however many slots share its few records.
func TestProgramThatNeverStartsStopsRun(t *testing.T) {
	tier.In(t, tier.E2E)
	t.Parallel()
	_, handle := startPool(t, workerconfig.Config{Line: true, Procs: 64, Sh: "exit 1"})
	for starts := 1; ; starts++ {
		b := handle(workertest.Records("a"))
		if errors.As(b.Nacks[0], new(*stream.ConfigError)) {
			return
		}
		if b.Outcomes() != "r" || starts > 2*pool.MaxFailedStarts {
			t.Fatalf("start %d: %s", starts, b.Summary())
		}
		time.Sleep(pool.MinStartingTime / 4) // as the sender would
	}
}

// Slot 1 exhausts its starts while slot 0 is still loading.
func TestRoleOutlastsFailedStartsWhileSiblingLoads(t *testing.T) {
	tier.In(t, tier.E2E)
	t.Parallel()
	_, handle := startPool(t, workerconfig.Config{Line: true, Procs: 2, Sh: `[ $WEIR_SLOT = 0 ] || exit 1; sleep 5; ` + printSlotLines})
	var loading sync.WaitGroup
	defer loading.Wait()
	loading.Go(func() { handle(workertest.KeyedRecord("first", 2)) })
	b := handle(workertest.KeyedRecord("a", 1))
	for b.Outcomes() == "r" {
		b = handle(workertest.KeyedRecord("a", 1))
	}
	if got := b.Summary(); got != `"0"` {
		t.Errorf("got %s", got)
	}
}
