package systemtest

import (
	"bytes"
	"crypto/sha256"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"testing"
	"time"

	"weir/internal/tier"
	"weir/node/api"
)

var wholeMiB = flag.Int64("whole-mib", 2048, "how many MiB of text TestWholeLarge counts the words of")

// TestWholeLarge counts the words in more text than fits in the nodes' memory, and kills one upstream node and one
// counting node.
func TestWholeLarge(t *testing.T) {
	tier.In(t, tier.Soak, tier.Figures)
	tc := newTestCluster(t, `
pipeline: large
record-max: 4MiB
graph: in -> words -> count -> out
edges: {words -> count: {by: key, key: line}}
roles:
  in:    {tap: {file: in.txt}}
  words: {sh: "tr -s '[:space:]' '\\n' | sed '/^$/d'", nodes: 2}
  count: {sh: 'sort | uniq -c', mode: whole, nodes: 2}
  out:   {sink: {file: out.txt}}
`, "v1", "in=in", "w1=words", "w2=words", "c1=count", "c2=count", "out=out")
	tc.waitTimeout = 20 * time.Minute
	var sources bytes.Buffer
	find := exec.Command("sh", "-c", `find "$(go env GOROOT)/src" -name '*.go' -type f -exec cat {} +`)
	find.Stdout = &sources
	if err := find.Run(); err != nil {
		t.Fatal(err)
	}
	in, err := os.Create(tc.path("in.txt"))
	if err != nil {
		t.Fatal(err)
	}
	var size int64
	for size < *wholeMiB<<20 {
		n, err := in.Write(sources.Bytes())
		if err != nil {
			t.Fatal(err)
		}
		size += int64(n)
	}
	if err := in.Close(); err != nil {
		t.Fatal(err)
	}
	for _, n := range tc.nodes {
		n.start()
	}
	var peakRSS uint64
	for i, name := range []string{"w1", "c1"} {
		tc.awaitStatus("some of the lines", func(st api.Status) bool {
			return len(st.Pipelines) == 1 && st.Pipelines[0].BytesIn > uint64(size)/3*uint64(i+1)
		})
		peakRSS = max(peakRSS, tc.node(name).peakRSS())
		tc.kill(tc.node(name))
		tc.node(name).start()
	}
	tc.awaitStatus("the end of the run", isFinished)
	for _, n := range tc.nodes {
		peakRSS = max(peakRSS, n.peakRSS())
	}
	tier.AtMost(t, fmt.Sprintf("peak MiB of a node over %d MiB of text", size>>20), toMiB(peakRSS), 150)
	got, want := tc.hashOutput("LC_ALL=C sort out.txt"), tc.hashOutput("tr -s '[:space:]' '\\n' <in.txt | sed '/^$/d' | sort | uniq -c | LC_ALL=C sort")
	if got != want {
		t.Errorf("the words are counted in another way than by the shell")
	}
}

// TestLargeOrderedPipeMatchesShell checks that "weir pipe --ordered" prints the same bytes as the shell for a large
// input.
func TestLargeOrderedPipeMatchesShell(t *testing.T) {
	tier.In(t, tier.E2E, tier.Soak)
	parallelWithNodes(t, 1)
	tc := &testCluster{t: t, dir: t.TempDir()}
	numbers := fmt.Sprintf("seq 1 inf | head -c %d | ", tier.Size(16<<20, gibibyte))
	const filter = "grep 7 | sed s/7/x/"
	if tc.hashOutput(numbers+"weir pipe --ordered -j 4 '"+filter+"'") != tc.hashOutput(numbers+filter) {
		t.Error("weir pipe --ordered prints other bytes than the shell")
	}
}

// hashOutput returns the SHA-256 of a shell command's stdout.
func (tc *testCluster) hashOutput(command string) string {
	hash := sha256.New()
	c := exec.Command("sh", "-c", command)
	c.Dir, c.Stdout, c.Stderr = tc.dir, io.Writer(hash), os.Stderr
	if err := c.Run(); err != nil {
		tc.t.Fatal(err)
	}
	return fmt.Sprintf("%x", hash.Sum(nil))
}
