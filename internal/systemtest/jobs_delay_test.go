package systemtest

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"weir/internal/tier"
	"weir/node/api"
)

// A jobStartRecorder is an HTTP worker that records when each job first started. A job's document is its number.
type jobStartRecorder struct {
	mu      sync.Mutex
	first   map[int]time.Time
	repeats int
}

func (s *jobStartRecorder) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	now := time.Now()
	var job int
	if err := json.NewDecoder(r.Body).Decode(&job); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	s.mu.Lock()
	if _, seen := s.first[job]; seen {
		s.repeats++
	} else {
		s.first[job] = now
	}
	s.mu.Unlock()
	fmt.Fprintln(w, job)
}

func (s *jobStartRecorder) count() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.first)
}

// TestDelayedJobsWithLeadersKilled lets 333 delayed jobs per second become due on three identical nodes, while it
// repeatedly kills the leader. Every job must run, and none may start early.
func TestDelayedJobsWithLeadersKilled(t *testing.T) {
	tier.In(t, tier.E2E, tier.Soak, tier.Figures)
	jobs, kills := tier.Size(600, 10_000), tier.Size(1, 4)
	starts := &jobStartRecorder{first: make(map[int]time.Time)}
	worker := httptest.NewServer(starts)
	defer worker.Close()
	const all = "accept work answer"
	tc := newTestCluster(t, `
pipeline: jobs
graph: accept -> work -> answer
roles:
  accept: {tap: jobs}
  work:   {http: '`+worker.URL+`'}
  answer: {sink: result}
`, "n1="+all, "n2="+all, "n3="+all)
	for _, n := range tc.nodes {
		n.start()
	}
	ready := func(st api.Status) bool { return hasLiveVoters(3)(st) && jobReaderNode(st) != "" }
	tc.awaitStatus("three voters and a reader", ready)

	begin := time.Now().Add(tier.Size(time.Second, 5*time.Second))
	due := func(job int) time.Time { return begin.Add(time.Duration(job) * 3 * time.Millisecond) }
	tc.forEachJob(jobs, func(n *testNode, job int) error {
		id := strconv.Itoa(job)
		_, err := submitJob(t.Context(), n.callWithRetry, id, id, "&at="+due(job).UTC().Format(time.RFC3339Nano))
		return err
	})
	for kill := 1; kill <= kills; kill++ {
		tc.waitFor("more jobs to start", func() bool { return starts.count() >= kill*jobs/(kills+1) })
		before := tc.awaitStatus("three voters and a reader", ready)
		leader := tc.node(before.Leader)
		tc.kill(leader)
		started := starts.count()
		t.Logf("%s is killed after %d jobs, which %s has read", leader.name, started, jobReaderNode(before))
		tc.waitFor("jobs to start without it", func() bool { return starts.count() >= min(started+jobs/10, jobs) })
		leader.start()
	}
	tc.waitFor("all jobs to start", func() bool { return starts.count() == jobs })
	tc.awaitStatus("three voters and a reader", ready)
	tc.forEachJob(jobs, func(n *testNode, job int) error {
		got, err := n.waitForJob(t.Context(), api.Job{Pipeline: "jobs", ID: strconv.Itoa(job), State: "accepted"})
		if err == nil && (got.State != "done" || string(got.Result) != got.ID) {
			return fmt.Errorf("job %d has ended as %+v", job, got)
		}
		return err
	})
	worker.Close()

	var late []time.Duration
	for job := range jobs {
		late = append(late, starts.first[job].Sub(due(job)))
	}
	slices.Sort(late)
	if late[0] < 0 {
		t.Errorf("a job started %v early", -late[0])
	}
	t.Logf("%d jobs started late by %v (median) and %v at most; %d starts were repeats", jobs, late[jobs/2], late[jobs-1], starts.repeats)
	tier.AtMost(t, "the start of a delayed job after its time while leaders die, p99", late[jobs*99/100], time.Second)
}

// forEachJob calls fn concurrently for each number below jobs, and distributes the calls over the nodes.
func (tc *testCluster) forEachJob(jobs int, fn func(n *testNode, job int) error) {
	tc.t.Helper()
	var group errgroup.Group
	group.SetLimit(64)
	for job := range jobs {
		group.Go(func() error { return fn(tc.nodes[job%len(tc.nodes)], job) })
	}
	if err := group.Wait(); err != nil {
		tc.t.Fatal(err)
	}
}
