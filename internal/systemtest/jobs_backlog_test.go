package systemtest

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"weir/internal/tier"
	"weir/node/api"
)

// A backlogBench is a cluster of three voters in which jobs pile up, because no node serves their worker role. A fourth
// node is defined but not started.
type backlogBench struct {
	*testCluster
	doc     []byte
	jobs    atomic.Int64 // submitted so far
	peakRSS uint64       // the highest RSS of any node, in MiB
}

func newBacklogBench(t *testing.T, docBytes int) *backlogBench {
	const ends = "accept answer"
	tc := newTestCluster(t, `
pipeline: jobs
graph: accept -> work -> answer
roles:
  accept: {tap: {jobs: {max: 2000000, bytes: 1GiB}}}
  work:   {jq: .}
  answer: {sink: result}
`, "n1="+ends, "n2="+ends, "n3="+ends, "n4="+ends)
	tc.waitTimeout = 2 * time.Minute
	for _, n := range tc.nodes[:3] {
		n.start()
	}
	tc.awaitStatus("three voters and a reader", func(st api.Status) bool { return hasLiveVoters(3)(st) && jobReaderNode(st) != "" })
	return &backlogBench{testCluster: tc, doc: fmt.Appendf(nil, "%q", strings.Repeat("x", docBytes-2))}
}

// fill submits batches of jobs with consecutive IDs, as "weir submit -f" does.
func (b *backlogBench) fill(to *testNode, batches, each int) {
	group, ctx := errgroup.WithContext(b.t.Context())
	group.SetLimit(4)
	for range batches {
		group.Go(func() error {
			batch := api.JobBatch{Jobs: slices.Repeat([]api.BatchJob{{Doc: b.doc}}, each)}
			first := int(b.jobs.Add(int64(each))) - each
			for i := range batch.Jobs {
				batch.Jobs[i].ID = fmt.Sprintf("job-%012d", first+i)
			}
			return to.submitBatch(ctx, batch)
		})
	}
	if err := group.Wait(); err != nil {
		b.failWithLogs(err.Error())
	}
}

// submitBatch submits batch until the node has accepted all its jobs. Like any client, it retries after an election.
func (n *testNode) submitBatch(ctx context.Context, batch api.JobBatch) error {
	for deadline := time.Now().Add(n.cluster.waitTimeout); ; time.Sleep(jobRetryDelay) { // retry delay
		var resp api.JobOutcomes
		err := api.Do(ctx, "unix:"+n.socket(), "POST /v1/pipelines/jobs/jobs/batch", batch, &resp)
		i := slices.IndexFunc(resp.Outcomes, func(o api.JobOutcome) bool { return o.Error != nil })
		if err != nil || i < 0 {
			return err
		}
		if problem := resp.Outcomes[i].Error; problem.Status != http.StatusServiceUnavailable || time.Now().After(deadline) {
			return fmt.Errorf("job %s: %s", batch.Jobs[i].ID, problem.Detail)
		}
	}
}

// submitOne submits a job and returns how long the node took to accept it.
func (b *backlogBench) submitOne(to *testNode) time.Duration {
	startedAt := time.Now()
	if _, err := to.submit(b.t.Context(), api.NewJobID(), string(b.doc)); err != nil {
		b.t.Error(err)
	}
	b.jobs.Add(1)
	return time.Since(startedAt)
}

// startLoad submits one job after another until stop is called.
func (b *backlogBench) startLoad(to *testNode) (stop func()) {
	ctx, cancel := context.WithCancel(b.t.Context())
	var client sync.WaitGroup
	client.Go(func() { // exits when stop is called
		for ctx.Err() == nil && !b.t.Failed() {
			b.submitOne(to)
		}
	})
	b.t.Cleanup(client.Wait)
	return func() {
		cancel()
		client.Wait()
	}
}

// isWritingBacklog reports whether any node is writing its backlog to disk.
func (b *backlogBench) isWritingBacklog() bool {
	files, _ := filepath.Glob(b.path("n?/log.backlog-*.new"))
	return len(files) > 0
}

// awaitAll waits until every running node has all jobs.
func (b *backlogBench) awaitAll(when string) {
	b.t.Helper()
	for _, n := range b.nodes {
		if n.cmd == nil {
			continue
		}
		b.awaitStatus(fmt.Sprintf("%d jobs on %s %s", b.jobs.Load(), n.name, when), func(st api.Status) bool {
			var list api.Jobs
			err := api.Do(b.t.Context(), "unix:"+n.socket(), "GET /v1/jobs?limit=1", nil, &list)
			return err == nil && st.Quorum && int64(list.Counts["accepted"]) == b.jobs.Load()
		})
		if tier.Running == tier.Figures {
			b.peakRSS = max(b.peakRSS, n.peakRSS()>>20)
			b.t.Logf("%s %s: %d jobs, peak of %d MiB", n.name, when, b.jobs.Load(), n.peakRSS()>>20)
		}
	}
}

func (b *backlogBench) leaderAndFollower() (leader, follower *testNode) {
	leader = b.node(b.awaitStatus("three voters", hasLiveVoters(3)).Leader)
	return leader, b.nodes[slices.IndexFunc(b.nodes, func(n *testNode) bool { return n != leader })]
}

func (b *backlogBench) runClusterCommand(node *testNode, args ...string) {
	b.t.Helper()
	args = slices.Concat([]string{"cluster"}, args, []string{"--addr", "unix:" + node.socket()})
	if out, err := exec.Command("weir", args...).CombinedOutput(); err != nil {
		b.failWithLogs(fmt.Sprintf("%v: %v\n%s", args, err, out))
	}
}

