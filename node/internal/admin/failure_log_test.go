package admin

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	"weir/consensus/state"
	"weir/topology"
)

func TestFailureLogger(t *testing.T) {
	const startMS, dueMS = 1000, 60_000
	scheduled := func(nextMS int64, runs ...state.Run) state.Pipeline {
		p := state.Pipeline{Pipeline: topology.Pipeline{Name: "p", Schedule: topology.Schedule{Cron: "* * * * *"}}}
		p.Runs = state.Runs{NextMS: nextMS, Last: runs}
		return p
	}
	failed := state.Pipeline{Failed: &state.Failure{Reason: "bad"}}
	running := state.Run{Number: 1, State: state.RunRunning, DueMS: dueMS}
	failedAt := func(ms int64) state.Run { return state.Run{Number: 1, State: state.RunFailed, EndedMS: ms} }
	for name, c := range map[string]struct {
		steps      []state.Pipeline
		supervised bool
		want       string // part of the only line that is logged; empty if there is none
	}{
		"failed pipeline":  {steps: []state.Pipeline{{}, failed, failed}, want: `ERROR msg="pipeline failed"`},
		"under weir run":   {steps: []state.Pipeline{{}, failed}, supervised: true},
		"failed run":       {steps: []state.Pipeline{scheduled(0, running), scheduled(0, failedAt(dueMS))}, want: `ERROR msg="scheduled run failed"`},
		"could not start":  {steps: []state.Pipeline{scheduled(0), scheduled(0, failedAt(dueMS))}, want: `ERROR msg="scheduled run failed"`},
		"before the start": {steps: []state.Pipeline{scheduled(0, failedAt(startMS-1)), scheduled(0, failedAt(startMS-1))}},
		"punctual":         {steps: []state.Pipeline{scheduled(dueMS), scheduled(9*dueMS, running)}},
		"skipped":          {steps: []state.Pipeline{scheduled(1), scheduled(9*dueMS, running)}, want: `WARN msg="scheduled runs were skipped"`},
		"overdue":          {steps: []state.Pipeline{scheduled(2*dueMS, running)}, want: `WARN msg="scheduled run is overdue"`},
	} {
		var out strings.Builder
		l := failureLogger{log: slog.New(slog.NewTextHandler(&out, nil)), startedByCLIRun: c.supervised, startedAt: time.UnixMilli(startMS)}
		for i := range c.steps {
			l.logChanges(c.steps[i : i+1])
		}
		for range 2 {
			l.logOverdue(c.steps[len(c.steps)-1:], time.UnixMilli(4*dueMS))
		}
		if got := out.String(); !strings.Contains(got, c.want) || strings.Count(got, "\n") != min(len(c.want), 1) {
			t.Errorf("%s: logged %q, want %q", name, got, c.want)
		}
	}
}
