package simcmd

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"

	"weir/internal/base/terminal"
	"weir/internal/failure/exitcode"
	"weir/sim"
	"weir/sim/internal/check"
)

func TestShrinkKeepsTheSameGuarantee(t *testing.T) {
	const text = "# an old header\nlength 9s\nloss 1%\nevery 2s restart random worker\nat 5s stall sink for 1s # a comment\n"
	s, err := sim.ParseScenario("test", text, sim.Shape{})
	if err != nil {
		t.Fatal(err)
	}
	var stdout, stderr strings.Builder
	r := &reporter{cfg: config{Chaos: "high"}, w: &stdout, console: terminal.NewConsole(&stderr)}
	err = r.shrinkScenario(t.Context(), s, sim.Shape{}, func(sim.Scenario) *sim.Result { return new(sim.Result) })
	if err != nil || stdout.Len() > 0 || !strings.HasPrefix(stderr.String(), "nothing to shrink") {
		t.Errorf("a scenario that holds: %v, stdout %q, stderr %q", err, &stdout, &stderr)
	}

	const restart, stall = "at 4s restart random worker\n", "at 5s stall sink for 1s\n"
	err = r.shrinkScenario(t.Context(), s, sim.Shape{}, func(s sim.Scenario) *sim.Result {
		v := check.Violation{Rule: "I2", Text: "another violation"}
		if _, faults := s.Split(); slices.Contains(faults, restart) && slices.Contains(faults, stall) {
			v = check.Violation{Rule: "I1", Text: "lost\nrecord"}
		}
		return &sim.Result{Seed: 7, Violations: []check.Violation{v}}
	})
	const start = "# I1 at 0s: lost\n# shrunk from 6 faults to 2 in "
	const end = "# again: weir sim --scenario FILE --seed 7\nlength 9s\n" + restart + stall
	if got := stdout.String(); err == nil || !strings.HasPrefix(got, start) || !strings.HasSuffix(got, end) {
		t.Errorf("got %v and\n%s\nwant an error and\n%s...\n%s", err, got, start, end)
	}
	if !strings.Contains(stderr.String(), "with 2 faults, the violation is still there\n") {
		t.Errorf("no progress in %q", &stderr)
	}
}

func TestInterruptedShrinkPrintsItsBestScenario(t *testing.T) {
	s, err := sim.ParseScenario("test", "length 9s\nevery 2s restart random worker\n", sim.Shape{})
	if err != nil {
		t.Fatal(err)
	}
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	var stdout, stderr strings.Builder
	r := &reporter{w: &stdout, console: terminal.NewConsole(&stderr)}
	err = r.shrinkScenario(ctx, s, sim.Shape{}, func(s sim.Scenario) *sim.Result {
		if ctx.Err() != nil {
			t.Error("a run has started after the interruption")
		}
		switch _, faults := s.Split(); len(faults) {
		case 0:
			return new(sim.Result)
		case 1:
			interrupt()
		}
		return &sim.Result{Violations: []check.Violation{{Rule: "I1"}}}
	})
	const want = "# shrunk from 4 faults to 2 in 2 runs\n# the search is incomplete"
	if !strings.Contains(stdout.String(), want) {
		t.Errorf("got\n%s\nwant\n%s", &stdout, want)
	}
	if exit, ok := errors.AsType[*exitcode.Error](err); !ok || exit.Code != exitcode.Interrupted {
		t.Errorf("got %v, want exit code %d", err, exitcode.Interrupted)
	}
}