// recoverAndRestore destroys the quorum and recovers the cluster. It then kills all nodes and restores a backup.
func (b *backlogBench) recoverAndRestore() {
	leader, follower := b.leaderAndFollower()
	b.runClusterCommand(follower, "backup", b.path("backup"))
	observer := b.nodes[3]
	observer.start()
	b.awaitAll("with a watcher")
	b.kill(leader, follower)
	b.awaitStatus("a recovery", func(st api.Status) bool {
		return !st.Quorum && api.Do(b.t.Context(), "unix:"+observer.socket(), "POST /v1/cluster/recovery?cluster="+st.Cluster, nil, nil) == nil
	})
	b.awaitAll("after a recovery")

	b.kill(b.nodes...)
	if err := os.RemoveAll(b.path(observer.name)); err != nil {
		b.t.Fatal(err)
	}
	observer.start()
	b.awaitStatus("an empty node", func(api.Status) bool { return true })
	b.runClusterCommand(observer, "restore", b.path("backup"))
	b.awaitAll("after a restore")
}

// TestLargeBacklogIsRecoveredAndRestored uses a backlog that exceeds the largest message between nodes, and whose
// backup exceeds the largest body that is read in one piece.
func TestLargeBacklogIsRecoveredAndRestored(t *testing.T) {
	tier.In(t, tier.E2E)
	b := newBacklogBench(t, 50_000)
	b.fill(b.nodes[0], 250, 2)
	b.recoverAndRestore()

	// No component of a node may keep a reference to the jobs that the node loaded at startup.
	n := b.nodes[3]
	b.kill(n)
	n.start()
	b.awaitAll("after a restart")
	if held := n.loadedBytes(); held < 10<<20 {
		t.Fatalf("the heap profile shows only %d bytes of the backlog", held)
	}
	const cancel = "POST /v1/pipelines/jobs/jobs/cancel?state=accepted"
	if err := api.Stream(t.Context(), "unix:"+n.socket(), cancel, nil, func(json.RawMessage) error { return nil }); err != nil {
		t.Fatal(err)
	}
	b.waitFor("the memory and the files of cancelled jobs are free", func() bool {
		files, _ := filepath.Glob(b.path(n.name + "/log.backlog-*"))
		return len(files) == 0 && n.loadedBytes() < 4<<20
	})
}

// loadedBytes estimates, from a heap profile, how much memory a node spends on jobs that it has loaded from disk.
func (n *testNode) loadedBytes() (bytes int) {
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", n.socket())
	}
	client := http.Client{Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true}}
	resp, err := client.Get("http://weir/debug/pprof/heap?gc=true&debug=1")
	if err != nil {
		n.cluster.t.Fatal(err)
	}
	defer resp.Body.Close()
	profile, _ := io.ReadAll(resp.Body)
	_, stacks, _ := strings.Cut(string(profile), "\n")
	for stack := range strings.SplitSeq(stacks, "\n\n") {
		var samples int
		if _, err := fmt.Sscanf(stack, "%d:", &samples); err == nil && strings.Contains(stack, "state.readBacklog") {
			bytes += samples * 512 << 10 // runtime.MemProfileRate
		}
	}
	return bytes
}

// TestBacklogFigures measures a cluster with a million waiting jobs.
func TestBacklogFigures(t *testing.T) {
	tier.In(t, tier.Figures)
	b := newBacklogBench(t, 200)
	startedAt := time.Now()
	b.fill(b.nodes[0], 2000, 500)
	t.Logf("figure: submitting 1,000,000 jobs of 200 bytes in batches: %v", time.Since(startedAt).Round(time.Second))
	b.awaitAll("at first")

	leader, follower := b.leaderAndFollower()
	var all, during []time.Duration
	for range 1000 {
		all = append(all, b.submitOne(follower))
	}
	for len(during) < 100 && !t.Failed() {
		if b.jobs.Load() > 1_500_000 {
			t.Fatal("no voter makes a snapshot")
		}
		b.fill(leader, 1, 500)
		for b.isWritingBacklog() && !t.Failed() {
			during = append(during, b.submitOne(follower))
		}
	}
	if t.Failed() {
		return
	}
	p99 := func(took []time.Duration) time.Duration {
		slices.Sort(took)
		t.Logf("the slowest of %d submits took %v", len(took), took[len(took)-1])
		return took[len(took)*99/100].Round(100 * time.Microsecond)
	}
	b.awaitAll("after a snapshot")
	tier.AtMost(t, "submit behind 1,000,000 jobs, p99", p99(all), 50*time.Millisecond)
	tier.AtMost(t, "submit during their snapshot, p99", p99(during), 50*time.Millisecond)

	startedAt = time.Now()
	b.kill(leader)
	b.submitOne(follower)
	tier.AtMost(t, "from a kill of their leader to the next accepted job", time.Since(startedAt).Round(time.Millisecond), 2*time.Second)

	startedAt = time.Now()
	stop := b.startLoad(follower)
	b.nodes[3].start()
	b.awaitStatus("a new voter", hasLiveVoters(3))
	tier.AtMost(t, "from the start of a node to its vote, while jobs come", time.Since(startedAt).Round(time.Second), time.Minute)
	stop()
	b.awaitAll("with a new voter")

	b.kill(b.nodes...)
	startedAt = time.Now()
	for _, n := range b.nodes {
		if n != leader {
			n.start()
		}
	}
	b.awaitAll("after a restart")
	t.Logf("figure: from a kill of all voters until each has all jobs again: %v", time.Since(startedAt).Round(time.Second))
	tier.AtMost(t, "peak MiB of a voter with 1,000,000 jobs", b.peakRSS, 1024)
}
