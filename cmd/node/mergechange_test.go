package main

import (
	"bytes"
	"context"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"weir/node/api"
)

var mergeRate = flag.Int("merge-rate", 2000, "how many records a second TestMergeChanges sends")

// TestMergeChanges adds a branch to a merge while records flow, puts a role into another branch, and takes both away again. Each record
// becomes one row, with a part of each branch that there was when it was forked.
func TestMergeChanges(t *testing.T) {
	const changes = 4
	file := func(graph, more string) string {
		return fmt.Sprintf(`
pipeline: merges
graph: %s
roles:
  in:  %s
  a:   {exec: [cat], mode: line}
  b:   {exec: [cat], mode: line}
  m:   {merge: text, sep: ','}
  out: {sink: {file: out.txt}}
%s`, graph, counter(*mergeRate), more)
	}
	c, x := "  c:   {exec: [cat], mode: line}\n", "  x:   {exec: [cat], mode: line}\n"
	versions := []string{
		file("in -> a, b -> m -> out", ""),
		file("in -> a, b, c -> m -> out", c),
		file("'in -> a, b, c; a -> x; x, b, c -> m -> out'", c+x),
		file("'in -> a, b; a -> x; x, b -> m -> out'", x),
	}
	h := newHand(t, versions[0], "v1", "v2", "in=in", "a=a", "b=b", "m1=m", "m2=m", "out=out", "c=c", "x=x")
	for _, n := range h.nodes[:8] {
		n.start()
	}
	h.flowing()
	if err := os.WriteFile(h.path("weir.yaml"), []byte(versions[2]), 0o600); err != nil { // it has all roles
		t.Fatal(err)
	}
	for _, n := range h.nodes[8:] {
		n.start()
	}
	h.until("all nodes", func(st api.Status) bool { return len(st.Nodes) == len(h.nodes) && allAnswered(st) })
	for i := range changes {
		paused := h.watchPauses()
		name := fmt.Sprintf("v%d.yaml", i)
		if err := os.WriteFile(h.path(name), []byte(versions[(i+1)%len(versions)]), 0o600); err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		cmd := exec.CommandContext(ctx, "weir", "apply", "--addr", "unix:"+h.nodes[0].socket(), h.path(name))
		out, err := cmd.CombinedOutput()
		cancel()
		if err != nil {
			t.Fatalf("change %d: %v\n%s", i, err, out)
		}
		time.Sleep(time.Second) // so many records of each version
		h.flowing()
		t.Logf("change %d at %d records a second; the sink got nothing for %v at most", i, *mergeRate, paused())
	}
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
