package node

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"
	"time"

	"weir/consensus/state"
	"weir/internal/specfile"
	"weir/internal/tier"
	"weir/topology"
)

// startJobsNode runs a node on loopback. Its pipeline p passes jobs through a fast step and then the role w.
func startJobsNode(t testing.TB, w string) *Node {
	const file = "pipeline: p\ngraph: in -> a -> w -> out\nroles: {in: {tap: jobs}, a: {jq: .}, out: {sink: result}, w: %s}"
	f, err := specfile.Parse("p.yaml", fmt.Appendf(nil, file, w), nil)
	if err != nil {
		t.Fatal(err)
	}
	cfg := Config{Listen: "127.0.0.1:0", Pipelines: []topology.Pipeline{f.Pipeline}}
	for name := range f.Roles {
		role, err := Assemble(f, name, AssembleOptions{})
		if err != nil {
			t.Fatal(err)
		}
		cfg.Roles = append(cfg.Roles, role)
	}
	n, err := New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	ended := make(chan error)
	go func() { ended <- n.Run(t.Context()) }() // stopped when the test ends
	t.Cleanup(func() { <-ended })
	awaitJobs(t, n, func(*state.Jobs) bool { return true })
	return n
}

// awaitJobs waits until done accepts the jobs of pipeline p, and returns them.
func awaitJobs(t testing.TB, n *Node, done func(*state.Jobs) bool) *state.Jobs {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for {
		moved := n.consensus.Moved()
		if p, known := n.consensus.State().Pipeline("p"); known && done(p.Jobs) {
			return p.Jobs
		}
		select {
		case <-moved:
		case <-ctx.Done():
			t.Fatal("the jobs did not get so far")
		}
	}
}

// With every kind of worker, only a few of 10,000 jobs are open, and an urgent job is the next to open. A busy machine
// looks like a slow Raft log and temporarily widens the window of open jobs, so the test waits until few are open.
// TestJobWindowBounds checks exact bounds.
func TestUrgentJobOvertakesAtPrograms(t *testing.T) {
	tier.Slow(t)
	endpoint := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		time.Sleep(300 * time.Millisecond)
		_, _ = io.Copy(w, r.Body)
	}))
	t.Cleanup(endpoint.Close)
	for name, w := range map[string]string{
		"each":  `{sh: 'sleep 0.3; cat', procs: 1}`,
		"line":  `{sh: 'while read -r l; do sleep 0.3; echo "$l"; done', mode: line, procs: 1}`,
		"frame": `{sh: 'while read -r l; do sleep 0.3; echo "${l%%,*},\"done\":true}"; done', mode: frame, procs: 1}`,
		"http":  fmt.Sprintf(`{http: %q, capacity: 1}`, endpoint.URL),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := startJobsNode(t, w)
			enqueueJobs(t, n, 10_000, 0)
			awaitJobs(t, n, func(j *state.Jobs) bool { return j != nil && len(j.Ended) >= 3 && len(j.Open) <= 6 })
			submitUrgent(t, n)
			opened := awaitJobs(t, n, func(j *state.Jobs) bool { return j.Tickets > 10_000 }).Last
			isUrgent := func(j *state.Job) bool { return j.Priority > 0 && j.State == state.JobDone }
			jobs := awaitJobs(t, n, func(j *state.Jobs) bool { return slices.ContainsFunc(j.Ended, isUrgent) })
			if got := jobs.Ended[slices.IndexFunc(jobs.Ended, isUrgent)].Number; got > opened+1 {
				t.Errorf("the urgent job was opened as number %d, want at most %d", got, opened+1)
			}
		})
	}
}

// A program that responds only once it has received many jobs does receive that many.
func TestJobWindowGrowsForBatchingProgram(t *testing.T) {
	tier.Slow(t)
	for name, w := range map[string]string{
		"frame": `{sh: 'head -n 40 | sed "s/,.*/,\"done\":true}/"; cat >/dev/null', mode: frame, procs: 1}`,
		"batch": `{sh: 'read n; test $n = 40 && head -n 40; cat >/dev/null', mode: line, procs: 1, batch: {lines: 40, wait: 10s}}`,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := startJobsNode(t, w)
			enqueueJobs(t, n, 40, 0)
			jobs := awaitJobs(t, n, func(j *state.Jobs) bool { return j != nil && len(j.Ended) == 40 })
			if first := jobs.Ended[0]; first.State != state.JobDone {
				t.Errorf("a job has ended as %+v", first)
			}
		})
	}
}

// BenchmarkBacklog processes 20,000 empty jobs, starting with a closed window.
func BenchmarkBacklog(b *testing.B) {
	const count = 20_000
	for name, w := range map[string]string{
		"step":  `{jq: .}`,
		"line":  `{exec: [cat], mode: line}`,
		"frame": `{exec: [sed, -u, 's/,.*/,"done":true}/'], mode: frame}`,
		"batch": `{sh: 'while read n; do head -n $n; done', mode: line, batch: {lines: 256, wait: 1s}}`,
		"order": `{jq: ., order: source}`,
	} {
		b.Run(name, func(b *testing.B) {
			n := startJobsNode(b, w)
			for round := 0; b.Loop(); round++ {
				enqueueJobs(b, n, count, round)
				awaitJobs(b, n, func(j *state.Jobs) bool { return j != nil && j.Backlog.Len() == 0 })
			}
			b.ReportMetric(count*float64(b.N)/b.Elapsed().Seconds(), "jobs/s")
		})
	}
}
