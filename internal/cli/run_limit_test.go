package cli

import (
	"fmt"
	"strings"
	"testing"

	"weir/internal/tier"
)

// TestLimitOfEachTap reads each tap that resumes in portions. In the second one, the program kills weir when the sink has some of the
// portion's lines, so the third run must cut the same block again.
func TestLimitOfEachTap(t *testing.T) {
	tier.In(t, tier.E2E)
	sideBySide(t)
	const file = `
pipeline: p
graph: |
  in -> out
  in -> killer -> rest
roles:
  in: %s
  killer: {exec: [sh, -c, 'test -e kill || exec cat >/dev/null; until [ $(wc -l <out.txt) -gt 7 ]; do sleep 0.02; done; rm kill; kill -9 $PPID'], procs: 1}
  out: {sink: {file: out.txt}}
  rest: {sink: discard}
`
	for name, open := range allTapCases(t) {
		t.Run(name, func(t *testing.T) {
			r := newRig(t, "all=in out") // Its node is never started.
			role, add := open(r)
			traits, _ := r.traits(role, "discard")
			if !traits.Resumes || strings.HasSuffix(name, "librdkafka") {
				t.Skip("it cannot continue, or is like another")
			}
			add(0, 40)
			r.writeFile("weir.yaml", fmt.Sprintf(file, role))
			portion := func(limit, least, most int) {
				t.Helper()
				said, code := r.weir("run", "weir.yaml", "--data-dir", "state", "--limit", fmt.Sprint(limit))
				arrived := r.fileArrivals("out.txt")
				if code != 0 || len(arrived) < least || len(arrived) > most || distinctLines(arrived) != len(arrived) {
					t.Fatalf("%d lines, of which %d differ, want %d to %d; exit code %d:\n%s",
						len(arrived), distinctLines(arrived), least, most, code, said)
				}
			}
			portion(7, 7, 7)
			r.writeFile("kill", "")
			r.weir("run", "weir.yaml", "--data-dir", "state", "--limit", "11")
			portion(20, 27, 27+11) // The killed run may have read other partitions than this one.
			portion(13, 40, 40)
		})
	}
}
