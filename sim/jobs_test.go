package sim

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"

	"weir/consensus/state"
	"weir/internal/base/draw"
	"weir/internal/fault"
	"weir/internal/jobs"
	"weir/internal/tier"
	"weir/node"
	"weir/node/api"
	"weir/stream"
	"weir/stream/datapath"
	"weir/topology"
)

const (
	// maxOpenJobs limits the open jobs. It is low enough that some jobs are rejected while no node reads them.
	maxOpenJobs = 40
	// jobInterval is the time between the submissions of two jobs.
	jobInterval = 100 * time.Millisecond
	// jobFinishTimeout is how long after the last fault all jobs must have finished. It allows for a partition
	// takeover, quarantine, and one more attempt.
	jobFinishTimeout = time.Minute
)

// jobHarness tests the job queue on a testCluster. It provides clients that submit jobs and handlers that process them,
// and records what both observe, so that verify can check the guarantees afterwards.
type jobHarness struct {
	*testCluster
	seed          uint64
	tap           stream.Tap
	droppingRoles []string        // roles whose handlers emit nothing
	clock         atomic.Int64    // a logical clock that orders calls, since many have the same virtual time
	ids           sync.Map        // maps the number of each attempt to its job's ID
	ctx           context.Context // for the clients
	alive         atomic.Pointer[[]*testNode]
	roundRobin    atomic.Uint64
	clients       sync.WaitGroup

	mu   sync.Mutex
	jobs map[string]*jobHistory
}

// jobHistory is what the clients and handlers have observed of one job.
type jobHistory struct {
	accepted, rejected bool
	retries            int
	handled            []string           // the numbers of the attempts that a handler has received
	reported           map[int][]api.Job  // by attempt: the final states that clients have received
	roots              map[stream.ID]bool // the source records that a handler has received
	calls              []porcupine.Operation
}

// runJobs submits n jobs while injectFaults runs, and returns a description of each violated guarantee. prepare, which
// may be nil, is called before the nodes start.
func runJobs(t *testing.T, seed uint64, n int, prepare, injectFaults func(*jobHarness)) (problems []string) {
	graph := "tap -> a -> sink"
	if seed%2 == 1 {
		graph = "tap -> a, b -> c -> sink"
	}
	withCluster(t, graph, func(tc *testCluster) {
		tc.dataRoot = tc.t.TempDir()
		tc.shareTapPartitions(3 * time.Second)
		for i := range tc.initial.Roles {
			switch r := &tc.initial.Roles[i]; r.Name {
			case "tap":
				r.Jobs = &topology.Jobs{Max: maxOpenJobs, History: 10 * n}
			case "c":
				r.Kind, r.Assembly = topology.KindMerge, topology.AssemblyParts
			}
		}
		ctx, cancel := context.WithCancel(context.Background())
		defer cancel()
		r := &jobHarness{testCluster: tc, seed: seed, tap: new(jobs.Tap), ctx: ctx, jobs: make(map[string]*jobHistory)}
		tc.wraps.Snapshot = func(s *state.State) *state.State { return s } // setting this hook makes the voters compact their logs often
		if prepare != nil {
			prepare(r)
		}
		for _, id := range jobNodes {
			r.startNode(id)
		}
		tc.waitFor("n1", "three voters, and a reader", func(st api.Status) bool { return hasVoters(3)(st) && len(partitionsByNode(st)) > 0 })
		r.clients.Go(func() { // returns after starting the last client
			for i := range n {
				r.clients.Go(func() { r.runClient(fmt.Sprint("job-", i)) }) // returns when its job ends, or on cancel
				time.Sleep(jobInterval)
			}
		})
		injectFaults(r)
		timeout := time.AfterFunc(time.Duration(n)*jobInterval+jobFinishTimeout, cancel)
		r.clients.Wait()
		timeout.Stop()
		r.waitUntilIdle()
		problems = r.verify()
	})
	return problems
}

// jobNodes are the nodes of a jobHarness. n1 to n3 serve the tap that reads the jobs, and w1 and w2 process them.
var jobNodes = []string{"n1", "n2", "n3", "w1", "w2"}

