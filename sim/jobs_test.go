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

	"weir/consensus"
	"weir/internal/tier"
	"weir/node"
	"weir/node/api"
	"weir/node/job"
	"weir/sim/draw"
	"weir/sim/fault"
	"weir/stream"
	"weir/topology"
)

const (
	// jobsMax is how many jobs may be open: too few while nobody reads them, so that some are refused.
	jobsMax = 40
	// jobEvery is the time between two jobs.
	jobEvery = 100 * time.Millisecond
	// jobLate is how long after the last fault all jobs must have ended: a takeover, quarantine, and an attempt more.
	jobLate = time.Minute
)

// jobsRun is clients that submit jobs to a lab, the handlers that do them, and what both saw.
type jobsRun struct {
	*lab
	seed    uint64
	tap     stream.Tap
	silent  []string        // roles that answer nothing
	clock   atomic.Int64    // orders calls: many have the same virtual time
	ids     sync.Map        // of jobs, by the numbers of their attempts
	ctx     context.Context // of the clients
	alive   atomic.Pointer[[]*labNode]
	turn    atomic.Uint64
	clients sync.WaitGroup

	mu   sync.Mutex
	jobs map[string]*jobSeen
}

// jobSeen is what clients and handlers saw of a job.
type jobSeen struct {
	accepted, refused bool
	retries           int
	began             []string           // the numbers of the attempts that a handler got
	told              map[int][]api.Job  // the ends that clients were told, by attempt
	roots             map[stream.ID]bool // of the records that a handler got
	calls             []porcupine.Operation
}

// runJobs does so many jobs while f does harm, and returns what was not as promised. prepare may be nil.
func runJobs(t *testing.T, seed uint64, n int, prepare, f func(*jobsRun)) (broken []string) {
	graph := "tap -> a -> sink"
	if seed%2 == 1 {
		graph = "tap -> a, b -> c -> sink"
	}
	inLab(t, graph, func(l *lab) {
		l.disks = l.t.TempDir()
		l.shared(3 * time.Second)
		for i := range l.first.Roles {
			switch r := &l.first.Roles[i]; r.Name {
			case "tap":
				r.Jobs = &topology.Jobs{Max: jobsMax, History: 10 * n}
			case "c":
				r.Kind, r.Gather = topology.KindMerge, topology.GatherParts
			}
		}
		ctx, cancel := context.WithCancel(context.Background())
		defer cancel()
		r := &jobsRun{lab: l, seed: seed, tap: new(job.Tap), ctx: ctx, jobs: make(map[string]*jobSeen)}
		l.wraps.Snapshot = func(s *consensus.State) *consensus.State { return s } // the voters compact their logs often
		if prepare != nil {
			prepare(r)
		}
		for _, id := range jobNodes {
			r.begin(id)
		}
		l.until("n1", "three voters, and a reader", func(st api.Status) bool { return led(3)(st) && len(readers(st)) > 0 })
		r.clients.Go(func() { // ended by the last job
			for i := range n {
				r.clients.Go(func() { r.client(fmt.Sprint("job-", i)) }) // ended by the end of its job, or cancel
				time.Sleep(jobEvery)
			}
		})
		f(r)
		late := time.AfterFunc(time.Duration(n)*jobEvery+jobLate, cancel)
		r.clients.Wait()
		late.Stop()
		r.rest()
		broken = r.check()
	})
	return broken
}

// jobNodes are the nodes of a run: n1 to n3 read jobs, the others do them.
var jobNodes = []string{"n1", "n2", "n3", "w1", "w2"}

// begin starts a node, at the address that it had.
func (r *jobsRun) begin(id string) {
	roles := []node.Role{{Name: "tap", Tap: r.tap}}
	if id[0] == 'w' {
		roles = []node.Role{
			{Name: "a", Handler: stream.Each(r.handle)}, {Name: "b", Handler: stream.Each(r.handle)},
			{Name: "c", Handler: stream.Each(r.merge), Gather: new(stream.Gather)}, {Name: "sink", Sink: new(job.Sink)},
		}
	}
	for i := range roles {
		if slices.Contains(r.silent, roles[i].Name) {
			roles[i].Handler = stream.Each(func(context.Context, stream.Record, stream.Emitter) error { return nil })
		}
	}
	if _, again := r.addrs[id]; again {
		r.restart(id, roles...)
	} else {
		r.start(id, roles...)
	}
	r.show()
}

