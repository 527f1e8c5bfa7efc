package systemtest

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

	"weir/internal/cli/clitest"
	"weir/internal/run/session"
	"weir/internal/servertest"
	"weir/internal/tier"
	"weir/node/api"
)

// An upRun is a "weir up" process that a test monitors, and injects faults into, while it runs.
type upRun struct {
	t      *testing.T
	cmd    *exec.Cmd
	addr   string
	runDir string // its XDG_RUNTIME_DIR
	stdout bytes.Buffer
	stderr bytes.Buffer
}

// startUpRun writes text to a pipeline file in a new directory, and starts "weir up --json --http" on it.
func startUpRun(t *testing.T, text string, args ...string) (r *upRun, dir string) {
	t.Helper()
	needTools(t, text)
	dir = t.TempDir()
	path := filepath.Join(dir, "weir.yaml")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	addr := servertest.FreeAddr()
	r = &upRun{t: t, addr: "http://" + addr, runDir: clitest.ShortTempDir(t)}
	r.cmd = exec.Command("weir", append([]string{"up", path, "--json", "--http", addr}, args...)...)
	r.cmd.Stdout, r.cmd.Stderr = &r.stdout, &r.stderr
	tag := rand.Text()
	r.cmd.Env = append(os.Environ(), clitest.ProcessTagEnv+"="+tag, "XDG_RUNTIME_DIR="+r.runDir)
	awaitTaggedOnCleanup(t, tag)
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

// awaitStatus polls the status until f returns true.
func (r *upRun) awaitStatus(what string, f func(api.Status) bool) api.Status {
	r.t.Helper()
	deadline := time.Now().Add(clitest.WaitTimeout)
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
		time.Sleep(20 * time.Millisecond) // poll interval
	}
}

// useSocket makes awaitStatus poll a Unix socket, where the status has the text of errors. A node must be running.
func (r *upRun) useSocket() {
	r.t.Helper()
	sockets, _ := filepath.Glob(filepath.Join(r.runDir, "weir", "*.sock"))
	if len(sockets) == 0 {
		r.t.Fatalf("there is no socket in %s", r.runDir)
	}
	r.addr = "unix:" + sockets[0]
}

// waitForStats waits for the run to succeed and returns its statistics.
func (r *upRun) waitForStats() session.RunStats {
	r.t.Helper()
	if err := r.cmd.Wait(); err != nil {
		r.t.Fatalf("weir up: %v\n%s", err, &r.stderr)
	}
	lines := strings.Split(strings.TrimSpace(r.stdout.String()), "\n")
	var stats session.RunStats
	if err := json.Unmarshal([]byte(lines[len(lines)-1]), &stats); err != nil {
		r.t.Fatal(err)
	}
	return stats
}

// allNodesReported reports whether every node has contributed to st. A node that is known through gossip, but is not in
// the roster yet, appears without its PID and memory.
func allNodesReported(st api.Status) bool {
	return len(st.Nodes) > 0 && !slices.ContainsFunc(st.Nodes, func(n api.Node) bool { return n.PID == 0 })
}

// isDelivering reports whether all nodes are up and records have reached the sink of the only pipeline.
func isDelivering(st api.Status) bool {
	return allNodesReported(st) && len(st.Pipelines) == 1 && st.Pipelines[0].State == "running" && st.Pipelines[0].RecordsOut > 0
}

