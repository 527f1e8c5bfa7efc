package cli

import (
	"bufio"
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"weir/internal/run/session"
	"weir/internal/tier"
	"weir/node/api"
	"weir/node/servertest"
)

// running is a `weir up` that a test looks at and breaks while it runs.
type running struct {
	t      *testing.T
	cmd    *exec.Cmd
	addr   string
	stdout bytes.Buffer
	stderr bytes.Buffer
}

// upWhile starts `weir up --json --http` for a pipeline file with the text.
func upWhile(t *testing.T, text string, args ...string) (r *running, dir string) {
	t.Helper()
	needTools(t, text)
	dir = t.TempDir()
	path := filepath.Join(dir, "weir.yaml")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	addr := servertest.FreeAddr()
	r = &running{t: t, addr: "http://" + addr}
	r.cmd = exec.Command("weir", append([]string{"up", path, "--json", "--http", addr}, args...)...)
	r.cmd.Stdout, r.cmd.Stderr = &r.stdout, &r.stderr
	m := rand.Text()
	r.cmd.Env = append(os.Environ(), markEnv+"="+m)
	awaitAtEnd(t, m)
	if err := r.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if r.cmd.ProcessState == nil {
			_ = r.cmd.Process.Kill()
			_ = r.cmd.Wait()
		}
	})
	return r, dir
}

// until polls the status until f holds.
func (r *running) until(what string, f func(api.Status) bool) api.Status {
	r.t.Helper()
	deadline := time.Now().Add(patience)
	for {
		ctx, cancel := context.WithDeadline(context.Background(), deadline)
		st, err := api.Get(ctx, r.addr)
		cancel()
		if err == nil && f(st) {
			return st
		}
		if time.Now().After(deadline) {
			r.t.Fatalf("waited in vain for: %s: %v\n%s", what, err, &r.stderr)
		}
		time.Sleep(20 * time.Millisecond) // between two questions; the deadline is above
	}
}

// end waits for the run and returns its figures.
func (r *running) end() session.RunStats {
	r.t.Helper()
	if err := r.cmd.Wait(); err != nil {
		r.t.Fatalf("weir up: %v\n%s", err, &r.stderr)
	}
	lines := strings.Split(strings.TrimSpace(r.stdout.String()), "\n")
	var f session.RunStats
	if err := json.Unmarshal([]byte(lines[len(lines)-1]), &f); err != nil {
		r.t.Fatal(err)
	}
	return f
}

// allAnswered says that each node has told of itself: of one that gossip knows, and that is not
// in the roster yet, status has neither the process nor the memory.
func allAnswered(st api.Status) bool {
	return len(st.Nodes) > 0 && !slices.ContainsFunc(st.Nodes, func(n api.Node) bool { return n.PID == 0 })
}

func allServed(st api.Status) bool {
	return allAnswered(st) && len(st.Pipelines) == 1 && st.Pipelines[0].State == "running" && st.Pipelines[0].RecordsOut > 0
}

// numbersIn reads a file of lines that begin with a number and returns how many there are of
// each.
func numbersIn(t *testing.T, path string) map[string]int {
	t.Helper()
	f, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	counts := make(map[string]int)
	for s := bufio.NewScanner(f); s.Scan(); {
		counts[strings.Fields(s.Text())[0]]++
	}
	return counts
}

// linesOf says how many lines of a file have numbers of their own, and how many are there again.
func linesOf(t *testing.T, path string) (lines, again int) {
	t.Helper()
	counts := numbersIn(t, path)
	for _, n := range counts {
		again += n - 1
	}
	return len(counts), again
}

const fourWorkers = `
pipeline: four
graph: in -> work -> out
roles:
  in:   %s
  work: {exec: [cat], mode: line, nodes: 4}
  out:  {sink: {file: out.txt}}
`

