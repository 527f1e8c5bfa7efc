package systemtest

import (
	"bytes"
	"context"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"weir/internal/cli/clitest"
	"weir/internal/tier"
	"weir/node/api"
)

var (
	mergeRate = flag.Int("merge-rate", tier.Size(2000, 20_000), "how many records a second TestMergeChanges sends")
	mergeGap  = flag.Duration("merge-gap", 250*time.Millisecond, "how long the sink of TestMergeChanges may get nothing")
)

// TestMergeChanges changes a merge while records flow: its branches, their routing, and the nodes of its roles. Each
// record must become one row, with a part from every branch that existed when the record was forked.
func TestMergeChanges(t *testing.T) {
	tier.In(t, tier.E2E, tier.Figures)
	file := func(graph, send string, more ...string) string {
		text := fmt.Sprintf(`
pipeline: merges
graph: '%s'
roles:
  in:  %s
  a:   {exec: [cat], mode: line, send: %s}
  b:   {exec: [cat], mode: line}
  m:   {merge: text, sep: ','}
  out: {sink: {file: out.txt}}
`, graph, counterRole(*mergeRate), send)
		for _, role := range more {
			text += "  " + role + ": {exec: [cat], mode: line}\n"
		}
		return text
	}
	const plain, inner = "in -> a, b -> m -> out", "in -> a, b; a -> x, c; x, c, b -> m -> out"
	tc := newTestCluster(t, file(plain, "copy"), "v1", "v2", "in=in", "a1=a", "b=b", "m1=m", "m2=m", "out=out", "c=c", "x=x", "a2=a", "m3=m")
	for _, n := range tc.nodes[:8] {
		n.start()
	}
	tc.awaitOutput()
	tc.writeFile("weir.yaml", file(inner, "copy", "c", "x")) // A node needs a file that defines its role.
	tc.addNodes(tc.node("c"), tc.node("x"))
	for _, change := range []struct {
		what string
		do   func()
	}{
		{"a branch comes", func() { tc.applyPipeline(file("in -> a, b, c -> m -> out", "copy", "c")) }},
		{"a branch gets a role", func() { tc.applyPipeline(file("in -> a, b, c; a -> x; x, b, c -> m -> out", "copy", "c", "x")) }},
		{"a branch goes", func() { tc.applyPipeline(file("in -> a, b; a -> x; x, b -> m -> out", "copy", "x")) }},
		{"a branch sends to two roles", func() { tc.applyPipeline(file(inner, "copy", "c", "x")) }},
		{"a branch splits its records", func() { tc.applyPipeline(file(inner, "split", "c", "x")) }},
		{"a branch and the merge get a node", func() { tc.addNodes(tc.node("a2"), tc.node("m3")) }},
		{"a node of a branch leaves", tc.node("a1").stopGracefully},
		{"a node of the merge leaves", tc.node("m1").stopGracefully},
		{"a branch loses its roles", func() { tc.applyPipeline(file(plain, "copy")) }},
	} {
		paused := tc.watchOutputGaps()
		change.do()
		time.Sleep(time.Second) // Let records flow through each version.
		tc.awaitOutput()
		tier.AtMost(t, fmt.Sprintf("%s at %d records/s, the longest pause of the sink", change.what, *mergeRate), paused(), *mergeGap)
	}
	tc.checkMergedRows()
}

// applyPipeline runs "weir apply" on a pipeline file with the given text.
func (tc *testCluster) applyPipeline(text string) {
	tc.t.Helper()
	tc.writeFile("next.yaml", text)
	ctx, cancel := context.WithTimeout(context.Background(), clitest.WaitTimeout)
	defer cancel()
	out, err := exec.CommandContext(ctx, "weir", "apply", "--addr", "unix:"+tc.nodes[0].socket(), tc.path("next.yaml")).CombinedOutput()
	if err != nil {
		tc.t.Fatalf("apply: %v\n%s", err, out)
	}
}

// addNodes starts nodes and waits until they appear in the status.
func (tc *testCluster) addNodes(nodes ...*testNode) {
	tc.t.Helper()
	for _, n := range nodes {
		n.start()
	}
	for _, n := range nodes {
		tc.awaitStatus(n.name+" answers", func(st api.Status) bool {
			return allNodesReported(st) && slices.ContainsFunc(st.Nodes, func(m api.Node) bool { return m.ID == n.name })
		})
	}
}

// checkMergedRows ends the input and checks that each record has exactly one row. Rows with two parts and with three
// parts must both occur, and no others.
func (tc *testCluster) checkMergedRows() {
	t := tc.t
	lines := stopCounter(t, tc.dir)
	tc.awaitStatus("the end of the run", isFinished)
	b, err := os.ReadFile(tc.path("out.txt"))
	if err != nil {
		t.Fatal(err)
	}
	rowCounts, parts := make(map[string]int), make(map[int]int)
	for line := range bytes.Lines(b) {
		row := strings.Split(strings.TrimSpace(string(line)), ",")
		rowCounts[row[0]]++
		parts[len(row)]++
		for _, part := range row {
			if part != row[0] {
				t.Errorf("parts of several records are in row %q", line)
			}
		}
	}
	for i := 1; i <= lines; i++ {
		if n := rowCounts[fmt.Sprint(i)]; n != 1 {
			t.Errorf("record %d came %d times", i, n)
		}
	}
	if parts[2] == 0 || parts[3] == 0 || len(parts) != 2 {
		t.Errorf("rows by their number of parts: %v", parts)
	}
}
