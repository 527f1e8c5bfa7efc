package sim

import (
	"slices"
	"strings"
	"testing"
	"time"

	"weir/sim/internal/check"
)

func TestTimelineHasEveryElection(t *testing.T) {
	const ms = time.Millisecond
	h := new(check.History)
	h.Add(check.Event{Kind: check.EventElected, Node: "a", N: 2})
	h.Add(check.Event{At: 600 * ms, Kind: check.EventElected, Node: "b", N: 3}) // leads only between two samples
	h.Add(check.Event{At: 625 * ms, Kind: check.EventElected, Node: "a", N: 4})
	h.Add(check.Event{At: 900 * ms, Kind: check.EventElected, Node: "a.2", N: 5}) // the same node, after a restart
	var tl Timeline
	tl.recordElections(h)
	want := []Election{{0, "a", 2}, {600 * ms, "b", 3}, {625 * ms, "a", 4}, {900 * ms, "a", 5}}
	if changes := tl.countLeaderChanges(); !slices.Equal(tl.Elections, want) || changes != 2 {
		t.Errorf("got %v with %d changes, want %v with 2", tl.Elections, changes, want)
	}
}

func TestTimelineCountsOnlyFaultsThatHappened(t *testing.T) {
	const text = `nodes 3
rate 10
length 5s
at 1s expect 50% within 2s for 1s
at 2s kill work for 2s
at 3s stall work for 1s
at 3s cut sink -> rest for 1s
at 3s cut all -> rest for 1s
at 3s partition all | rest for 1s
`
	tl := Run(Config{Scenario: mustParse(t, "skips", text, Shape{}), Seed: 1}).Timeline
	var happened []string
	for _, f := range tl.Faults {
		if !f.Harmless {
			happened = append(happened, f.Text)
		}
	}
	if want := []string{"kill work", "cut sink -> rest"}; !slices.Equal(happened, want) || len(tl.Faults) != 6 {
		t.Fatalf("got the faults %q among %+v, want %q among 6 steps", happened, tl.Faults, want)
	}
	tl.Faults = slices.Repeat(tl.Faults, maxFaultRows/6+1)
	b := new(strings.Builder)
	if err := tl.Write(b, 100); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"\nskipped stall work", "\nand 2 more faults, 10 in all\n"} {
		if !strings.Contains(b.String(), want) {
			t.Errorf("the chart lacks %q:\n%s", want, b)
		}
	}
}
