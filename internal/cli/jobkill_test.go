package cli

import (
	"context"
	"database/sql"
	"encoding/json"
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

// submit has a node accept a job, and tries again while the node is away.
func (n *started) submit(ctx context.Context, id, doc string) (api.Job, error) {
	cfg := submitConfig{Submit: api.Submit{Pipeline: "jobs", ID: id, Doc: json.RawMessage(doc)}}
	return cfg.submit(ctx, (&jobNode{addr: "unix:" + n.socket()}).persist)
}

// jobLoad is 100 jobs a second, and how long each took.
type jobLoad struct {
	*hand
	jobs  sync.WaitGroup
	begun atomic.Int64
	open  sync.Map // by id

	mu   sync.Mutex
	took []jobTime
}

type jobTime struct{ began, ended time.Time }

// run submits jobs until ctx is done, each through the next node.
func (l *jobLoad) run(ctx context.Context) {
	const rate = 100
	tick := time.NewTicker(time.Second / rate)
	defer tick.Stop()
	for id := 0; ctx.Err() == nil; id++ {
		<-tick.C
		l.open.Store(int64(id), true)
		l.begun.Add(1)
		l.jobs.Go(func() { l.one(id) }) // ended by the end of the job
	}
}

// one submits a job, and waits for its result. When its node is dead it asks the next one, as weir submit does without --addr.
func (l *jobLoad) one(id int) {
	defer l.open.Delete(int64(id))
	ctx, at, began := l.t.Context(), id%len(l.nodes), time.Now()
	persist := func(ctx context.Context, route string, body, out any) error {
		for ; ; time.Sleep(jobAgain) { // between two tries
			err := api.Do(ctx, "unix:"+l.nodes[at].socket(), route, body, out)
			if _, dead := errors.AsType[*api.UnreachableError](err); dead {
				at = (at + 1) % len(l.nodes)
			} else if refused, _ := errors.AsType[*api.Error](err); refused == nil || refused.Status != http.StatusServiceUnavailable {
				return err
			}
		}
	}
	cfg := submitConfig{Submit: api.Submit{Pipeline: "jobs", ID: fmt.Sprint("job-", id), Doc: []byte(`{"the":"same"}`)}}
	job, err := cfg.submit(ctx, persist)
	for err == nil && !job.Ended() {
		err = persist(ctx, "GET /v1/jobs/"+cfg.ID+"?wait=10s", nil, &job)
	}
	if ctx.Err() == nil && (err != nil || job.State != "done" || string(job.Result) != `"done"`) {
		l.t.Errorf("job-%d by %s: %v; %+v, result %s", id, l.nodes[at].name, err, job, job.Result)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.took = append(l.took, jobTime{began, time.Now()})
}

// endedBelow reports whether the first n jobs have ended.
func (l *jobLoad) endedBelow(n int64) bool {
	for id := range l.open.Range {
		if id.(int64) < n {
			return false
		}
	}
	return true
}

// slowest returns the longest time of a job that was open at some moment from one time to another.
func (l *jobLoad) slowest(from, to time.Time) (most time.Duration) {
	for _, j := range l.took {
		if j.began.Before(to) && j.ended.After(from) {
			most = max(most, j.ended.Sub(j.began))
		}
	}
	return most
}

// jobVictims are the nodes that TestJobsKilled kills at once, and what it waits for before it starts them again.
var jobVictims = []struct {
	name  string
	kill  func(h *hand, reader, leader *started) []*started
	until func(before, now api.Status) bool // nil: without them nothing goes on
}{
	{"the reader", func(_ *hand, reader, _ *started) []*started { return []*started{reader} }, func(before, now api.Status) bool {
		return now.Quorum && readerOf(now) != "" && readerOf(now) != readerOf(before)
	}},
	{"the leader", func(_ *hand, _, leader *started) []*started { return []*started{leader} }, func(before, now api.Status) bool {
		return now.Quorum && now.Term > before.Term
	}},
	{"both", func(_ *hand, reader, leader *started) []*started { return slices.Compact([]*started{reader, leader}) }, nil}, // one node may be both
	{"all nodes", func(h *hand, _, _ *started) []*started { return h.nodes }, nil},
}

// readerOf returns the node that reads the jobs of the only pipeline; "": none, or nobody knows.
func readerOf(st api.Status) string {
	if len(st.Pipelines) != 1 || len(st.Pipelines[0].Taps) != 1 {
		return ""
	}
	return st.Pipelines[0].Taps[0].Node
}

// TestJobsKilled submits 100 jobs a second, and kills -9 in turn the node that reads them, the leader, both, and all nodes. Each job ends
// once, with its result, and its row is in the table once.
func TestJobsKilled(t *testing.T) {
	tier.In(t, tier.E2E, tier.Soak, tier.Figures)
	const all = "accept work answer effects"
	h := newHand(t, `
pipeline: jobs
graph: accept -> work -> answer, effects
roles:
  accept:  {tap: jobs}
  work:    {exec: [sed, -u, 's/.*/"done"/'], mode: line}
  answer:  {sink: result}
  effects: {sink: {sqlite: {file: effects.db, table: effects, columns: {job: header:weir-job}}}}
`, "n1="+all, "n2="+all, "n3="+all)
	for _, n := range h.nodes {
		n.start()
	}
	ready := func(st api.Status) bool { return votes(3)(st) && readerOf(st) != "" }
	h.until("three voters and a reader", ready)

	load := &jobLoad{hand: h}
	submitting, stop := context.WithCancel(t.Context())
	defer stop()
	t.Cleanup(load.jobs.Wait)
	load.jobs.Go(func() { load.run(submitting) }) // ended by stop
	harmed := make([][]jobTime, len(jobVictims))  // from each kill until all was well again
	for kill := range *jobKills * len(jobVictims) {
		v := jobVictims[kill%len(jobVictims)]
		before := h.until("three voters and a reader", ready)
		victims := v.kill(h, h.place(readerOf(before)), h.place(before.Leader))
		killed := time.Now()
		h.kill(victims...)
		if v.until != nil {
			h.until("life without "+v.name, func(now api.Status) bool { return v.until(before, now) })
		}
		for _, n := range victims {
			n.start()
		}
		h.until("three voters and a reader", ready)
		harmed[kill%len(jobVictims)] = append(harmed[kill%len(jobVictims)], jobTime{killed, time.Now()})
		back := load.begun.Load() // the next kill must not hit the jobs that this one has delayed
		h.until("the end of the delayed jobs", func(api.Status) bool { return load.endedBelow(back) })
	}
	stop()
	load.jobs.Wait()

	db, err := sql.Open("sqlite", h.path("effects.db"))
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	var rows, distinct int
	if err := db.QueryRow("SELECT count(job), count(DISTINCT job) FROM effects").Scan(&rows, &distinct); err != nil {
		t.Fatal(err)
	}
	if rows != len(load.took) || distinct != rows {
		t.Errorf("%d jobs have %d rows, of %d jobs", len(load.took), rows, distinct)
	}
	for i, v := range jobVictims {
		var slowest []time.Duration
		for _, k := range harmed[i] {
			slowest = append(slowest, load.slowest(k.began, k.ended).Round(time.Millisecond))
		}
		slices.Sort(slowest)
		t.Logf("%s killed %d times, the slowest job: p50 %v, at most %v", v.name, len(slowest), slowest[len(slowest)/2], slowest[len(slowest)-1])
		tier.AtMost(t, "the slowest job after a kill of "+v.name, slowest[len(slowest)-1], 6*time.Second)
	}
	t.Logf("%d jobs, each done once", rows)
}

// A program that works on a job goes on when the voters are gone. Its result waits for them, and nobody accepts other jobs meanwhile.
func TestJobWithoutAQuorum(t *testing.T) {
	tier.In(t, tier.E2E, tier.Figures)
	h := newHand(t, `
pipeline: jobs
graph: accept -> work -> answer
roles:
  accept: {tap: jobs}
  work:   {sh: 'read -r l; echo began >>runs; until [ -e go ]; do sleep 0.05; done; echo ended >>runs; echo "$l"'}
  answer: {sink: result}
`, "v1", "v2", "v3", "r=accept answer", "w=work")
	h.startVotersFirst(h.nodes)
	h.until("three voters without roles", func(st api.Status) bool { return spareVoters(st) && readerOf(st) == "r" })
	reader := h.place("r")
	job, err := reader.submit(t.Context(), "", "1")
	if err != nil {
		t.Fatal(err)
	}
	runs := func(want string) {
		h.until("a program that "+want, func(api.Status) bool {
			b, _ := os.ReadFile(h.path("runs")) // none so far: as good as empty
			return strings.Join(strings.Fields(string(b)), " ") == want
		})
	}
	runs("began")
	h.kill(h.nodes[:2]...)
	h.until("no quorum", func(st api.Status) bool { return !st.Quorum })
	h.until("a reader that knows of both deaths", func(api.Status) bool {
		err := api.Do(t.Context(), "unix:"+reader.socket(), "POST /v1/pipelines/jobs/jobs", 2, nil)
		if !strings.HasPrefix(fmt.Sprint(err), "there is no leader") {
			t.Fatalf("another job: %v", err)
		}
		return strings.Contains(err.Error(), "1/3 voters")
	})
	fastest := time.Hour // others use the machine too
	for range 10 {
		began := time.Now()
		err := api.Do(t.Context(), "unix:"+reader.socket(), "POST /v1/pipelines/jobs/jobs", 2, nil)
		if err == nil || !strings.Contains(err.Error(), "NO QUORUM (1/3 voters)") {
			t.Fatalf("another job: %v", err)
		}
		fastest = min(fastest, time.Since(began))
	}
	tier.AtMost(t, "the fastest refusal of a job", fastest, 100*time.Millisecond)
	touch(t, h.path("go"))
	runs("began ended")
	h.nodes[0].start()
	if job, err = (&jobNode{addr: "unix:" + reader.socket()}).await(t.Context(), job); err != nil || string(job.Result) != "1" {
		t.Errorf("%v: %+v", err, job)
	}
	runs("began ended")
}

// TestJobsBusy fills a pipeline that nobody works on. It refuses the next job at once, also after all nodes were killed, and does those
// that it has accepted.
func TestJobsBusy(t *testing.T) {
	tier.In(t, tier.E2E, tier.Figures)
	h := newHand(t, `
pipeline: jobs
graph: accept -> work -> answer
roles:
  accept: {tap: {jobs: {max: 10}}}
  work:   {exec: [cat]}
  answer: {sink: result}
`, "n1=accept answer", "n2=accept answer", "n3=accept answer", "w=work")
	voters, worker := h.nodes[:3], h.nodes[3]
	for _, n := range voters {
		n.start()
	}
	h.until("three voters", votes(3))
	var jobs []api.Job
	for i := range 10 {
		job, err := h.nodes[i%3].submit(t.Context(), fmt.Sprint("job-", i), "1")
		if err != nil {
			t.Fatal(err)
		}
		jobs = append(jobs, job)
	}
	for range 2 {
		fastest := time.Hour // others use the machine too
		for range 10 {
			began := time.Now()
			err := api.Do(t.Context(), "unix:"+h.nodes[1].socket(), "POST /v1/pipelines/jobs/jobs", 1, nil)
			if fmt.Sprint(err) != api.ErrBusy.Error() {
				t.Fatalf("another job: %v", err)
			}
			fastest = min(fastest, time.Since(began))
		}
		tier.AtMost(t, "the fastest refusal of a job", fastest, 100*time.Millisecond)
		h.kill(voters...)
		for _, n := range voters {
			n.start()
		}
		h.until("three voters", votes(3))
	}
	worker.start()
	for _, job := range jobs {
		if done, err := (&jobNode{addr: "unix:" + h.nodes[0].socket()}).await(t.Context(), job); err != nil || done.State != "done" {
			t.Errorf("%v: %+v", err, done)
		}
	}
	var list api.Jobs
	if err := call(t.Context(), "unix:"+h.nodes[0].socket(), "GET /v1/jobs?limit=100", nil, &list); err != nil || len(list.Jobs) != 10 {
		t.Errorf("%v: there are %d jobs", err, len(list.Jobs))
	}
}