// end kills a node.
func (r *jobsRun) end(id string) {
	if r.nodes[id] != nil {
		r.kill(id)
		r.show()
	}
}

// leave has a node leave in good order.
func (r *jobsRun) leave(id string) {
	n := r.nodes[id]
	delete(r.nodes, id)
	r.show()
	n.stop(context.Canceled)
	<-n.done
}

// show tells the clients which nodes there are.
func (r *jobsRun) show() {
	nodes := slices.Collect(maps.Values(r.nodes))
	r.alive.Store(&nodes)
}

// any returns one node after the other.
func (r *jobsRun) any() *labNode {
	for {
		if nodes := *r.alive.Load(); len(nodes) > 0 {
			return nodes[r.turn.Add(1)%uint64(len(nodes))]
		}
		time.Sleep(jobEvery)
	}
}

// see notes something about a job.
func (r *jobsRun) see(id string, f func(*jobSeen)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.jobs[id] == nil {
		r.jobs[id] = &jobSeen{told: make(map[int][]api.Job), roots: make(map[stream.ID]bool)}
	}
	f(r.jobs[id])
}

// chance draws a number below n for a job. It is the same at each attempt.
func (r *jobsRun) chance(id, what string, n uint64) uint64 {
	return draw.Mix(draw.Mix(r.seed, draw.Hash(id)), draw.Hash(what)) % n
}

// fated reports whether a job may end in a state, whatever nodes die.
func (r *jobsRun) fated(id, state string) bool {
	if state == "done" {
		return !r.fated(id, "failed")
	}
	return slices.Contains([]string{"failed", "cancelled", "timed out"}, state) && r.chance(id, state, 10) == 0
}

// handle does a job. Its result is the number of the attempt; or true, as many other jobs have it.
func (r *jobsRun) handle(ctx context.Context, in stream.Record, out stream.Emitter) error {
	id, number := in.Header[job.HeaderJob], in.Header[job.HeaderJob+"-number"]
	r.ids.Store(job.NumberOf(&in), id)
	r.see(id, func(j *jobSeen) {
		j.began = append(j.began, number)
		j.roots[stream.ID{Source: in.ID.Source, Gen: in.ID.Gen, Seq: in.ID.Seq}] = true
	})
	takes := time.Duration(r.chance(id, "takes", 200)) * time.Millisecond
	if r.chance(id, "slow", 20) == 0 {
		takes = 3 * time.Second
	}
	if err := pause(ctx, takes); err != nil {
		return err
	}
	if r.fated(id, "failed") {
		return stream.Poison(errors.New("a bad job"))
	}
	if r.chance(id, "true", 2) == 0 {
		number = "true"
	}
	return out.Emit(ctx, stream.Out{Body: []byte(number)})
}

// merge gives the result of both branches, which must be of one attempt.
func (r *jobsRun) merge(ctx context.Context, in stream.Record, out stream.Emitter) error {
	a, b := in.Parts[0], in.Parts[1]
	if number := job.HeaderJob + "-number"; a.Header[number] != b.Header[number] {
		a.Body = []byte("false")
	}
	return out.Emit(ctx, stream.Out{Body: a.Body})
}

