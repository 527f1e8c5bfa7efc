package cli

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

// backlogBench is three voters whose jobs wait, since no node has their worker. A fourth node is not started yet.
type backlogBench struct {
	*hand
	doc  []byte
	jobs atomic.Int64 // that were submitted
	peak uint64       // the highest RSS of a node, in MiB
}

func newBacklogBench(t *testing.T, docBytes int) *backlogBench {
	const ends = "accept answer"
	h := newHand(t, `
pipeline: jobs
graph: accept -> work -> answer
roles:
  accept: {tap: {jobs: {max: 2000000, bytes: 1GiB}}}
  work:   {jq: .}
  answer: {sink: result}
`, "n1="+ends, "n2="+ends, "n3="+ends, "n4="+ends)
	h.patience = 2 * time.Minute
	for _, n := range h.nodes[:3] {
		n.start()
	}
	h.until("three voters and a reader", func(st api.Status) bool { return votes(3)(st) && readerOf(st) != "" })
	return &backlogBench{hand: h, doc: fmt.Appendf(nil, "%q", strings.Repeat("x", docBytes-2))}
}

// fill submits batches of jobs with consecutive IDs, as weir submit -f does.
func (b *backlogBench) fill(to *started, batches, each int) {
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
		b.giveUp(err.Error())
	}
}

// submitBatch has a node accept all jobs of a batch. As any client, it sends them again after an election.
func (n *started) submitBatch(ctx context.Context, batch api.JobBatch) error {
	for deadline := time.Now().Add(n.hand.patience); ; time.Sleep(jobAgain) { // between two tries
		var answer api.JobOutcomes
		err := api.Do(ctx, "unix:"+n.socket(), "POST /v1/pipelines/jobs/jobs/batch", batch, &answer)
		i := slices.IndexFunc(answer.Outcomes, func(o api.JobOutcome) bool { return o.Error != nil })
		if err != nil || i < 0 {
			return err
		}
		if problem := answer.Outcomes[i].Error; problem.Status != http.StatusServiceUnavailable || time.Now().After(deadline) {
			return fmt.Errorf("job %s: %s", batch.Jobs[i].ID, problem.Detail)
		}
	}
}

// submitOne returns how long a node takes to accept a job.
func (b *backlogBench) submitOne(to *started) time.Duration {
	began := time.Now()
	if _, err := to.submit(b.t.Context(), api.NewJobID(), string(b.doc)); err != nil {
		b.t.Error(err)
	}
	b.jobs.Add(1)
	return time.Since(began)
}

// load submits one job after another until stop is called.
func (b *backlogBench) load(to *started) (stop func()) {
	ctx, cancel := context.WithCancel(b.t.Context())
	var client sync.WaitGroup
	client.Go(func() { // ended by stop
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

// writing reports whether a node is writing its backlog to the disk.
func (b *backlogBench) writing() bool {
	files, _ := filepath.Glob(b.path("n?/log.backlog-*.new"))
	return len(files) > 0
}

// awaitAll waits until each node that runs has all jobs.
func (b *backlogBench) awaitAll(when string) {
	b.t.Helper()
	for _, n := range b.nodes {
		if n.cmd == nil {
			continue
		}
		b.until(fmt.Sprintf("%d jobs on %s %s", b.jobs.Load(), n.name, when), func(st api.Status) bool {
			var list api.Jobs
			err := api.Do(b.t.Context(), "unix:"+n.socket(), "GET /v1/jobs?limit=1", nil, &list)
			return err == nil && st.Quorum && int64(list.Counts["accepted"]) == b.jobs.Load()
		})
		if tier.Running == tier.Figures {
			b.peak = max(b.peak, n.rss()>>20)
			b.t.Logf("%s %s: %d jobs, peak of %d MiB", n.name, when, b.jobs.Load(), n.rss()>>20)
		}
	}
}

func (b *backlogBench) leaderAndFollower() (leader, follower *started) {
	leader = b.place(b.until("three voters", votes(3)).Leader)
	return leader, b.nodes[slices.IndexFunc(b.nodes, func(n *started) bool { return n != leader })]
}

func (b *backlogBench) clusterVerb(at *started, args ...string) {
	b.t.Helper()
	args = slices.Concat([]string{"cluster"}, args, []string{"--addr", "unix:" + at.socket()})
	if out, err := exec.Command("weir", args...).CombinedOutput(); err != nil {
		b.giveUp(fmt.Sprintf("%v: %v\n%s", args, err, out))
	}
}

// recoverAndRestore loses the quorum, and then all nodes.
func (b *backlogBench) recoverAndRestore() {
	leader, follower := b.leaderAndFollower()
	b.clusterVerb(follower, "backup", b.path("backup"))
	watcher := b.nodes[3]
	watcher.start()
	b.awaitAll("with a watcher")
	b.kill(leader, follower)
	b.until("a recovery", func(st api.Status) bool {
		return !st.Quorum && api.Do(b.t.Context(), "unix:"+watcher.socket(), "POST /v1/cluster/recovery?cluster="+st.Cluster, nil, nil) == nil
	})
	b.awaitAll("after a recovery")

	b.kill(b.nodes...)
	if err := os.RemoveAll(b.path(watcher.name)); err != nil {
		b.t.Fatal(err)
	}
	watcher.start()
	b.until("an empty node", func(api.Status) bool { return true })
	b.clusterVerb(watcher, "restore", b.path("backup"))
	b.awaitAll("after a restore")
}

// The backlog is larger than any message between nodes, and its backup than any that is read at once.
func TestLargeBacklogIsRecoveredAndRestored(t *testing.T) {
	tier.In(t, tier.E2E)
	b := newBacklogBench(t, 50_000)
	b.fill(b.nodes[0], 250, 2)
	b.recoverAndRestore()

	// No part of a node keeps the jobs with which it started.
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

// loadedBytes estimates how much of a node's heap is waiting jobs that it has read from its disk.
func (n *started) loadedBytes() (bytes int) {
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", n.socket())
	}
	client := http.Client{Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true}}
	resp, err := client.Get("http://weir/debug/pprof/heap?gc=true&debug=1")
	if err != nil {
		n.hand.t.Fatal(err)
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
	began := time.Now()
	b.fill(b.nodes[0], 2000, 500)
	t.Logf("figure: submitting 1,000,000 jobs of 200 bytes in batches: %v", time.Since(began).Round(time.Second))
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
		for b.writing() && !t.Failed() {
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

	began = time.Now()
	b.kill(leader)
	b.submitOne(follower)
	tier.AtMost(t, "from a kill of their leader to the next accepted job", time.Since(began).Round(time.Millisecond), 2*time.Second)

	began = time.Now()
	stop := b.load(follower)
	b.nodes[3].start()
	b.until("a new voter", votes(3))
	tier.AtMost(t, "from the start of a node to its vote, while jobs come", time.Since(began).Round(time.Second), time.Minute)
	stop()
	b.awaitAll("with a new voter")

	b.kill(b.nodes...)
	began = time.Now()
	for _, n := range b.nodes {
		if n != leader {
			n.start()
		}
	}
	b.awaitAll("after a restart")
	t.Logf("figure: from a kill of all voters until each has all jobs again: %v", time.Since(began).Round(time.Second))
	tier.AtMost(t, "peak MiB of a voter with 1,000,000 jobs", b.peak, 1024)
}
