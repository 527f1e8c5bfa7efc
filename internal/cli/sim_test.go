package cli

import (
	"strings"
	"testing"

	"weir/internal/base/terminal"
	"weir/sim"
	"weir/sim/check"
)

// A record that was written twice is no violation by itself: the report says when it is one.
func TestSimReportExplainsDuplicates(t *testing.T) {
	for _, twice := range []uint64{0, 181} {
		b := new(strings.Builder)
		r := &simReport{cfg: simConfig{Seeds: seedRange{1, 1}}, w: b, con: terminal.NewConsole(b)}
		r.count(sim.Scenario{}, &sim.Result{Seed: 1, Tally: check.Tally{Duplicates: twice}})
		if err := r.finish(); err != nil {
			t.Fatal(err)
		}
		if strings.Contains(b.String(), "both are allowed") != (twice > 0) || !strings.Contains(b.String(), "held: 1 of 1 seeds") {
			t.Errorf("%d written twice: %q", twice, b)
		}
	}
}
