package cli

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

// jobBench is three voters with data dirs, and a pipeline of two steps. The second step takes 10 ms, unless the document is empty.
type jobBench struct {
	*hand
	addr string // of a voter that does not lead
}

func newJobBench(t *testing.T) jobBench {
	const all = "accept one two answer"
	h := newHand(t, `
pipeline: jobs
graph: accept -> one -> two -> answer
roles:
  accept: {tap: jobs}
  one:    {exec: [perl, -pe, 'BEGIN { $| = 1 } s/\d\K}/,"one":1}/'], mode: line}
  two:    {exec: [perl, -pe, 'BEGIN { $| = 1 } s/\d\K}/,"two":2}/ and select undef, undef, undef, 0.01'], mode: line, procs: 16}
  answer: {sink: result}
`, "n1="+all, "n2="+all, "n3="+all)
	for _, n := range h.nodes {
		n.start()
	}
	st := h.until("three voters and a reader", func(st api.Status) bool { return votes(3)(st) && readerOf(st) != "" })
	follower := h.nodes[slices.IndexFunc(h.nodes, func(n *started) bool { return n.name != st.Leader })]
	return jobBench{h, "unix:" + follower.socket()}
}

// jobSample is taken after each 10,000 jobs.
type jobSample struct {
	took          time.Duration // since the sample before
	client, voter uint64        // the highest RSS so far, in MiB
}

// submitAll submits n lines by weir submit -f --wait, and checks each result.
func (b jobBench) submitAll(n int) (samples []jobSample) {
	cmd := exec.CommandContext(b.t.Context(), "weir", "submit", "jobs", "-f", "-", "--wait", "--addr", b.addr)
	stdin, _ := cmd.StdinPipe()
	stdout, _ := cmd.StdoutPipe()
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	if err := cmd.Start(); err != nil {
		b.t.Fatal(err)
	}
	go func() { // ended by the end of the client
		for i := range n { // stdin stays open, so the client is still there for the last sample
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
			s := jobSample{took: time.Since(last), client: (&started{hand: b.hand, cmd: cmd}).rss() >> 20}
			for _, node := range b.nodes {
				s.voter = max(s.voter, node.rss()>>20)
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

// median returns the time that half of 101 calls of f stay below.
func (b jobBench) median(f func() error) time.Duration {
	var took []time.Duration
	for range 101 {
		began := time.Now()
		if err := f(); err != nil {
			b.t.Fatal(err)
		}
		took = append(took, time.Since(began))
	}
	slices.Sort(took)
	return took[50].Round(100 * time.Microsecond)
}

// disk returns the size of the largest data dir, in MiB.
func (b jobBench) disk() (most int64) {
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

// TestJobFigures measures how fast jobs are, and what they take of memory and disk.
func TestJobFigures(t *testing.T) {
	tier.In(t, tier.Figures)
	weir := built(t)
	b := newJobBench(t)
	byHTTP := b.median(func() error {
		return api.Do(t.Context(), b.addr, "POST /v1/pipelines/jobs/jobs?wait=10s", struct{}{}, nil)
	})
	byCommand := b.median(func() error { return exec.Command(weir, "submit", "jobs", "{}", "--wait", "--addr", b.addr).Run() })
	t.Logf("figure: an empty job of two steps by HTTP, p50: %v", byHTTP)
	tier.AtMost(t, "an empty job of two steps by weir submit --wait, p50", byCommand, 25*time.Millisecond)

	s := b.submitAll(100_000)
	if len(s) < 10 {
		return // a result was wrong
	}
	rate := func(s []jobSample) int { return int(30_000 / (s[0].took + s[1].took + s[2].took).Seconds()) }
	tier.AtLeast(t, "jobs/s of 30,000 jobs of two steps, with fsync", rate(s), 1000)
	tier.AtLeast(t, "jobs/s of the last 30,000 of 100,000 jobs", rate(s[7:]), rate(s)*4/5)
	for _, i := range []int{0, 2} {
		t.Logf("figure: peak MiB after %d0,000 jobs: %d of weir submit, %d of a voter", i+1, s[i].client, s[i].voter)
	}
	tier.AtMost(t, "peak MiB of weir submit after 100,000 jobs", s[9].client, s[0].client*5/4)
	// The history is full after 10,000 jobs, and snapshots have their full size only then.
	tier.AtMost(t, "peak MiB of a voter after 100,000 jobs", s[9].voter, s[2].voter*5/4)
	tier.AtMost(t, "MiB in the data dir of a voter after 100,000 jobs", b.disk(), 64)
}
