package sim

import (
	"slices"
	"testing"
	"time"

	"weir/internal/simmodel"
	"weir/sim/check"
)

func TestPauseIn(t *testing.T) {
	const never = 0
	for name, c := range map[string]struct {
		acks [][]time.Duration // by input and line, in seconds; the failure is at 5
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
		if got := pauseIn(h); got != c.want*time.Second {
			t.Errorf("%s: %v, want %d s", name, got, c.want)
		}
	}
}

// A failure that meets no record in flight still names what the traits allow.
func TestCostOfALuckyRun(t *testing.T) {
	for _, c := range []struct {
		realCase
		loses, repeats bool
	}{
		{realCase{}, false, false},
		{realCase{tap: "stdin"}, true, false},
		{realCase{tap: "put"}, false, true},
		{realCase{tap: "{file: log, follow: true}, records: block"}, false, true},
		{realCase{tap: "{file: log, follow: true}, records: block", steps: "disks"}, false, false},
		{realCase{sink: "stdout"}, false, true},
		{realCase{steps: "node d roles out"}, false, true},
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