// TestWorkerKilled kills -9 one of four workers: its un-acked records arrive through the
// others, the first within 2.5 s, and none is lost.
func TestWorkerKilled(t *testing.T) {
	tier.In(t, tier.E2E, tier.Figures)
	sideBySide(t)
	const rate = 500
	r, dir := upWhile(t, fmt.Sprintf(fourWorkers, counter(rate)))
	st := r.until("records at the sink", func(st api.Status) bool {
		return allServed(st) && st.Pipelines[0].RecordsOut > rate
	})
	i := slices.IndexFunc(st.Nodes, func(n api.Node) bool {
		return slices.ContainsFunc(n.Roles, func(r string) bool { return strings.HasSuffix(r, "/work") }) && !n.Leader
	})
	killed := time.Now()
	if err := syscall.Kill(st.Nodes[i].PID, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	st = r.until("a redelivered record acked", func(st api.Status) bool {
		return st.Edges[0].FirstRedeliveredMS > 0
	})
	after := time.UnixMilli(st.Edges[0].FirstRedeliveredMS).Sub(killed)
	n := endCounter(t, dir)
	f := r.end()
	lines, again := linesOf(t, filepath.Join(dir, "out.txt"))
	t.Logf("first redelivered record acked %v after the kill; %d redelivered, %d twice", after, f.Redelivered, again)
	if lines != n || again > 0 || f.Duplicates > f.Redelivered {
		t.Errorf("%d of %d lines arrived, %d twice; %+v", lines, n, again, f)
	}
	tier.AtMost(t, "the first redelivery", after, 2500*time.Millisecond)
}

// TestOrchestratorKilled has up kill the leader's process while lines flow: each arrives once, and another leads.
func TestOrchestratorKilled(t *testing.T) {
	tier.In(t, tier.E2E)
	sideBySide(t)
	r, dir := upWhile(t, fmt.Sprintf(fourWorkers, counter(1000)), "--kill-orchestrator", "1s")
	r.until("a leader that has buried the last one", func(st api.Status) bool {
		return st.Quorum && slices.ContainsFunc(st.Nodes, func(n api.Node) bool { return n.State == "dead" && n.ID != st.Leader })
	})
	n := endCounter(t, dir)
	f := r.end()
	if lines, again := linesOf(t, filepath.Join(dir, "out.txt")); lines != n || again > 0 || f.Duplicates > f.Redelivered || f.LeaderGapMS == nil {
		t.Errorf("%d of %d lines arrived, %d twice; %+v", lines, n, again, f)
	}
}

// figureOutage runs at 30 % of the rate measured just before, kills the orchestrator, and looks
// at the sink's file in buckets of 250 ms.
func figureOutage(t *testing.T) string {
	free, _ := upWhile(t, "pipeline: free\ngraph: in -> work -> out\nroles:\n  in: {tap: {generate: {records: 60000, size: 100}}, records: line}\n  work: {exec: [cat], mode: line, nodes: 4}\n  out: {sink: {file: out.txt}}\n")
	st := free.until("records at the sink", allServed)
	before, at := st.Pipelines[0].RecordsOut, time.Now()
	time.Sleep(3 * time.Second) // the rate is measured over it
	st = free.until("status", allServed)
	full := float64(st.Pipelines[0].RecordsOut-before) / time.Since(at).Seconds()
	_ = free.cmd.Process.Signal(syscall.SIGINT)
	_ = free.cmd.Wait() // 130

	rate := int(0.3 * full)
	r, dir := upWhile(t, fmt.Sprintf(fourWorkers, generator(8*rate, rate)), "--kill-orchestrator", "2s")
	out := filepath.Join(dir, "out.txt")
	size := func() int64 {
		info, err := os.Stat(out)
		if err != nil {
			return 0
		}
		return info.Size()
	}
	if !eventually(func() bool { return size() > 0 }) {
		t.Fatal("no line at the sink")
	}
	const buckets = 20 // 5 s: the outage is in the middle
	least, last := int64(1<<62), size()
	tick := time.NewTicker(250 * time.Millisecond)
	defer tick.Stop()
	for range buckets {
		<-tick.C
		now := size()
		least, last = min(least, now-last), now
	}
	f := r.end()
	if f.LeaderGapMS == nil {
		t.Fatalf("the leader was not killed: %+v", f)
	}
	if len(numbersIn(t, out)) != 8*rate {
		t.Errorf("lines are missing: %+v", f)
	}
	const lineBytes = 101
	tier.AtLeast(t, "lines at the sink in the worst 250 ms", least/lineBytes, 1)
	return fmt.Sprintf("worst 250 ms: %d of %d lines; at %d/s, 30 %% of %.0f/s", least/lineBytes, rate/4, rate, full)
}

const stalled = `
pipeline: stalled
graph: in -> work -> out
roles:
  in:   {tap: {generate: {records: 400000, size: 1000}}}
  work: {exec: [cat], nodes: 3}
  out:  {sink: {file: '${fifo}'}}
`

// figureStalledSink lets the sink write to a pipe that nobody reads for a minute.
func figureStalledSink(t *testing.T) string {
	const lines, stop = 400_000, time.Minute
	fifo := filepath.Join(t.TempDir(), "fifo")
	if err := syscall.Mkfifo(fifo, 0o600); err != nil {
		t.Fatal(err)
	}
	in, err := os.OpenFile(fifo, os.O_RDWR, 0) // both ends: opening does not wait
	if err != nil {
		t.Fatal(err)
	}
	defer in.Close()
	r, _ := upWhile(t, stalled, "--set", "fifo="+fifo)
	st := r.until("all nodes", func(st api.Status) bool { return len(st.Nodes) >= 5 && allAnswered(st) })
	start := make(map[string]int64)
	for _, n := range st.Nodes {
		start[n.ID] = n.RSSBytes
	}
	began := time.Now()
	var worst int64 = -1 << 62
	var read uint64
	for time.Since(began) < stop {
		st = r.until("status", allAnswered)
		for _, n := range st.Nodes {
			worst = max(worst, n.RSSBytes-start[n.ID]-2*n.HeldBytes)
		}
		if half := time.Since(began) > stop/2; half && read == 0 {
			read = st.Pipelines[0].RecordsIn
		} else if half && st.Pipelines[0].RecordsIn != read {
			t.Errorf("the tap reads on: %d records, then %d", read, st.Pipelines[0].RecordsIn)
			break
		}
		time.Sleep(time.Second) // between two looks at a sink that stands for a minute
	}
	got := make(chan int, 1)
	go func() { // ended by the last line
		n := 0
		br := bufio.NewReaderSize(in, 1<<20)
		for ; n < lines; n++ {
			if _, err := br.ReadSlice('\n'); err != nil && !errors.Is(err, io.EOF) {
				break
			}
		}
		got <- n
	}()
	f := r.end()
	if n := <-got; n != lines || f.LinesOut != lines {
		t.Errorf("%d lines arrived, want %d: %+v", n, lines, f)
	}
	tier.AtMost(t, "MiB that a node grows beyond twice what it holds", mib(worst), 32)
	return fmt.Sprintf("the tap stops after %s records; RSS grows at most by 2 x held %+d MiB", strconv.FormatUint(read, 10), worst>>20)
}
