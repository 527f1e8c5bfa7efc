package systemtest

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"runtime"
	"strings"
	"testing"

	"weir/internal/tier"
	"weir/node/api"
)

// sleepingRole returns a role whose program sleeps for each line and uses no CPU. seconds is a Perl expression.
func sleepingRole(seconds string, procs int) string {
	return fmt.Sprintf(`{exec: [perl, -pe, '$| = 1; select(undef, undef, undef, %s)'], mode: line, procs: %d}`, seconds, procs)
}

// runWeir runs a weir command against the node and returns its stdout.
func (n *testNode) runWeir(args ...string) string {
	n.cluster.t.Helper()
	cmd := exec.Command("weir", append(args, "--addr", "unix:"+n.socket())...)
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	if err != nil {
		n.cluster.t.Fatalf("weir %q: %v", args, err)
	}
	return strings.TrimSpace(string(out))
}

// why returns the node's report on the pipeline p, and the text of "weir why", which samples separately.
func (n *testNode) why(ctx context.Context) (report api.Why, text string, err error) {
	if err := api.Do(ctx, "unix:"+n.socket(), "GET /v1/why?pipeline=p", nil, &report); err != nil {
		return report, "", err
	}
	out, err := exec.CommandContext(ctx, "weir", "why", "p", "--addr", "unix:"+n.socket()).Output()
	return report, strings.TrimSpace(string(out)), err
}

// TestWhyFindsBottleneck creates bottlenecks of known causes in real processes, and checks that "weir why" names them.
// A test in package sim covers the remaining causes.
func TestWhyFindsBottleneck(t *testing.T) {
	tier.In(t, tier.E2E)
	parallelUnlessMeasuring(t)
	cpus := runtime.NumCPU()
	const flood, cat, discard = "{generate: {size: 20}}", "{exec: [cat], mode: line}", "discard"
	for _, c := range []struct {
		cause          api.Cause
		tap, work, out string
		edge           string // the settings of the edge in -> work
		workers        int
		wantText       string
	}{
		{api.CauseNone, "{generate: {size: 20, rate: 50}}", cat, discard, "", 1, `nothing limits it: it keeps up with its input \([1-9]\d`},
		{api.CauseNone, "{generate: {size: 20, rate: 4}}", "{sh: 'exit 65'}", discard, "", 1, `But work is producing`},
		{api.CauseSlowProgram, flood, sleepingRole("0.02", cpus), discard, "", 2,
			`work limits it \(2 nodes, busy \d+ %, [\d,.]+ lines/s; upstream blocked \d+ %\)\. It waits for its program: \d\d ms a record`},
		{api.CauseFewHandlers, flood, sleepingRole("0.02", 1), discard, "", 1, `only 1 handler on w1.* Raise procs`},
		{api.CauseSlowNode, flood, sleepingRole(`$ENV{WEIR_NODE} eq "w2" ? 0.2 : 0.01`, cpus), discard, "", 2, `Node w2 takes .* weir drain w2`},
		{api.CauseSkewedKey, flood, sleepingRole("0.02", cpus), discard, "by: key, key: 'field:2'", 2, `The key field:2 is skewed`},
		{api.CauseSlowSink, flood, cat, "{sh: 'cat >/dev/null; sleep 1'}", "", 1, `out limits it .* until its writes are durable`},
		{api.CauseStoreAway, flood, cat, "{redis: {url: 'redis://127.0.0.1:1', stream: s}}", "", 1, `out limits it .*connection refused`},
		{api.CauseRetry, "{generate: {size: 20, records: 3}}", "{sh: 'exit 75'}", discard, "", 1, `work limits it .* again`},
		{api.CauseRate, flood, "{exec: [cat], mode: line, rate: 20/s}", discard, "", 1, `work limits it .* Raise rate`},
		{api.CauseCPU, flood, fmt.Sprintf(`{exec: [perl, -pe, '$| = 1; 1 for 1..1e6'], mode: line, procs: %d}`, 3*cpus), discard, "", 1,
			`work limits it .* no CPU left`},
		{api.CausePaused, flood, sleepingRole("0.02", 1), discard, "", 1, `work is paused\. weir resume p/work`},
		{api.CauseNoNode, flood, cat, discard, "", 0, `work runs on no node.* --role work`},
	} {
		t.Run(string(c.cause), func(t *testing.T) {
			if c.cause == api.CauseFewHandlers && cpus == 1 {
				t.Skip("with one CPU, one process is the default")
			}
			file := fmt.Sprintf("pipeline: p\ngraph: in -> work -> out\nroles:\n  in: {tap: %s, records: line}\n  work: %s\n  out: {sink: %s}\n",
				c.tap, c.work, c.out)
			if c.edge != "" {
				file += "edges: {in -> work: {" + c.edge + "}}\n"
			}
			tc := newTestCluster(t, file, []string{"in=in", "out=out", "w1=work", "w2=work"}[:2+c.workers]...)
			for _, n := range tc.nodes {
				n.start()
			}
			tc.awaitStatus("all roles", func(st api.Status) bool { return len(st.Roles) == len(tc.nodes) })
			if c.cause == api.CausePaused {
				tc.awaitStatus("a pause", func(api.Status) bool {
					return api.Do(t.Context(), "unix:"+tc.nodes[0].socket(), "POST /v1/pipelines/p/pause?role=work", nil, nil) == nil
				})
			}
			inARow := 0 // A single correct result could be luck.
			tc.awaitStatus("the right answer, three times in a row", func(api.Status) bool {
				report, text, err := tc.nodes[0].why(t.Context())
				t.Log(text, err)
				if inARow++; err != nil || report.Limits[0].Cause != c.cause || !regexp.MustCompile(c.wantText).MatchString(text) {
					inARow = 0
				}
				return inARow == 3
			})
		})
	}
}
