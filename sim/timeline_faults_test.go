package sim

import (
	"slices"
	"strings"
	"testing"

	"weir/sim/internal/timeline"
)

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
	tl.Faults = slices.Repeat(tl.Faults, timeline.MaxFaultRows/6+1)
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
