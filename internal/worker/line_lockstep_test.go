package worker

import (
	"strings"
	"testing"

	"weir/internal/base/platform"
	"weir/internal/tier"
	"weir/internal/worker/workerconfig"
	"weir/internal/worker/workertest"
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
				handle(workertest.Records("first"))
				bodies := strings.Fields(input)
				b := handle(workertest.Records(bodies...))
				for i, body := range bodies {
					if got := workertest.Format(&b.Emitters[i]); b.Nacks[i] == nil && got != `"`+body+`"` {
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
	b := handle(workertest.Records(bodies...))
	for i, body := range bodies {
		if outs := b.Emitters[i].Outs; len(outs) != 1 || string(outs[0].Body) != body || b.Nacks[i] != nil {
			t.Errorf("record %d: %d outputs, error %v", i, len(outs), b.Nacks[i])
		}
	}
}

// The program seems to wait for input while it works, so its stdin is closed. The next process gets the rest of the task.
func TestLockstepContinuesAfterStdinIsClosed(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	_, handle := startPool(t, workerconfig.Config{Line: true, Procs: 1, Remember: &workerconfig.Remember{},
		Sh: `while read x; do [ $x != slow ] || read never; echo $x; done`})
	if got := handle(workertest.Records("a", "slow", "b", "c")).Summary(); got != `"a""slow""b""c"` {
		t.Errorf("got %s", got)
	}
}