// startNode starts a node, at its previous address if it has run before.
func (r *jobHarness) startNode(id string) {
	roles := []node.Role{{Name: "tap", Tap: r.tap}}
	if id[0] == 'w' {
		roles = []node.Role{
			{Name: "a", Handler: stream.Each(r.handle)}, {Name: "b", Handler: stream.Each(r.handle)},
			{Name: "c", Handler: stream.Each(r.merge), Assembly: new(datapath.Assembly)}, {Name: "sink", Sink: new(jobs.Sink)},
		}
	}
	for i := range roles {
		if slices.Contains(r.droppingRoles, roles[i].Name) {
			roles[i].Handler = stream.Each(func(context.Context, stream.Record, stream.Emitter) error { return nil })
		}
	}
	if _, again := r.addrs[id]; again {
		r.restart(id, roles...)
	} else {
		r.start(id, roles...)
	}
	r.publishNodes()
}

// killNode kills a node, if it is running.
func (r *jobHarness) killNode(id string) {
	if r.nodes[id] != nil {
		r.kill(id)
		r.publishNodes()
	}
}

// leave drains a node, and waits for it.
func (r *jobHarness) leave(id string) {
	n := r.nodes[id]
	delete(r.nodes, id)
	r.publishNodes()
	n.stop(context.Canceled)
	<-n.done
}

// publishNodes makes the current set of nodes visible to the clients.
func (r *jobHarness) publishNodes() {
	nodes := slices.Collect(maps.Values(r.nodes))
	r.alive.Store(&nodes)
}

// nextNode returns a running node, round-robin. It waits if there is none.
func (r *jobHarness) nextNode() *testNode {
	for {
		if nodes := *r.alive.Load(); len(nodes) > 0 {
			return nodes[r.roundRobin.Add(1)%uint64(len(nodes))]
		}
		time.Sleep(jobInterval)
	}
}

// updateHistory calls f on the history of a job, with r.mu held.
func (r *jobHarness) updateHistory(id string, f func(*jobHistory)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.jobs[id] == nil {
		r.jobs[id] = &jobHistory{reported: make(map[int][]api.Job), roots: make(map[stream.ID]bool)}
	}
	f(r.jobs[id])
}

// random returns a pseudo-random number below n that depends only on the seed, id and what. It is thus the same for
// every attempt of a job.
func (r *jobHarness) random(id, what string, n uint64) uint64 {
	return draw.Mix(draw.Mix(r.seed, draw.Hash(id)), draw.Hash(what)) % n
}

// mayEndAs reports whether the seed allows a job to end in the given state. Node failures do not change that.
func (r *jobHarness) mayEndAs(id, state string) bool {
	if state == "done" {
		return !r.mayEndAs(id, "failed")
	}
	return slices.Contains([]string{"failed", "cancelled", "timed out"}, state) && r.random(id, state, 10) == 0
}

// handle processes a job. The result is either the number of the attempt, or "true", which many other jobs have too.
func (r *jobHarness) handle(ctx context.Context, in stream.Record, out stream.Emitter) error {
	id, number := in.Header[jobs.HeaderJob], in.Header[jobs.HeaderJob+"-number"]
	r.ids.Store(jobs.NumberOf(&in), id)
	r.updateHistory(id, func(j *jobHistory) {
		j.handled = append(j.handled, number)
		j.roots[stream.ID{Source: in.ID.Source, Gen: in.ID.Gen, Seq: in.ID.Seq}] = true
	})
	takes := time.Duration(r.random(id, "takes", 200)) * time.Millisecond
	if r.random(id, "slow", 20) == 0 {
		takes = 3 * time.Second
	}
	if err := sleepCtx(ctx, takes); err != nil {
		return err
	}
	if r.mayEndAs(id, "failed") {
		return stream.Poison(errors.New("a bad job"))
	}
	if r.random(id, "true", 2) == 0 {
		number = "true"
	}
	return out.Emit(ctx, stream.Out{Body: []byte(number)})
}

// merge combines the results of both branches. It emits "false" if they belong to different attempts.
func (r *jobHarness) merge(ctx context.Context, in stream.Record, out stream.Emitter) error {
	a, b := in.Parts[0], in.Parts[1]
	if number := jobs.HeaderJob + "-number"; a.Header[number] != b.Header[number] {
		a.Body = []byte("false")
	}
	return out.Emit(ctx, stream.Out{Body: a.Body})
}

