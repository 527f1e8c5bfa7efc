package each

import (
	"strings"
	"sync"
	"testing"
	"time"

	"weir/internal/worker/blame"
	"weir/internal/worker/workerconfig"
	"weir/internal/worker/workertest"
)

// In mode each, concurrent processes have different slots, and later ones reuse them.
func TestSlotsOfModeEach(t *testing.T) {
	t.Parallel()
	p, ctx := newTestProgram(t, workerconfig.Config{Procs: 2, Dir: t.TempDir(),
		Sh: `touch slot$WEIR_SLOT; until [ -e slot0 -a -e slot1 ]; do sleep 0.01; done; echo $WEIR_SLOT`})
	var em workertest.Emitter
	var group sync.WaitGroup
	for range 6 {
		group.Go(func() { _ = p.handle(ctx, workertest.Record("a"), &em) })
	}
	group.Wait()
	if got := workertest.Format(&em); len(em.Outs) != 6 || strings.Trim(got, `"01`) != "" {
		t.Errorf("got %s", got)
	}
}

// The test holds slot 0, so that each record first gets the broken slot 1.
func TestBrokenSlotOfModeEachStopsCostingAttempts(t *testing.T) {
	t.Parallel()
	p, ctx := newTestProgram(t, workerconfig.Config{Procs: 2, Sh: `[ $WEIR_SLOT = 0 ] && cat`})
	var em workertest.Emitter
	r := workertest.Record("a")
	if err := p.handle(ctx, r, &em); err != nil {
		t.Fatal(err)
	}
	held := p.slotNumbers.acquire()
	for r.ID.Seq = 1; r.ID.Seq < blame.BrokenStreak; r.ID.Seq++ {
		if p.handle(ctx, r, &em) == nil {
			t.Fatal("slot 1 works")
		}
	}
	result := make(chan error)
	go func() { result <- p.handle(ctx, r, &em) }()
	for !p.slotNumbers.isBroken(1) && ctx.Err() == nil {
		time.Sleep(time.Millisecond) // only to save CPU
	}
	p.slotNumbers.release(held)
	if err := <-result; err != nil {
		t.Error(err)
	}
}
