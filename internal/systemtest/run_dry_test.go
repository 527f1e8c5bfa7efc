package systemtest

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"weir/internal/tier"
)

// TestDryRunOfEachTap does two dry runs with each tap, and then a real run if the tap is bounded. Each run must see all
// lines, which shows that a dry run consumes none.
func TestDryRunOfEachTap(t *testing.T) {
	tier.In(t, tier.E2E)
	parallelUnlessMeasuring(t)
	taps := allTapCases(t)
	taps["kafka to its end"] = kafkaTapWith("kfake", "group: TOPIC, until: end")
	taps["glob watched"] = multiFileTap("{tap: {glob: 'src/*', watch: true}}")
	delete(taps, "stdin") // The script run_dry covers it.
	for name, open := range taps {
		t.Run(name, func(t *testing.T) {
			r := newConnectorRig(t, "all=in out") // The node is never started.
			role, add := open(r)
			traits, _ := r.traits(role, "discard")
			lines := 6
			if traits.Endless {
				lines = 1 // On a busy machine, a delay before the second line could end the sample.
			}
			add(0, lines)
			r.writeFile("weir.yaml", fmt.Sprintf("{pipeline: p, graph: in -> out, roles: {in: %s, out: {sink: {file: out.txt}}}}", role))
			for range 2 {
				output, code := r.runWeir("run", "weir.yaml", "--dry", "--limit", fmt.Sprint(lines), "--data-dir", "state")
				if code != 0 || !strings.Contains(output, fmt.Sprintf("in -> out: %d record", lines)) || !strings.Contains(output, padding(0)) {
					t.Fatalf("exit code %d:\n%s", code, output)
				}
			}
			for _, name := range []string{"out.txt", "state"} {
				if _, err := os.Lstat(r.path(name)); err == nil {
					t.Errorf("a dry run has made %s", name)
				}
			}
			if traits.Endless {
				return
			}
			if output, code := r.runWeir("run", "weir.yaml", "--data-dir", "state"); code != 0 || distinctLines(r.readStoredLines("out.txt")) != lines {
				t.Errorf("the real run lacks lines, with exit code %d:\n%s", code, output)
			}
		})
	}
}