// runClient submits a job and waits for it to end. It cancels some jobs, and retries some.
func (r *jobHarness) runClient(id string) {
	if !r.submit(id) {
		return
	}
	if r.mayEndAs(id, "cancelled") {
		r.clients.Go(func() { r.wait(id, 1) }) // returns when the job ends, or on cancel
		time.Sleep(jobInterval)
		_, _ = r.recordCall(id, "cancel", func() (api.Job, error) { return r.nextNode().Cancel(r.ctx, id) })
	}
	if r.wait(id, 1) && r.random(id, "retry", 3) == 0 {
		r.updateHistory(id, func(j *jobHistory) { j.retries++ })
		if _, err := r.recordCall(id, "retry", func() (api.Job, error) { return r.nextNode().Retry(r.ctx, id) }); err == nil {
			r.wait(id, 2)
		}
	}
}

// submit submits a job, and reports whether it was accepted. It repeats the call while the outcome is unknown.
func (r *jobHarness) submit(id string) bool {
	doc := api.Submit{Pipeline: "p", ID: id, Doc: []byte(`{}`)}
	if r.mayEndAs(id, "timed out") {
		doc.Timeout = 2 * time.Second
	}
	for ; r.ctx.Err() == nil; time.Sleep(jobInterval) {
		ctx, cancel := context.WithTimeout(r.ctx, 5*time.Second)
		_, err := r.recordCall(id, "submit", func() (api.Job, error) { return r.nextNode().Submit(ctx, doc) })
		cancel()
		switch {
		case err == nil:
			r.updateHistory(id, func(j *jobHistory) { j.accepted = true })
			return true
		case errors.Is(err, node.ErrBusy):
			r.updateHistory(id, func(j *jobHistory) { j.rejected = true })
			return false
		}
	}
	return false
}

// wait waits for the given attempt of a job to end. It returns false if the clients are canceled first.
func (r *jobHarness) wait(id string, attempt int) bool {
	for ; r.ctx.Err() == nil; time.Sleep(jobInterval) {
		ctx, cancel := context.WithTimeout(r.ctx, 5*time.Second)
		j, err := r.recordCall(id, "wait", func() (api.Job, error) { return r.nextNode().Wait(ctx, id) })
		cancel()
		if err == nil && j.Attempt >= attempt {
			r.updateHistory(id, func(seen *jobHistory) { seen.reported[j.Attempt] = append(seen.reported[j.Attempt], j) })
			return true
		}
	}
	return false
}

// waitUntilIdle waits until every node has a leader, and then for at most jobFinishTimeout until no retried job is
// open. That is needed because no client waits for a retry whose outcome is unknown.
func (r *jobHarness) waitUntilIdle() {
	ctx, cancel := context.WithTimeout(context.Background(), jobFinishTimeout)
	defer cancel()
	for _, at := range jobNodes {
		r.waitFor(at, "a quorum", func(st api.Status) bool { return st.Quorum })
	}
	r.mu.Lock()
	jobs := maps.Clone(r.jobs)
	r.mu.Unlock()
	for id, seen := range jobs {
		for _, n := range r.nodes {
			if seen.retries > 0 {
				_, _ = n.Wait(ctx, id) // verify reports any error
			}
		}
	}
}

// verify returns a description of each violated guarantee. It queries all nodes, which must agree on every job.
func (r *jobHarness) verify() (problems []string) {
	count := make(map[string]int)
	for _, id := range slices.Sorted(maps.Keys(r.jobs)) {
		seen := r.jobs[id]
		if seen.rejected {
			count["refused"]++
			if len(seen.handled) > 0 {
				problems = append(problems, fmt.Sprintf("%s was refused, and done", id))
			}
			continue
		}
		if !seen.accepted {
			problems = append(problems, fmt.Sprintf("nobody knows whether %s was accepted", id))
		}
		for _, at := range slices.Sorted(maps.Keys(r.nodes)) {
			ctx, cancel := context.WithTimeout(context.Background(), time.Second)
			j, err := r.recordCall(id, "wait", func() (api.Job, error) { return r.nodes[at].Wait(ctx, id) })
			cancel()
			if err != nil {
				problems = append(problems, fmt.Sprintf("%s was accepted, and has not ended on %s: %v, %+v", id, at, err, j))
				break
			}
			seen.reported[j.Attempt] = append(seen.reported[j.Attempt], j)
		}
		for _, problem := range seen.findProblems() {
			problems = append(problems, fmt.Sprintf("%s %s; handlers got %v", id, problem, seen.handled))
		}
		last := seen.finalOutcome()
		count[last.State]++
		if !r.mayEndAs(id, last.State) {
			problems = append(problems, fmt.Sprintf("%s has ended as %q: %v", id, last.State, last.Err()))
		}
	}
	r.t.Logf("seed %d: %v", r.seed, count)
	return problems
}