// client submits a job, and waits for its end. It cancels some jobs, and has some done again.
func (r *jobsRun) client(id string) {
	if !r.submit(id) {
		return
	}
	if r.fated(id, "cancelled") {
		r.clients.Go(func() { r.wait(id, 1) }) // ended by the end of the job, or cancel
		time.Sleep(jobEvery)
		_, _ = r.call(id, "cancel", func() (api.Job, error) { return r.any().Cancel(r.ctx, id) })
	}
	if r.wait(id, 1) && r.chance(id, "retry", 3) == 0 {
		r.see(id, func(j *jobSeen) { j.retries++ })
		if _, err := r.call(id, "retry", func() (api.Job, error) { return r.any().Retry(r.ctx, id) }); err == nil {
			r.wait(id, 2)
		}
	}
}

// submit reports whether the job was accepted. When it does not know, it submits the job again.
func (r *jobsRun) submit(id string) bool {
	doc := api.Submit{Pipeline: "p", ID: id, Doc: []byte(`{}`)}
	if r.fated(id, "timed out") {
		doc.Timeout = 2 * time.Second
	}
	for ; r.ctx.Err() == nil; time.Sleep(jobEvery) {
		ctx, cancel := context.WithTimeout(r.ctx, 5*time.Second)
		_, err := r.call(id, "submit", func() (api.Job, error) { return r.any().Submit(ctx, doc) })
		cancel()
		switch {
		case err == nil:
			r.see(id, func(j *jobSeen) { j.accepted = true })
			return true
		case errors.Is(err, node.ErrBusy):
			r.see(id, func(j *jobSeen) { j.refused = true })
			return false
		}
	}
	return false
}

// wait waits for the end of an attempt, and reports whether there was one.
func (r *jobsRun) wait(id string, attempt int) bool {
	for ; r.ctx.Err() == nil; time.Sleep(jobEvery) {
		ctx, cancel := context.WithTimeout(r.ctx, 5*time.Second)
		j, err := r.call(id, "wait", func() (api.Job, error) { return r.any().Wait(ctx, id) })
		cancel()
		if err == nil && j.Attempt >= attempt {
			r.see(id, func(seen *jobSeen) { seen.told[j.Attempt] = append(seen.told[j.Attempt], j) })
			return true
		}
	}
	return false
}

// rest waits until each node has a leader and no open job, for at most jobLate. A retry with an unknown outcome has no client that waits.
func (r *jobsRun) rest() {
	ctx, cancel := context.WithTimeout(context.Background(), jobLate)
	defer cancel()
	for _, at := range jobNodes {
		r.until(at, "a quorum", func(st api.Status) bool { return st.Quorum })
	}
	r.mu.Lock()
	jobs := maps.Clone(r.jobs)
	r.mu.Unlock()
	for id, seen := range jobs {
		for _, n := range r.nodes {
			if seen.retries > 0 {
				_, _ = n.Wait(ctx, id) // check asks again
			}
		}
	}
}

// check says what was not as promised. It asks all nodes, which must agree.
func (r *jobsRun) check() (broken []string) {
	count := make(map[string]int)
	for _, id := range slices.Sorted(maps.Keys(r.jobs)) {
		seen := r.jobs[id]
		if seen.refused {
			count["refused"]++
			if len(seen.began) > 0 {
				broken = append(broken, fmt.Sprintf("%s was refused, and done", id))
			}
			continue
		}
		if !seen.accepted {
			broken = append(broken, fmt.Sprintf("nobody knows whether %s was accepted", id))
		}
		for _, at := range slices.Sorted(maps.Keys(r.nodes)) {
			ctx, cancel := context.WithTimeout(context.Background(), time.Second)
			j, err := r.call(id, "wait", func() (api.Job, error) { return r.nodes[at].Wait(ctx, id) })
			cancel()
			if err != nil {
				broken = append(broken, fmt.Sprintf("%s was accepted, and has not ended on %s: %v, %+v", id, at, err, j))
				break
			}
			seen.told[j.Attempt] = append(seen.told[j.Attempt], j)
		}
		for _, why := range seen.broken() {
			broken = append(broken, fmt.Sprintf("%s %s; handlers got %v", id, why, seen.began))
		}
		last := seen.last()
		count[last.State]++
		if !r.fated(id, last.State) {
			broken = append(broken, fmt.Sprintf("%s has ended as %q: %v", id, last.State, last.Err()))
		}
	}
	r.t.Logf("seed %d: %v", r.seed, count)
	return broken
}

