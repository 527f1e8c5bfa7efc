package systemtest

import (
	"fmt"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"weir/internal/tier"
	"weir/node/api"
)

// The node of each sink can open no file at the sink's first write, and at a later one. No line may be lost or repeated.
func TestSinksWaitForDescriptors(t *testing.T) {
	tier.In(t, tier.E2E, tier.Soak)
	parallelUnlessMeasuring(t)
	cases := allSinkCases(t)
	delete(cases, "stdout")
	cases["file rotated"] = filesSink("{file: 'files/{n}', rotate: {size: 4KiB}}")
	for name, open := range cases {
		t.Run(name, func(t *testing.T) {
			r := newConnectorRig(t, "in=in", "out=out")
			sink, read := open(r)
			s := &sinkRig{connectorRig: r, read: read}
			r.writeFile("in.txt", "")
			r.startPipeline(fmt.Sprintf(tapToSinkPipeline, "{tap: {file: in.txt, follow: true}}", sink))
			r.awaitHealthy("a running pipeline", func(st api.Status) bool { return st.Pipelines[0].State == "running" })
			pid := r.node("out").cmd.Process.Pid
			var usual unix.Rlimit
			r.must(unix.Prlimit(pid, unix.RLIMIT_NOFILE, nil, &usual))
			for range 2 {
				r.must(unix.Prlimit(pid, unix.RLIMIT_NOFILE, &unix.Rlimit{Cur: 3, Max: usual.Max}, nil))
				s.addStage()
				r.awaitHealthy("the sink to write or to wait", func(st api.Status) bool {
					return strings.Contains(st.Pipelines[0].Reason, "tries again") || distinctLines(read()) >= s.lines
				})
				r.must(unix.Prlimit(pid, unix.RLIMIT_NOFILE, &usual, nil))
				s.waitUntilAcked()
			}
			r.checkCounts("at the end", r.countOccurrences(read(), s.lines), func(int) int { return 1 })
		})
	}
}
