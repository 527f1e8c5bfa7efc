package cli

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

	"weir/internal/tier"
	"weir/node/api"
)

var (
	mergeRate = flag.Int("merge-rate", tier.Size(2000, 20_000), "how many records a second TestMergeChanges sends")
	mergeGap  = flag.Duration("merge-gap", 250*time.Millisecond, "how long the sink of TestMergeChanges may get nothing")
)

// TestMergeChanges changes a merge while records flow: its branches, their routing, and the nodes of its roles. Each record becomes
// one row, with a part of each branch that there was when it was forked.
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
`, graph, counter(*mergeRate), send)
		for _, role := range more {
			text += "  " + role + ": {exec: [cat], mode: line}\n"
		}
		return text
	}
	const plain, inner = "in -> a, b -> m -> out", "in -> a, b; a -> x, c; x, c, b -> m -> out"
	h := newHand(t, file(plain, "copy"), "v1", "v2", "in=in", "a1=a", "b=b", "m1=m", "m2=m", "out=out", "c=c", "x=x", "a2=a", "m3=m")
	for _, n := range h.nodes[:8] {
		n.start()
	}
	h.flowing()
	h.writeFile("weir.yaml", file(inner, "copy", "c", "x")) // a node needs a file that has its role
	h.joins(h.place("c"), h.place("x"))
	for _, change := range []struct {
		what string
		do   func()
	}{
		{"a branch comes", func() { h.apply(file("in -> a, b, c -> m -> out", "copy", "c")) }},
		{"a branch gets a role", func() { h.apply(file("in -> a, b, c; a -> x; x, b, c -> m -> out", "copy", "c", "x")) }},
		{"a branch goes", func() { h.apply(file("in -> a, b; a -> x; x, b -> m -> out", "copy", "x")) }},
		{"a branch sends to two roles", func() { h.apply(file(inner, "copy", "c", "x")) }},
		{"a branch splits its records", func() { h.apply(file(inner, "split", "c", "x")) }},
		{"a branch and the merge get a node", func() { h.joins(h.place("a2"), h.place("m3")) }},
		{"a node of a branch leaves", h.place("a1").leave},
		{"a node of the merge leaves", h.place("m1").leave},
		{"a branch loses its roles", func() { h.apply(file(plain, "copy")) }},
	} {
		paused := h.watchPauses()
		change.do()
		time.Sleep(time.Second) // so many records of each version
		h.flowing()
		tier.AtMost(t, fmt.Sprintf("%s at %d records/s, the longest pause of the sink", change.what, *mergeRate), paused(), *mergeGap)
	}
	h.checkRows()
}

// apply changes the pipeline to that of a text.
func (h *hand) apply(text string) {
	h.t.Helper()
	h.writeFile("next.yaml", text)
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	out, err := exec.CommandContext(ctx, "weir", "apply", "--addr", "unix:"+h.nodes[0].socket(), h.path("next.yaml")).CombinedOutput()
	if err != nil {
		h.t.Fatalf("apply: %v\n%s", err, out)
	}
}

// joins starts nodes, and waits until they answer.
func (h *hand) joins(nodes ...*started) {
	h.t.Helper()
	for _, n := range nodes {
		n.start()
	}
	for _, n := range nodes {
		h.until(n.name+" answers", func(st api.Status) bool {
			return allAnswered(st) && slices.ContainsFunc(st.Nodes, func(m api.Node) bool { return m.ID == n.name })
		})
	}
}

// checkRows ends the input, and looks for one row of each record. Some rows must have two parts, and all others three.
func (h *hand) checkRows() {
	t := h.t
	lines := endCounter(t, h.dir)
	h.until("the end of the run", runEnded)
	b, err := os.ReadFile(h.path("out.txt"))
	if err != nil {
		t.Fatal(err)
	}
	came, parts := make(map[string]int), make(map[int]int)
	for line := range bytes.Lines(b) {
		row := strings.Split(strings.TrimSpace(string(line)), ",")
		came[row[0]]++
		parts[len(row)]++
		for _, part := range row {
			if part != row[0] {
				t.Errorf("parts of several records are in row %q", line)
			}
		}
	}
	for i := 1; i <= lines; i++ {
		if n := came[fmt.Sprint(i)]; n != 1 {
			t.Errorf("record %d came %d times", i, n)
		}
	}
	if parts[2] == 0 || parts[3] == 0 || len(parts) != 2 {
		t.Errorf("rows by their number of parts: %v", parts)
	}
}
