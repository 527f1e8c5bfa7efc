package worker

import (
	"strings"
	"testing"
	"time"

	"weir/internal/base/platform"
	"weir/internal/tier"
	"weir/internal/worker/workerconfig"
)

// A skipped line and a surplus one leave the count right. No record may get the response to another, in either order.
func TestLockstepShiftsNoResponse(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	if !platform.HasCheapProcessState {
		t.Skip("this system does not show whether a process has finished a line")
	}
	const script = `while read x; do case $x in mute) ;; twice) echo $x; echo $x;; late) echo $x; sleep 0.05; echo $x;; *) echo $x;; esac; done`
	for _, cfg := range []workerconfig.Config{{Document: &workerconfig.Document{Merge: true}}, {Remember: &workerconfig.Remember{}}} {
		for _, input := range []string{"a mute b twice c", "a twice b mute c", "late b mute"} {
			t.Run(input, func(t *testing.T) {
				t.Parallel()
				cfg := cfg
				cfg.Line, cfg.Procs, cfg.Sh = true, 1, script
				_, handle := startPool(t, cfg)
				handle(makeRecords("first"))
				bodies := strings.Fields(input)
				b := handle(makeRecords(bodies...))
				for i, body := range bodies {
					if got := formatOutputs(&b.emitters[i]); b.nacks[i] == nil && got != `"`+body+`"` {
						t.Errorf("%s got %s", body, got)
					}
				}
			})
		}
	}
}

func TestLockstepSendsRecordsOfAnySize(t *testing.T) {
	t.Parallel()
	_, handle := startPool(t, workerconfig.Config{Line: true, Procs: 1, Exec: []string{"cat"}, Remember: &workerconfig.Remember{}})
	bodies := []string{"a", strings.Repeat("x", 300_000), "", strings.Repeat("y", 4<<10-1), "b\nc", "d"}
	b := handle(makeRecords(bodies...))
	for i, body := range bodies {
		if outs := b.emitters[i].outs; len(outs) != 1 || string(outs[0].Body) != body || b.nacks[i] != nil {
			t.Errorf("record %d: %d outputs, error %v", i, len(outs), b.nacks[i])
		}
	}
}

// The program seems to wait for input while it works, so its stdin is closed. The next process gets the rest of the task.
func TestLockstepContinuesAfterStdinIsClosed(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	_, handle := startPool(t, workerconfig.Config{Line: true, Procs: 1, Remember: &workerconfig.Remember{},
		Sh: `while read x; do [ $x != slow ] || read never; echo $x; done`})
	if got := handle(makeRecords("a", "slow", "b", "c")).summary(); got != `"a""slow""b""c"` {
		t.Errorf("got %s", got)
	}
}

// A first response may take longer than a program that buffers its output is given.
func TestLineSlowFirstResponse(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	l, ctx := startLine(t, workerconfig.Config{Sh: `while read x; do sleep 0.2; echo "$x"; done`})
	l.protocol.FirstResponseTimeout = 20 * time.Millisecond
	b := newFakeBatch(1)
	if err := l.handle(ctx, makeRecords("a"), b); err != nil || b.summary() != `"a"` {
		t.Errorf("got %s, %v", b.summary(), err)
	}
}