// newest returns the number of the last attempt that a handler got.
func (j *jobSeen) newest() (newest string) {
	for _, number := range j.began {
		if len(number) > len(newest) || len(number) == len(newest) && number > newest {
			newest = number
		}
	}
	return newest
}

// last returns how the last attempt has ended.
func (j *jobSeen) last() (last api.Job) {
	for attempt, told := range j.told {
		if attempt > last.Attempt {
			last = told[0]
		}
	}
	return last
}

// broken says what is wrong with the ends of an accepted job.
func (j *jobSeen) broken() (why []string) {
	for _, told := range j.told {
		for _, other := range told[1:] {
			if first := told[0]; other.State != first.State || string(other.Result) != string(first.Result) || other.EndedMS != first.EndedMS {
				why = append(why, fmt.Sprintf("has ended twice: %+v, %+v", first, other))
			}
		}
	}
	if attempts := slices.Compact(slices.Sorted(slices.Values(j.began))); len(j.roots) > len(attempts) {
		why = append(why, "has two roots for one attempt, so a store would have its effect twice")
	}
	if !linearizable(j.calls) {
		why = append(why, fmt.Sprintf("has calls that are not linearizable: %v", j.calls))
	}
	last, result := j.last(), string(j.last().Result)
	if last.Attempt > 1+j.retries {
		why = append(why, fmt.Sprintf("has attempt %d after %d retries", last.Attempt, j.retries))
	}
	if last.State == "failed" && last.Failure == nil {
		why = append(why, "has failed without a reason")
	}
	if last.State == "done" && result != "true" && result != j.newest() {
		why = append(why, fmt.Sprintf("has the result %s, want that of attempt %s", result, j.newest()))
	}
	return why
}

// Jobs are done while nothing happens, and when the node that reads them dies. Some have two branches, and a merge.
func TestJobs(t *testing.T) {
	tier.Slow(t)
	for seed := range uint64(2) {
		for _, why := range runJobs(t, seed, 100, nil, func(r *jobsRun) {
			time.Sleep(3 * time.Second)
			st := r.until("w1", "a reader", func(st api.Status) bool { return len(readers(st)) == 1 })
			reader := st.Pipelines[0].Taps[0].Node
			r.end(reader)
			time.Sleep(4 * time.Second)
			r.begin(reader)
		}) {
			t.Errorf("seed %d: %s", seed, why)
		}
	}
}

// A submit that fails while a node is cut off does not arrive later. By then the job may have been refused elsewhere.
func TestSubmitIsNotLate(t *testing.T) {
	tier.In(t, tier.E2E)
	runJobs(t, 0, 1, nil, func(r *jobsRun) {
		for _, id := range jobNodes {
			lift := r.net.Impose(fault.Cut{}, fault.Scope{From: []string{id}, Both: true})
			_, err := r.nodes[id].Submit(r.ctx, api.Submit{Pipeline: "p", ID: "by-" + id, Doc: []byte(`{}`)})
			time.Sleep(2 * time.Second)
			lift()
			time.Sleep(5 * time.Second)
			if j, unknown := r.any().Wait(r.ctx, "by-"+id); err == nil || unknown == nil {
				t.Errorf("a submit with the error %v makes the job %+v", err, j)
			}
		}
	})
}

// A job has failed if a merge gets nothing of one branch, or of both.
func TestJobLacksABranch(t *testing.T) {
	tier.Slow(t)
	for _, silent := range [][]string{{"a"}, {"a", "b"}} {
		why := runJobs(t, 1, 1, func(r *jobsRun) { r.silent = silent }, func(*jobsRun) {})
		want := "failed in role c, attempt 1: nothing to merge came from " + strings.Join(silent, " and ")
		if len(why) != 1 || !strings.Contains(why[0], want) {
			t.Errorf("without %v: got %q", silent, why)
		}
	}
}
