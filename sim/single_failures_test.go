package sim

import (
	"slices"
	"testing"
	"time"

	"weir/sim/internal/check"
	"weir/sim/internal/simmodel"
)

func TestMeasurePause(t *testing.T) {
	const never = 0
	for name, c := range map[string]struct {
		acks [][]time.Duration // by input and line: the ack time in seconds; the failure is at 5
		want time.Duration
	}{
		"steady":             {[][]time.Duration{{3, 4, 5, 6, 7}}, 0},
		"a slow start":       {[][]time.Duration{{1, 4, 5, 9}}, 3},
		"a line is passed":   {[][]time.Duration{{4, 5, 9, 6, 7, 8}}, 3},
		"a line is lost":     {[][]time.Duration{{4, 5, never, 6}}, 0},
		"one input of two":   {[][]time.Duration{{4, 5, 6, 7, 8}, {4, 5, 8}}, 2},
		"no ack before that": {[][]time.Duration{{7}}, 2},
	} {
		h := new(check.History)
		for input, acks := range c.acks {
			for line, at := range acks {
				if at != never {
					h.Add(check.Event{Kind: check.EventAcked, At: at * time.Second, Record: uint64(input)<<check.RecordBits | uint64(line)})
				}
			}
		}
		if got := measurePause(h); got != c.want*time.Second {
			t.Errorf("%s: %v, want %d s", name, got, c.want)
		}
	}
}

// Even if a failure hits no record in flight, its cost includes the losses and duplicates that the taps and sinks
// allow.
func TestCostIncludesRisksThatRunMissed(t *testing.T) {
	for _, c := range []struct {
		realPipelineCase
		loses, repeats bool
	}{
		{realPipelineCase{}, false, false},
		{realPipelineCase{tap: "stdin"}, true, false},
		{realPipelineCase{tap: "put"}, false, true},
		{realPipelineCase{tap: "{file: log, follow: true}, records: block"}, false, true},
		{realPipelineCase{tap: "{file: log, follow: true}, records: block", steps: "disks"}, false, false},
		{realPipelineCase{sink: "stdout"}, false, true},
		{realPipelineCase{steps: "node d roles out"}, false, true},
	} {
		s, err := c.scenario(t)
		if err != nil {
			t.Fatal(err)
		}
		h := new(check.History)
		h.Add(check.Event{Kind: check.EventKilled, Node: "a"})
		h.Add(check.Event{Kind: check.EventKilled, Node: "c"})
		cost := (&Failure{Scenario: s}).Cost(&Result{History: h, Outcome: new(simmodel.Outcome)})
		loses := slices.ContainsFunc(cost.Findings, func(f simmodel.Finding) bool { return f.Loses })
		if loses != c.loses || cost.MayRepeat != c.repeats {
			t.Errorf("%+v: %+v", c, cost)
		}
	}
}
