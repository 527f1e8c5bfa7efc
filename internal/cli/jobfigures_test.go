package cli

import (
	"bufio"
	"bytes"
	"flag"
	"fmt"
	"io/fs"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"weir/node/api"
)

var jobFigures = flag.Bool("job-figures", false, "run TestJobFigures")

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

func TestManyJobs(t *testing.T) { newJobBench(t).submitAll(2000) }

// TestJobFigures prints the figures of docs/jobs.md, and fails if one misses its target. It needs a quiet machine.
func TestJobFigures(t *testing.T) {
	if !*jobFigures {
		t.Skip("measures for minutes: make jobs")
	}
	row := func(ok bool, what, format string, values ...any) {
		if fmt.Printf("| %s | %s |\n", what, fmt.Sprintf(format, values...)); !ok {
			t.Errorf("%s: that misses the target", what)
		}
	}
	b := newJobBench(t)
	weir := b.path("weir") // the weir of tests is the test program, which takes twice as long to start
	if out, err := exec.Command("go", "build", "-o", weir, ".").CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	byHTTP := b.median(func() error {
		return api.Do(t.Context(), b.addr, "POST /v1/pipelines/jobs/jobs?wait=10s", struct{}{}, nil)
	})
	byCommand := b.median(func() error { return exec.Command(weir, "submit", "jobs", "{}", "--wait", "--addr", b.addr).Run() })
	row(byCommand <= 25*time.Millisecond, "an empty job of two steps, p50", "%v by `weir submit --wait`, %v by HTTP", byCommand, byHTTP)

	s := b.submitAll(100_000)
	t.Log(s)
	rate := func(s []jobSample) float64 { return 30_000 / (s[0].took + s[1].took + s[2].took).Seconds() }
	first, last := rate(s), rate(s[7:])
	row(first >= 1000, "30,000 jobs of two steps, with fsync", "%.0f jobs/s", first)
	row(last >= 0.8*first, "the last 30,000 of 100,000 jobs", "%.0f jobs/s", last)
	const when = " after 10,000, 30,000 and 100,000 jobs"
	row(4*s[9].client <= 5*s[0].client, "peak RSS of `weir submit`"+when, "%d, %d, %d MiB", s[0].client, s[2].client, s[9].client)
	// The history is full after 10,000 jobs, and snapshots have their full size only then.
	row(4*s[9].voter <= 5*s[2].voter, "peak RSS of a voter"+when, "%d, %d, %d MiB", s[0].voter, s[2].voter, s[9].voter)
	row(b.disk() <= 64, "data dir of a voter after 100,000 jobs", "%d MiB", b.disk())
}
