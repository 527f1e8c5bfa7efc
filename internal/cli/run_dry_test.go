package cli

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"weir/internal/tier"
)

// TestDryRunOfEachTap makes two dry runs, and then a real one if the tap ends. Each must get all lines, so none before it has consumed any.
func TestDryRunOfEachTap(t *testing.T) {
	tier.In(t, tier.E2E)
	sideBySide(t)
	taps := allTapCases(t)
	taps["kafka to its end"] = kafkaTapWith("kfake", "group: TOPIC, until: end")
	taps["glob watched"] = textFiles("{tap: {glob: 'src/*', watch: true}}")
	delete(taps, "stdin") // The script run_dry has it.
	for name, open := range taps {
		t.Run(name, func(t *testing.T) {
			r := newRig(t, "all=in out") // Its node is never started.
			role, add := open(r)
			traits, _ := r.traits(role, "discard")
			lines := 6
			if traits.Endless {
				lines = 1 // On a busy machine, the pause before a second line might end the sample.
			}
			add(0, lines)
			r.writeFile("weir.yaml", fmt.Sprintf("{pipeline: p, graph: in -> out, roles: {in: %s, out: {sink: {file: out.txt}}}}", role))
			for range 2 {
				said, code := r.weir("run", "weir.yaml", "--dry", "--limit", fmt.Sprint(lines), "--data-dir", "state")
				if code != 0 || !strings.Contains(said, fmt.Sprintf("in -> out: %d record", lines)) || !strings.Contains(said, padding(0)) {
					t.Fatalf("exit code %d:\n%s", code, said)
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
			if said, code := r.weir("run", "weir.yaml", "--data-dir", "state"); code != 0 || distinctLines(r.fileArrivals("out.txt")) != lines {
				t.Errorf("the real run lacks lines, with exit code %d:\n%s", code, said)
			}
		})
	}
}
