package systemtest

import (
	"fmt"
	"strings"
	"testing"

	"weir/internal/tier"
)

// TestLimitOfEachTap reads each resumable tap in several runs with --limit. During the second run, the program kills
// weir when the sink has some of that run's lines, so the third run must reproduce the same block boundaries.
func TestLimitOfEachTap(t *testing.T) {
	tier.In(t, tier.E2E)
	parallelUnlessMeasuring(t)
	const file = `
pipeline: p
graph: |
  in -> out
  in -> killer -> rest
roles:
  in: %s
  killer: {exec: [sh, -c, 'test -n "$KILL" || exec cat >/dev/null; until [ $(wc -l <out.txt) -gt 7 ]; do sleep 0.02; done; kill -9 $PPID'], procs: 1}
  out: {sink: {file: out.txt}}
  rest: {sink: discard}
`
	for name, open := range allTapCases(t) {
		t.Run(name, func(t *testing.T) {
			r := newConnectorRig(t, "all=in out") // The node is never started.
			role, add := open(r)
			traits, _ := r.traits(role, "discard")
			if !traits.Resumes || strings.HasSuffix(name, "librdkafka") {
				t.Skip("it cannot continue, or is like another")
			}
			add(0, 40)
			r.writeFile("weir.yaml", fmt.Sprintf(file, role))
			runLimited := func(limit, minLines, maxLines int) {
				t.Helper()
				output, code := r.runWeir("run", "weir.yaml", "--data-dir", "state", "--limit", fmt.Sprint(limit))
				arrived := r.readStoredLines("out.txt")
				if code != 0 || len(arrived) < minLines || len(arrived) > maxLines || distinctLines(arrived) != len(arrived) {
					t.Fatalf("%d lines, of which %d differ, want %d to %d; exit code %d:\n%s",
						len(arrived), distinctLines(arrived), minLines, maxLines, code, output)
				}
			}
			runLimited(7, 7, 7)
			r.env = append(r.env, "KILL=1")
			r.runWeir("run", "weir.yaml", "--data-dir", "state", "--limit", "11")
			r.env = r.env[:len(r.env)-1]
			runLimited(20, 27, 27+11) // The killed run may have read different partitions than this one.
			runLimited(13, 40, 40)
		})
	}
}
