package systemtest

import (
	"bufio"
	"bytes"
	"fmt"
	"io/fs"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"weir/internal/tier"
	"weir/node/api"
)

// A jobBench is a cluster of three voters with data directories, which runs jobs through two steps. The second step
// takes 10 ms unless the document is empty.
type jobBench struct {
	*testCluster
	addr string // of a follower
}

func newJobBench(t *testing.T) jobBench {
	const all = "accept one two answer"
	tc := newTestCluster(t, `
pipeline: jobs
graph: accept -> one -> two -> answer
roles:
  accept: {tap: jobs}
  one:    {exec: [perl, -pe, 'BEGIN { $| = 1 } s/\d\K}/,"one":1}/'], mode: line}
  two:    {exec: [perl, -pe, 'BEGIN { $| = 1 } s/\d\K}/,"two":2}/ and select undef, undef, undef, 0.01'], mode: line, procs: 16}
  answer: {sink: result}
`, "n1="+all, "n2="+all, "n3="+all)
	for _, n := range tc.nodes {
		n.start()
	}
	st := tc.awaitStatus("three voters and a reader", func(st api.Status) bool { return hasLiveVoters(3)(st) && jobReaderNode(st) != "" })
	follower := tc.nodes[slices.IndexFunc(tc.nodes, func(n *testNode) bool { return n.name != st.Leader })]
	return jobBench{tc, "unix:" + follower.socket()}
}

// A jobSample is a measurement that is taken after every 10,000 jobs.
type jobSample struct {
	took          time.Duration // since the previous sample
	client, voter uint64        // peak RSS so far, in MiB
}

// submitAll submits n lines with "weir submit -f --wait", and checks each result.
func (b jobBench) submitAll(n int) (samples []jobSample) {
	cmd := exec.CommandContext(b.t.Context(), "weir", "submit", "jobs", "-f", "-", "--wait", "--addr", b.addr)
	stdin, _ := cmd.StdinPipe()
	stdout, _ := cmd.StdoutPipe()
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	if err := cmd.Start(); err != nil {
		b.t.Fatal(err)
	}
	go func() { // exits at the latest when the client does
		for i := range n { // stdin stays open, so the client is still alive for the last sample.
			fmt.Fprintf(stdin, "{\"n\":%d}\n", i)
		}
	}()
	results, last := bufio.NewScanner(stdout), time.Now()
	for i := range n {
		if results.Scan(); results.Text() != fmt.Sprintf(`{"n":%d,"one":1,"two":2}`, i) {
			b.t.Errorf("result %d is %q", i, results.Text())
			_ = cmd.Process.Kill()
			break
		}
		if (i+1)%10_000 == 0 {
			s := jobSample{took: time.Since(last), client: (&testNode{cluster: b.testCluster, cmd: cmd}).peakRSS() >> 20}
			for _, node := range b.nodes {
				s.voter = max(s.voter, node.peakRSS()>>20)
			}
			samples, last = append(samples, s), time.Now()
		}
	}
	stdin.Close()
	if err := cmd.Wait(); err != nil {
		b.t.Fatalf("%v\n%s", err, &stderr)
	}
	return samples
}

// medianDuration returns the median duration of 101 calls of f.
func (b jobBench) medianDuration(f func() error) time.Duration {
	var took []time.Duration
	for range 101 {
		startedAt := time.Now()
		if err := f(); err != nil {
			b.t.Fatal(err)
		}
		took = append(took, time.Since(startedAt))
	}
	slices.Sort(took)
	return took[50].Round(100 * time.Microsecond)
}

// maxDataDirMiB returns the size of the largest data directory, in MiB.
func (b jobBench) maxDataDirMiB() (most int64) {
	for _, n := range b.nodes {
		var size int64
		if err := filepath.Walk(b.path(n.name), func(_ string, info fs.FileInfo, err error) error {
			if err == nil {
				size += info.Size()
			}
			return err
		}); err != nil {
			b.t.Fatal(err)
		}
		most = max(most, size>>20)
	}
	return most
}

func TestManyJobs(t *testing.T) {
	tier.In(t, tier.E2E)
	newJobBench(t).submitAll(2000)
}

// TestJobFigures measures the latency and throughput of jobs, and their use of memory and disk.
func TestJobFigures(t *testing.T) {
	tier.In(t, tier.Figures)
	weir := buildWeir(t)
	b := newJobBench(t)
	byHTTP := b.medianDuration(func() error {
		return api.Do(t.Context(), b.addr, "POST /v1/pipelines/jobs/jobs?wait=10s", struct{}{}, nil)
	})
	byCommand := b.medianDuration(func() error { return exec.Command(weir, "submit", "jobs", "{}", "--wait", "--addr", b.addr).Run() })
	t.Logf("figure: an empty job of two steps by HTTP, p50: %v", byHTTP)
	tier.AtMost(t, "an empty job of two steps by weir submit --wait, p50", byCommand, 25*time.Millisecond)

	s := b.submitAll(100_000)
	if len(s) < 10 {
		return // A result was wrong.
	}
	rate := func(s []jobSample) int { return int(30_000 / (s[0].took + s[1].took + s[2].took).Seconds()) }
	tier.AtLeast(t, "jobs/s of 30,000 jobs of two steps, with fsync", rate(s), 1000)
	tier.AtLeast(t, "jobs/s of the last 30,000 of 100,000 jobs", rate(s[7:]), rate(s)*4/5)
	for _, i := range []int{0, 2} {
		t.Logf("figure: peak MiB after %d0,000 jobs: %d of weir submit, %d of a voter", i+1, s[i].client, s[i].voter)
	}
	tier.AtMost(t, "peak MiB of weir submit after 100,000 jobs", s[9].client, s[0].client*5/4)
	// The job history is full after 10,000 jobs, and only then do snapshots reach their full size.
	tier.AtMost(t, "peak MiB of a voter after 100,000 jobs", s[9].voter, s[2].voter*5/4)
	tier.AtMost(t, "MiB in the data dir of a voter after 100,000 jobs", b.maxDataDirMiB(), 64)
}
