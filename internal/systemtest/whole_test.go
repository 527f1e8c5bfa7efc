package systemtest

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"weir/internal/run/runmonitor"
	"weir/internal/tier"
	"weir/node/api"
)

const wholeInputPipeline = `
pipeline: counted
graph: in -> work -> count -> out
edges: {work -> count: {by: key, key: line}}
roles:
  in:    {tap: {file: in.txt}, records: line}
  work:  {exec: [perl, -ne, '$| = 1; select(undef, undef, undef, 0.0002); sleep 1 until $_ < 19000 || -e "go"; print $_ % 100, "\n"'], mode: line, procs: 2, nodes: 2}
  count: {sh: 'sleep 1; sort -n | uniq -c', mode: whole, nodes: 2}
  out:   {sink: {file: out.txt}}
`

const periodicPipeline = `
pipeline: counted
graph: in -> work -> count -> out
roles:
  in:    %s
  work:  {exec: [perl, -ne, '$| = 1; print $_ %% 100, "\n"'], mode: line}
  count: {sh: 'sleep 0.2; sort -n | uniq -c', mode: whole, every: 1s}
  out:   {sink: {file: out.txt}}
`

// TestWholeInputRoleSurvivesKills tests a role with `mode: whole` whose keys are partitioned over two nodes. It kills
// those nodes while they collect input and while the program runs, and also kills an upstream node. A third node joins
// late and gets no keys. Thanks to the data directories, the counts must equal those of a run without kills.
func TestWholeInputRoleSurvivesKills(t *testing.T) {
	tier.In(t, tier.E2E)
	const lines = 20_000
	tc := newTestCluster(t, wholeInputPipeline, "v1", "in=in", "w1=work", "w2=work", "c1=count", "c2=count", "out=out", "late=count")
	writeNumbers(t, tc.path("in.txt"), lines)
	for _, n := range tc.nodes[:len(tc.nodes)-1] {
		n.start()
	}
	awaitRead := func(divisor int) {
		tc.awaitStatus(fmt.Sprintf("%d lines read", lines/divisor), func(st api.Status) bool {
			return len(st.Pipelines) == 1 && st.Pipelines[0].LinesIn >= uint64(lines/divisor)
		})
	}
	awaitRead(8)
	tc.node("late").start()
	tc.awaitStatus("why nothing is counted yet", func(st api.Status) bool {
		return regexp.MustCompile("^role count has .* KiB of input, and runs when the input is complete$").MatchString(runmonitor.PipelineOf(st, "counted").Reason)
	})
	touch(t, tc.path("go")) // The last lines have been waiting for this file.
	tc.kill(tc.node("c1"))
	tc.node("c1").start()
	awaitRead(4)
	tc.kill(tc.node("w1"))
	tc.node("w1").start()
	awaitRead(2)
	tc.kill(tc.node("c2"))
	tc.node("c2").start()
	tc.awaitStatus("the end of the input", func(st api.Status) bool {
		for _, tap := range runmonitor.PipelineOf(st, "counted").Taps {
			if tap.Role == "in" && tap.Done {
				return true
			}
		}
		return false
	})
	tc.kill(tc.node("c1")) // Its program has started, or is about to.
	tc.node("c1").start()
	tc.awaitStatus("the end of the run", isFinished)
	got, err := os.ReadFile(tc.path("out.txt"))
	if err != nil {
		t.Fatal(err)
	}
	want := make([]string, 100)
	for i := range want {
		want[i] = fmt.Sprintf("%7d %d", lines/100, i)
	}
	counts := strings.Split(strings.TrimSuffix(string(got), "\n"), "\n") // one node's counts, followed by the other's
	slices.Sort(counts)
	slices.Sort(want)
	if !slices.Equal(counts, want) {
		t.Errorf("the counts are wrong:\n%s", got)
	}
}

// TestPeriodicRoleDeletesAckedResults has a non-voting node run a program every second, and checks that the node
// deletes the results that are acked.
func TestPeriodicRoleDeletesAckedResults(t *testing.T) {
	tier.In(t, tier.E2E)
	tc := newTestCluster(t, fmt.Sprintf(periodicPipeline, counterRole(1000)), "v1", "in=in", "work=work", "count=count", "out=out")
	tc.nodes[0].flags = []string{"--voters", "1"}
	tc.nodes[0].start()
	tc.awaitStatus("the voter", hasLiveVoters(1))
	for _, n := range tc.nodes[1:] {
		n.start()
	}
	tc.awaitOutput()
	tc.waitFor("the first result is removed", func() bool {
		results, _ := filepath.Glob(tc.path("count/whole/*/count/result.*"))
		return len(results) > 0 && filepath.Base(results[0]) != "result.0"
	})
}

// TestPeriodicRoleSurvivesKills kills the node of a program that runs every second, sometimes while it is running. Each
// line must be counted exactly once.
func TestPeriodicRoleSurvivesKills(t *testing.T) {
	tier.In(t, tier.E2E)
	tc := newTestCluster(t, fmt.Sprintf(periodicPipeline, counterRole(4000)), "v1", "in=in", "work=work", "count=count", "out=out")
	for _, n := range tc.nodes {
		n.start()
	}
	for part := range 3 {
		tc.awaitOutput()
		if part == 0 {
			tc.awaitStatus("why it waits", func(st api.Status) bool {
				return regexp.MustCompile("^role count has .* of input, and runs every 1s$").MatchString(st.Pipelines[0].Reason)
			})
		}
		tc.kill(tc.node("count"))
		tc.node("count").start()
	}
	lines := stopCounter(t, tc.dir)
	tc.awaitStatus("the end of the run", isFinished)
	counts := make(map[string]int)
	text, err := os.ReadFile(tc.path("out.txt"))
	if err != nil {
		t.Fatal(err)
	}
	runs := 0
	for line := range strings.Lines(string(text)) {
		var n int
		var number string
		if _, err := fmt.Sscan(line, &n, &number); err != nil {
			t.Fatalf("%q: %v", line, err)
		}
		counts[number] += n
		if number == "0" {
			runs++
		}
	}
	for number, n := range counts {
		if n != lines/100 {
			t.Errorf("%d lines of %s were counted, want %d", n, number, lines/100)
		}
	}
	if len(counts) != 100 || runs < 3 {
		t.Errorf("%d numbers were counted in %d runs", len(counts), runs)
	}
}
