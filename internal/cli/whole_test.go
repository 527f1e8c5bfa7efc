package cli

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"weir/internal/tier"
	"weir/node/api"
)

const counted = `
pipeline: counted
graph: in -> work -> count -> out
edges: {work -> count: {by: key, key: line}}
roles:
  in:    {tap: {file: in.txt}, records: line}
  work:  {exec: [perl, -ne, '$| = 1; select(undef, undef, undef, 0.0002); sleep 1 until $_ < 19000 || -e "go"; print $_ % 100, "\n"'], mode: line, procs: 2, nodes: 2}
  count: {sh: 'sleep 1; sort -n | uniq -c', mode: whole, nodes: 2}
  out:   {sink: {file: out.txt}}
`

const everySecond = `
pipeline: counted
graph: in -> work -> count -> out
roles:
  in:    %s
  work:  {exec: [perl, -ne, '$| = 1; print $_ %% 100, "\n"'], mode: line}
  count: {sh: 'sleep 0.2; sort -n | uniq -c', mode: whole, every: 1s}
  out:   {sink: {file: out.txt}}
`

// TestWholeKilled kills -9 the nodes that each keep a part of the keys for a program, as the lines come and as the program runs over
// them, and a node before them. A third one comes and gets no keys. With their data dirs the counts are those of a run without a kill.
func TestWholeKilled(t *testing.T) {
	tier.In(t, tier.E2E)
	const lines = 20_000
	h := newHand(t, counted, "v1", "in=in", "w1=work", "w2=work", "c1=count", "c2=count", "out=out", "late=count")
	writeNumbers(t, h.path("in.txt"), lines)
	for _, n := range h.nodes[:len(h.nodes)-1] {
		n.start()
	}
	read := func(part int) {
		h.until(fmt.Sprintf("%d lines read", lines/part), func(st api.Status) bool {
			return len(st.Pipelines) == 1 && st.Pipelines[0].LinesIn >= uint64(lines/part)
		})
	}
	read(8)
	h.place("late").start()
	h.until("why nothing is counted yet", func(st api.Status) bool {
		return regexp.MustCompile("^role count has .* KiB of input, and runs when all of it is there$").MatchString(pipelineOf(st, "counted").Reason)
	})
	touch(t, h.path("go")) // the last lines have waited for this
	h.kill(h.place("c1"))
	h.place("c1").start()
	read(4)
	h.kill(h.place("w1"))
	h.place("w1").start()
	read(2)
	h.kill(h.place("c2"))
	h.place("c2").start()
	h.until("the end of the input", func(st api.Status) bool {
		for _, tap := range pipelineOf(st, "counted").Taps {
			if tap.Role == "in" && tap.Done {
				return true
			}
		}
		return false
	})
	h.kill(h.place("c1")) // its program has begun, or is about to
	h.place("c1").start()
	h.until("the end of the run", runEnded)
	got, err := os.ReadFile(h.path("out.txt"))
	if err != nil {
		t.Fatal(err)
	}
	want := make([]string, 100)
	for i := range want {
		want[i] = fmt.Sprintf("%7d %d", lines/100, i)
	}
	counts := strings.Split(strings.TrimSuffix(string(got), "\n"), "\n") // of one node after those of the other
	slices.Sort(counts)
	slices.Sort(want)
	if !slices.Equal(counts, want) {
		t.Errorf("the counts are wrong:\n%s", got)
	}
}

// TestEveryForgets has a node without a vote run a program every second. The node removes the results that are acked.
func TestEveryForgets(t *testing.T) {
	tier.In(t, tier.E2E)
	h := newHand(t, fmt.Sprintf(everySecond, counter(1000)), "v1", "in=in", "work=work", "count=count", "out=out")
	h.nodes[0].flags = []string{"--voters", "1"}
	h.nodes[0].start()
	h.until("the voter", votes(1))
	for _, n := range h.nodes[1:] {
		n.start()
	}
	h.flowing()
	h.waitFor("the first result is removed", func() bool {
		results, _ := filepath.Glob(h.path("count/whole/*/count/result.*"))
		return len(results) > 0 && filepath.Base(results[0]) != "result.0"
	})
}

// TestEveryKilled kills -9 the node of a program that runs every second, also while it runs: each line is counted once.
func TestEveryKilled(t *testing.T) {
	tier.In(t, tier.E2E)
	h := newHand(t, fmt.Sprintf(everySecond, counter(4000)), "v1", "in=in", "work=work", "count=count", "out=out")
	for _, n := range h.nodes {
		n.start()
	}
	for part := range 3 {
		h.flowing()
		if part == 0 {
			h.until("why it waits", func(st api.Status) bool {
				return regexp.MustCompile("^role count has .* of input, and runs every 1s$").MatchString(st.Pipelines[0].Reason)
			})
		}
		h.kill(h.place("count"))
		h.place("count").start()
	}
	lines := endCounter(t, h.dir)
	h.until("the end of the run", runEnded)
	counts := make(map[string]int)
	text, err := os.ReadFile(h.path("out.txt"))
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
