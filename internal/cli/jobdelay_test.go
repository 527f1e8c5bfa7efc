package cli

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

// jobStarts is a worker that notes when each job first started. A job's document is its number.
type jobStarts struct {
	mu      sync.Mutex
	first   map[int]time.Time
	repeats int
}

func (s *jobStarts) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	now := time.Now()
	var job int
	if err := json.NewDecoder(r.Body).Decode(&job); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	s.mu.Lock()
	if _, again := s.first[job]; again {
		s.repeats++
	} else {
		s.first[job] = now
	}
	s.mu.Unlock()
	fmt.Fprintln(w, job)
}

func (s *jobStarts) count() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.first)
}

// TestDelayedJobsWithLeadersKilled has 333 jobs a second come due on three equal nodes, and meanwhile kills -9 the leader again and again.
func TestDelayedJobsWithLeadersKilled(t *testing.T) {
	tier.In(t, tier.E2E, tier.Soak, tier.Figures)
	jobs, kills := tier.Size(600, 10_000), tier.Size(1, 4)
	starts := &jobStarts{first: make(map[int]time.Time)}
	worker := httptest.NewServer(starts)
	defer worker.Close()
	const all = "accept work answer"
	h := newHand(t, `
pipeline: jobs
graph: accept -> work -> answer
roles:
  accept: {tap: jobs}
  work:   {http: '`+worker.URL+`'}
  answer: {sink: result}
`, "n1="+all, "n2="+all, "n3="+all)
	for _, n := range h.nodes {
		n.start()
	}
	ready := func(st api.Status) bool { return votes(3)(st) && readerOf(st) != "" }
	h.until("three voters and a reader", ready)

	begin := time.Now().Add(tier.Size(time.Second, 5*time.Second))
	due := func(job int) time.Time { return begin.Add(time.Duration(job) * 3 * time.Millisecond) }
	h.eachJob(jobs, func(at *jobNode, job int) error {
		id := strconv.Itoa(job)
		cfg := submitConfig{Submit: api.Submit{Pipeline: "jobs", ID: id, Doc: []byte(id), At: due(job)}}
		_, err := cfg.submit(t.Context(), at.persist)
		return err
	})
	for kill := 1; kill <= kills; kill++ {
		h.waitFor("more jobs to start", func() bool { return starts.count() >= kill*jobs/(kills+1) })
		before := h.until("three voters and a reader", ready)
		leader := h.place(before.Leader)
		h.kill(leader)
		started := starts.count()
		t.Logf("%s is killed after %d jobs, which %s has read", leader.name, started, readerOf(before))
		h.waitFor("jobs to start without it", func() bool { return starts.count() >= min(started+jobs/10, jobs) })
		leader.start()
	}
	h.waitFor("all jobs to start", func() bool { return starts.count() == jobs })
	h.until("three voters and a reader", ready)
	h.eachJob(jobs, func(at *jobNode, job int) error {
		got, err := at.await(t.Context(), api.Job{Pipeline: "jobs", ID: strconv.Itoa(job), State: "accepted"})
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

// eachJob calls do for the numbers below jobs, many at once and with the nodes in turn.
func (h *hand) eachJob(jobs int, do func(at *jobNode, job int) error) {
	h.t.Helper()
	var group errgroup.Group
	group.SetLimit(64)
	for job := range jobs {
		group.Go(func() error { return do(&jobNode{addr: "unix:" + h.nodes[job%len(h.nodes)].socket()}, job) })
	}
	if err := group.Wait(); err != nil {
		h.t.Fatal(err)
	}
}
