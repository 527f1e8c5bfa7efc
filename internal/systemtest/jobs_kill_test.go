package systemtest

import (
	"context"
	"database/sql"
	"errors"
	"flag"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"weir/internal/tier"
	"weir/node/api"
)

var jobKills = flag.Int("job-kills", tier.Size(1, 20), "how often TestJobsKilled kills each of its victims")

// A jobLoadGenerator submits 100 jobs per second, and records when each one started and ended.
type jobLoadGenerator struct {
	*testCluster
	jobs       sync.WaitGroup
	started    atomic.Int64
	unfinished sync.Map // keyed by job number

	mu        sync.Mutex
	intervals []timeInterval
}

type timeInterval struct{ began, ended time.Time }

// run submits jobs until ctx is done, to each node in turn.
func (l *jobLoadGenerator) run(ctx context.Context) {
	const rate = 100
	tick := time.NewTicker(time.Second / rate)
	defer tick.Stop()
	for id := 0; ctx.Err() == nil; id++ {
		<-tick.C
		l.unfinished.Store(int64(id), true)
		l.started.Add(1)
		l.jobs.Go(func() { l.runJob(id) }) // exits when the job ends
	}
}

// runJob submits a job and waits for its result. If its node is dead it tries the next one, as "weir submit" does
// without --addr.
func (l *jobLoadGenerator) runJob(id int) {
	defer l.unfinished.Delete(int64(id))
	ctx, nodeIdx, began := l.t.Context(), id%len(l.nodes), time.Now()
	persist := func(ctx context.Context, route string, body, out any) error {
		for ; ; time.Sleep(jobRetryDelay) { // retry delay
			err := api.Do(ctx, "unix:"+l.nodes[nodeIdx].socket(), route, body, out)
			if _, dead := errors.AsType[*api.UnreachableError](err); dead {
				nodeIdx = (nodeIdx + 1) % len(l.nodes)
			} else if apiErr, _ := errors.AsType[*api.Error](err); apiErr == nil || apiErr.Status != http.StatusServiceUnavailable {
				return err
			}
		}
	}
	name := fmt.Sprint("job-", id)
	job, err := submitJob(ctx, persist, name, `{"the":"same"}`, "")
	for err == nil && !job.Ended() {
		err = persist(ctx, "GET /v1/jobs/"+name+"?wait=10s", nil, &job)
	}
	if ctx.Err() == nil && (err != nil || job.State != "done" || string(job.Result) != `"done"`) {
		l.t.Errorf("job-%d by %s: %v; %+v, result %s", id, l.nodes[nodeIdx].name, err, job, job.Result)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.intervals = append(l.intervals, timeInterval{began, time.Now()})
}

// firstJobsEnded reports whether the first n jobs have ended.
func (l *jobLoadGenerator) firstJobsEnded(n int64) bool {
	for id := range l.unfinished.Range {
		if id.(int64) < n {
			return false
		}
	}
	return true
}

// slowest returns the longest duration of any job that was unfinished at some time between from and to.
func (l *jobLoadGenerator) slowest(from, to time.Time) (most time.Duration) {
	for _, j := range l.intervals {
		if j.began.Before(to) && j.ended.After(from) {
			most = max(most, j.ended.Sub(j.began))
		}
	}
	return most
}

// jobVictims lists the sets of nodes that TestJobsKilled kills together, and the condition that it waits for before it
// restarts them.
var jobVictims = []struct {
	name      string
	kill      func(tc *testCluster, reader, leader *testNode) []*testNode
	recovered func(before, now api.Status) bool // nil if the cluster cannot recover without them
}{
	{"the reader", func(_ *testCluster, reader, _ *testNode) []*testNode { return []*testNode{reader} }, func(before, now api.Status) bool {
		return now.Quorum && jobReaderNode(now) != "" && jobReaderNode(now) != jobReaderNode(before)
	}},
	{"the leader", func(_ *testCluster, _, leader *testNode) []*testNode { return []*testNode{leader} }, func(before, now api.Status) bool {
		return now.Quorum && now.Term > before.Term
	}},
	{"both", func(_ *testCluster, reader, leader *testNode) []*testNode {
		return slices.Compact([]*testNode{reader, leader})
	}, nil}, // One node may be both.
	{"all nodes", func(tc *testCluster, _, _ *testNode) []*testNode { return tc.nodes }, nil},
}

// jobReaderNode returns the node whose tap reads the jobs of the only pipeline, or "" if there is none or it is
// unknown.
func jobReaderNode(st api.Status) string {
	if len(st.Pipelines) != 1 || len(st.Pipelines[0].Taps) != 1 {
		return ""
	}
	return st.Pipelines[0].Taps[0].Node
}

// TestJobsKilled submits 100 jobs per second, and kills in turn the node that reads them, the leader, both, and all
// nodes. Each job must finish with its result, and leave exactly one row in the table.
func TestJobsKilled(t *testing.T) {
	tier.In(t, tier.E2E, tier.Soak, tier.Figures)
	const all = "accept work answer effects"
	tc := newTestCluster(t, `
pipeline: jobs
graph: accept -> work -> answer, effects
roles:
  accept:  {tap: jobs}
  work:    {exec: [sed, -u, 's/.*/"done"/'], mode: line}
  answer:  {sink: result}
  effects: {sink: {sqlite: {file: effects.db, table: effects, columns: {job: header:weir-job}}}}
`, "n1="+all, "n2="+all, "n3="+all)
	for _, n := range tc.nodes {
		n.start()
	}
	ready := func(st api.Status) bool { return hasLiveVoters(3)(st) && jobReaderNode(st) != "" }
	tc.awaitStatus("three voters and a reader", ready)

	load := &jobLoadGenerator{testCluster: tc}
	submitting, stop := context.WithCancel(t.Context())
	defer stop()
	t.Cleanup(load.jobs.Wait)
	load.jobs.Go(func() { load.run(submitting) })      // exits when stop is called
	outages := make([][]timeInterval, len(jobVictims)) // from each kill until full recovery
	for kill := range *jobKills * len(jobVictims) {
		v := jobVictims[kill%len(jobVictims)]
		before := tc.awaitStatus("three voters and a reader", ready)
		victims := v.kill(tc, tc.node(jobReaderNode(before)), tc.node(before.Leader))
		killed := time.Now()
		tc.kill(victims...)
		if v.recovered != nil {
			tc.awaitStatus("life without "+v.name, func(now api.Status) bool { return v.recovered(before, now) })
		}
		for _, n := range victims {
			n.start()
		}
		tc.awaitStatus("three voters and a reader", ready)
		outages[kill%len(jobVictims)] = append(outages[kill%len(jobVictims)], timeInterval{killed, time.Now()})
		startedSoFar := load.started.Load() // The next kill must not hit the jobs that this one has delayed.
		tc.awaitStatus("the end of the delayed jobs", func(api.Status) bool { return load.firstJobsEnded(startedSoFar) })
	}
	stop()
	load.jobs.Wait()

	db, err := sql.Open("sqlite", tc.path("effects.db"))
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	var rows, distinct int
	if err := db.QueryRow("SELECT count(job), count(DISTINCT job) FROM effects").Scan(&rows, &distinct); err != nil {
		t.Fatal(err)
	}
	if rows != len(load.intervals) || distinct != rows {
		t.Errorf("%d jobs have %d rows, of %d jobs", len(load.intervals), rows, distinct)
	}
	for i, v := range jobVictims {
		var slowest []time.Duration
		for _, k := range outages[i] {
			slowest = append(slowest, load.slowest(k.began, k.ended).Round(time.Millisecond))
		}
		slices.Sort(slowest)
		t.Logf("%s killed %d times, the slowest job: p50 %v, at most %v", v.name, len(slowest), slowest[len(slowest)/2], slowest[len(slowest)-1])
		tier.AtMost(t, "the slowest job after a kill of "+v.name, slowest[len(slowest)-1], 6*time.Second)
	}
	t.Logf("%d jobs, each done once", rows)
}

// TestJobWithoutAQuorum checks that a program keeps working on a job when the quorum is lost. Its result waits for the
// quorum to return, and no new jobs are accepted in the meantime.
func TestJobWithoutAQuorum(t *testing.T) {
	tier.In(t, tier.E2E, tier.Figures)
	tc := newTestCluster(t, `
pipeline: jobs
graph: accept -> work -> answer
roles:
  accept: {tap: jobs}
  work:   {sh: 'read -r l; echo began >>runs; until [ -e go ]; do sleep 0.05; done; echo ended >>runs; echo "$l"'}
  answer: {sink: result}
`, "v1", "v2", "v3", "r=accept answer", "w=work")
	tc.startVotersFirst(tc.nodes)
	tc.awaitStatus("three voters without roles", func(st api.Status) bool { return hasExpendableVoters(st) && jobReaderNode(st) == "r" })
	reader := tc.node("r")
	job, err := reader.submit(t.Context(), "", "1")
	if err != nil {
		t.Fatal(err)
	}
	runs := func(want string) {
		tc.awaitStatus("a program that "+want, func(api.Status) bool {
			b, _ := os.ReadFile(tc.path("runs")) // A missing file counts as empty.
			return strings.Join(strings.Fields(string(b)), " ") == want
		})
	}
	runs("began")
	tc.kill(tc.nodes[:2]...)
	tc.awaitStatus("no quorum", func(st api.Status) bool { return !st.Quorum })
	tc.awaitStatus("a reader that knows of both deaths", func(api.Status) bool {
		err := api.Do(t.Context(), "unix:"+reader.socket(), "POST /v1/pipelines/jobs/jobs", 2, nil)
		if !strings.HasPrefix(fmt.Sprint(err), "there is no leader") {
			t.Fatalf("another job: %v", err)
		}
		return strings.Contains(err.Error(), "1/3 voters")
	})
	fastest := time.Hour // Take the minimum, since the machine is shared.
	for range 10 {
		startedAt := time.Now()
		err := api.Do(t.Context(), "unix:"+reader.socket(), "POST /v1/pipelines/jobs/jobs", 2, nil)
		if err == nil || !strings.Contains(err.Error(), "NO QUORUM (1/3 voters)") {
			t.Fatalf("another job: %v", err)
		}
		fastest = min(fastest, time.Since(startedAt))
	}
	tier.AtMost(t, "the fastest refusal of a job", fastest, 100*time.Millisecond)
	touch(t, tc.path("go"))
	runs("began ended")
	tc.nodes[0].start()
	if job, err = reader.waitForJob(t.Context(), job); err != nil || string(job.Result) != "1" {
		t.Errorf("%v: %+v", err, job)
	}
	runs("began ended")
}

// TestFullPipelineRejectsJobs fills a pipeline that has no worker. It must reject the next job immediately, even after
// all nodes were killed and restarted, and must eventually run the jobs that it has accepted.
func TestFullPipelineRejectsJobs(t *testing.T) {
	tier.In(t, tier.E2E, tier.Figures)
	tc := newTestCluster(t, `
pipeline: jobs
graph: accept -> work -> answer
roles:
  accept: {tap: {jobs: {max: 10}}}
  work:   {exec: [cat]}
  answer: {sink: result}
`, "n1=accept answer", "n2=accept answer", "n3=accept answer", "w=work")
	voters, worker := tc.nodes[:3], tc.nodes[3]
	for _, n := range voters {
		n.start()
	}
	tc.awaitStatus("three voters", hasLiveVoters(3))
	var jobs []api.Job
	for i := range 10 {
		job, err := tc.nodes[i%3].submit(t.Context(), fmt.Sprint("job-", i), "1")
		if err != nil {
			t.Fatal(err)
		}
		jobs = append(jobs, job)
	}
	for range 2 {
		fastest := time.Hour // Take the minimum, since the machine is shared.
		for range 10 {
			startedAt := time.Now()
			err := api.Do(t.Context(), "unix:"+tc.nodes[1].socket(), "POST /v1/pipelines/jobs/jobs", 1, nil)
			if fmt.Sprint(err) != api.ErrBusy.Error() {
				t.Fatalf("another job: %v", err)
			}
			fastest = min(fastest, time.Since(startedAt))
		}
		tier.AtMost(t, "the fastest refusal of a job", fastest, 100*time.Millisecond)
		tc.kill(voters...)
		for _, n := range voters {
			n.start()
		}
		tc.awaitStatus("three voters", hasLiveVoters(3))
	}
	worker.start()
	for _, job := range jobs {
		if done, err := tc.nodes[0].waitForJob(t.Context(), job); err != nil || done.State != "done" {
			t.Errorf("%v: %+v", err, done)
		}
	}
	var list api.Jobs
	if err := api.Do(t.Context(), "unix:"+tc.nodes[0].socket(), "GET /v1/jobs?limit=100", nil, &list); err != nil || len(list.Jobs) != 10 {
		t.Errorf("%v: there are %d jobs", err, len(list.Jobs))
	}
}