// lastHandledAttempt returns the highest attempt number that a handler has received.
func (j *jobHistory) lastHandledAttempt() (newest string) {
	for _, number := range j.handled {
		if len(number) > len(newest) || len(number) == len(newest) && number > newest {
			newest = number
		}
	}
	return newest
}

// finalOutcome returns the job as it was reported at the end of its last attempt.
func (j *jobHistory) finalOutcome() (last api.Job) {
	for attempt, reports := range j.reported {
		if attempt > last.Attempt {
			last = reports[0]
		}
	}
	return last
}

// findProblems returns what is wrong with the history of an accepted job.
func (j *jobHistory) findProblems() (problems []string) {
	for _, reports := range j.reported {
		for _, other := range reports[1:] {
			if first := reports[0]; other.State != first.State || string(other.Result) != string(first.Result) || other.EndedMS != first.EndedMS {
				problems = append(problems, fmt.Sprintf("has ended twice: %+v, %+v", first, other))
			}
		}
	}
	if attempts := slices.Compact(slices.Sorted(slices.Values(j.handled))); len(j.roots) > len(attempts) {
		problems = append(problems, "has two roots for one attempt, so a store would have its effect twice")
	}
	if !isLinearizable(j.calls) {
		problems = append(problems, fmt.Sprintf("has calls that are not linearizable: %v", j.calls))
	}
	last, result := j.finalOutcome(), string(j.finalOutcome().Result)
	if last.Attempt > 1+j.retries {
		problems = append(problems, fmt.Sprintf("has attempt %d after %d retries", last.Attempt, j.retries))
	}
	if last.State == "failed" && last.Failure == nil {
		problems = append(problems, "has failed without a reason")
	}
	if last.State == "done" && result != "true" && result != j.lastHandledAttempt() {
		problems = append(problems, fmt.Sprintf("has the result %s, want that of attempt %s", result, j.lastHandledAttempt()))
	}
	return problems
}

// Jobs are processed without faults, and also when the node that reads them dies. One seed uses two branches and a
// merge.
func TestJobsSurviveReaderDeath(t *testing.T) {
	tier.In(t, tier.E2E)
	for seed := range uint64(2) {
		for _, problem := range runJobs(t, seed, 100, nil, func(r *jobHarness) {
			time.Sleep(3 * time.Second)
			st := r.waitFor("w1", "a reader", func(st api.Status) bool { return len(partitionsByNode(st)) == 1 })
			reader := st.Pipelines[0].Taps[0].Node
			r.killNode(reader)
			time.Sleep(4 * time.Second)
			r.startNode(reader)
		}) {
			t.Errorf("seed %d: %s", seed, problem)
		}
	}
}

// A submit that fails while its node is partitioned must not take effect later. By then, the job may have been rejected
// on another node.
func TestFailedSubmitNeverTakesEffect(t *testing.T) {
	tier.In(t, tier.E2E)
	runJobs(t, 0, 1, nil, func(r *jobHarness) {
		for _, id := range jobNodes {
			lift := r.net.Impose(fault.Cut{}, fault.Scope{From: []string{id}, Both: true})
			_, err := r.nodes[id].Submit(r.ctx, api.Submit{Pipeline: "p", ID: "by-" + id, Doc: []byte(`{}`)})
			time.Sleep(2 * time.Second)
			lift()
			time.Sleep(5 * time.Second)
			if j, unknown := r.nextNode().Wait(r.ctx, "by-"+id); err == nil || unknown == nil {
				t.Errorf("a submit with the error %v makes the job %+v", err, j)
			}
		}
	})
}

// A job fails if a merge receives nothing from one of its branches, or from both.
func TestJobLacksABranch(t *testing.T) {
	tier.Slow(t)
	for _, silent := range [][]string{{"a"}, {"a", "b"}} {
		problems := runJobs(t, 1, 1, func(r *jobHarness) { r.droppingRoles = silent }, func(*jobHarness) {})
		want := "failed in role c, attempt 1: nothing to merge came from " + strings.Join(silent, " and ")
		if len(problems) != 1 || !strings.Contains(problems[0], want) {
			t.Errorf("without %v: got %q", silent, problems)
		}
	}
}