// countLineNumbers reads a file whose lines begin with a number, and returns how often each number occurs.
func countLineNumbers(t *testing.T, path string) map[string]int {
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

// countDistinctLines returns how many distinct numbers begin the lines of a file, and how many lines repeat a number.
func countDistinctLines(t *testing.T, path string) (lines, duplicates int) {
	t.Helper()
	counts := countLineNumbers(t, path)
	for _, n := range counts {
		duplicates += n - 1
	}
	return len(counts), duplicates
}

const fourWorkerPipeline = `
pipeline: four
graph: in -> work -> out
roles:
  in:   %s
  work: {exec: [cat], mode: line, nodes: 4}
  out:  {sink: {file: out.txt}}
`

// TestWorkerKilled kills one of four workers. Its unacked records must be redelivered to the others, the first within
// 2.5 s, and none may be lost.
func TestWorkerKilled(t *testing.T) {
	tier.In(t, tier.E2E, tier.Figures)
	parallelWithNodes(t, nodesOfUp)
	const rate = 500
	r, dir := startUpRun(t, fmt.Sprintf(fourWorkerPipeline, counterRole(rate)))
	st := r.awaitStatus("records at the sink", func(st api.Status) bool {
		return isDelivering(st) && st.Pipelines[0].RecordsOut > rate
	})
	i := slices.IndexFunc(st.Nodes, func(n api.Node) bool {
		return slices.ContainsFunc(n.Roles, func(r string) bool { return strings.HasSuffix(r, "/work") }) && !n.Leader
	})
	killed := time.Now()
	if err := syscall.Kill(st.Nodes[i].PID, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	st = r.awaitStatus("a redelivered record acked", func(st api.Status) bool {
		return st.Edges[0].FirstRedeliveredMS > 0
	})
	after := time.UnixMilli(st.Edges[0].FirstRedeliveredMS).Sub(killed)
	n := stopCounter(t, dir)
	stats := r.waitForStats()
	lines, duplicates := countDistinctLines(t, filepath.Join(dir, "out.txt"))
	t.Logf("first redelivered record acked %v after the kill; %d redelivered, %d twice", after, stats.Redelivered, duplicates)
	if lines != n || duplicates > 0 || stats.Duplicates > stats.Redelivered {
		t.Errorf("%d of %d lines arrived, %d twice; %+v", lines, n, duplicates, stats)
	}
	tier.AtMost(t, "the first redelivery", after, 2500*time.Millisecond)
}

// TestOrchestratorKilled has "weir up" kill the leader while lines flow. Another node must take over, and each line
// must arrive exactly once.
func TestOrchestratorKilled(t *testing.T) {
	tier.In(t, tier.E2E)
	parallelWithNodes(t, nodesOfUp)
	r, dir := startUpRun(t, fmt.Sprintf(fourWorkerPipeline, counterRole(1000)), "--kill-orchestrator", "1s")
	r.awaitStatus("a leader that has buried the last one", func(st api.Status) bool {
		return st.Quorum && slices.ContainsFunc(st.Nodes, func(n api.Node) bool { return n.State == "dead" && n.ID != st.Leader })
	})
	n := stopCounter(t, dir)
	stats := r.waitForStats()
	if lines, duplicates := countDistinctLines(t, filepath.Join(dir, "out.txt")); lines != n || duplicates > 0 || stats.Duplicates > stats.Redelivered || stats.LeaderGapMS == nil {
		t.Errorf("%d of %d lines arrived, %d twice; %+v", lines, n, duplicates, stats)
	}
}

// measureLeaderOutage first measures the maximum throughput. It then runs at 30% of that, kills the orchestrator, and
// samples the growth of the sink's file every 250 ms.
func measureLeaderOutage(t *testing.T) string {
	unthrottled, _ := startUpRun(t, "pipeline: free\ngraph: in -> work -> out\nroles:\n  in: {tap: {generate: {records: 60000, size: 100}}, records: line}\n  work: {exec: [cat], mode: line, nodes: 4}\n  out: {sink: {file: out.txt}}\n")
	st := unthrottled.awaitStatus("records at the sink", isDelivering)
	before, startedAt := st.Pipelines[0].RecordsOut, time.Now()
	time.Sleep(3 * time.Second) // the measurement interval
	st = unthrottled.awaitStatus("status", isDelivering)
	full := float64(st.Pipelines[0].RecordsOut-before) / time.Since(startedAt).Seconds()
	_ = unthrottled.cmd.Process.Signal(syscall.SIGINT)
	_ = unthrottled.cmd.Wait() // exits with 130

	rate := int(0.3 * full)
	r, dir := startUpRun(t, fmt.Sprintf(fourWorkerPipeline, generatorRole(8*rate, rate)), "--kill-orchestrator", "2s")
	out := filepath.Join(dir, "out.txt")
	size := func() int64 {
		info, err := os.Stat(out)
		if err != nil {
			return 0
		}
		return info.Size()
	}
	if !clitest.Eventually(func() bool { return size() > 0 }) {
		t.Fatal("no line at the sink")
	}
	const buckets = 20 // 5 s, with the outage in the middle
	least, last := int64(1<<62), size()
	tick := time.NewTicker(250 * time.Millisecond)
	defer tick.Stop()
	for range buckets {
		<-tick.C
		now := size()
		least, last = min(least, now-last), now
	}
	stats := r.waitForStats()
	if stats.LeaderGapMS == nil {
		t.Fatalf("the leader was not killed: %+v", stats)
	}
	if len(countLineNumbers(t, out)) != 8*rate {
		t.Errorf("lines are missing: %+v", stats)
	}
	const lineBytes = 101
	tier.AtLeast(t, "lines at the sink in the worst 250 ms", least/lineBytes, 1)
	return fmt.Sprintf("worst 250 ms: %d of %d lines; at %d/s, 30 %% of %.0f/s", least/lineBytes, rate/4, rate, full)
}

const stalledSinkPipeline = `
pipeline: stalled
graph: in -> work -> out
roles:
  in:   {tap: {generate: {records: 400000, size: 1000}}}
  work: {exec: [cat], nodes: 3}
  out:  {sink: {file: '${fifo}'}}
`

// measureStalledSink measures the nodes' memory while the sink writes to a pipe that nobody reads for a minute.
func measureStalledSink(t *testing.T) string {
	const lines, stop = 400_000, time.Minute
	fifo := filepath.Join(t.TempDir(), "fifo")
	if err := syscall.Mkfifo(fifo, 0o600); err != nil {
		t.Fatal(err)
	}
	in, err := os.OpenFile(fifo, os.O_RDWR, 0) // Opening both ends does not block.
	if err != nil {
		t.Fatal(err)
	}
	defer in.Close()
	r, _ := startUpRun(t, stalledSinkPipeline, "--set", "fifo="+fifo)
	st := r.awaitStatus("all nodes", func(st api.Status) bool { return len(st.Nodes) >= 5 && allNodesReported(st) })
	start := make(map[string]int64)
	for _, n := range st.Nodes {
		start[n.ID] = n.RSSBytes
	}
	startedAt := time.Now()
	var worst int64 = -1 << 62
	var read uint64
	for time.Since(startedAt) < stop {
		st = r.awaitStatus("status", allNodesReported)
		for _, n := range st.Nodes {
			worst = max(worst, n.RSSBytes-start[n.ID]-2*n.HeldBytes)
		}
		if half := time.Since(startedAt) > stop/2; half && read == 0 {
			read = st.Pipelines[0].RecordsIn
		} else if half && st.Pipelines[0].RecordsIn != read {
			t.Errorf("the tap reads on: %d records, then %d", read, st.Pipelines[0].RecordsIn)
			break
		}
		time.Sleep(time.Second) // poll interval
	}
	got := make(chan int, 1)
	go func() { // exits after the last line
		n := 0
		br := bufio.NewReaderSize(in, 1<<20)
		for ; n < lines; n++ {
			if _, err := br.ReadSlice('\n'); err != nil && !errors.Is(err, io.EOF) {
				break
			}
		}
		got <- n
	}()
	stats := r.waitForStats()
	if n := <-got; n != lines || stats.LinesOut != lines {
		t.Errorf("%d lines arrived, want %d: %+v", n, lines, stats)
	}
	tier.AtMost(t, "MiB that a node grows beyond twice what it holds", toMiB(worst), 32)
	return fmt.Sprintf("the tap stops after %s records; RSS grows at most by 2 x held %+d MiB", strconv.FormatUint(read, 10), worst>>20)
}
