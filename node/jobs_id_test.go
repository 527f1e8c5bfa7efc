package node

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"weir/internal/formatversion"
	"weir/node/api"
)

// submitEverywhere submits a job twice at every node, all concurrently, and returns how many submissions created the
// job.
func (c *testCluster) submitEverywhere(j api.Submit) (created int) {
	nodes := slices.Concat(c.nodes, c.nodes)
	jobs, errs := make([]api.Job, len(nodes)), make([]error, len(nodes))
	var group sync.WaitGroup
	for i, n := range nodes {
		group.Go(func() { jobs[i], errs[i] = n.Submit(c.ctx, j) })
	}
	group.Wait()
	c.must(errors.Join(errs...))
	for _, job := range jobs {
		if job.Existed == nil {
			created++
		}
	}
	return created
}

func TestSubmitReportsExistingJob(t *testing.T) {
	withCluster(t, "in -> w -> out", func(t *testing.T, c *testCluster) {
		s := new(startLog)
		w := s.newWorker("w", 50, time.Second, nil)
		n := c.startJobPipeline(w, w)
		submit := func(j api.Submit) api.Job {
			t.Helper()
			job, err := c.nodes[2].Submit(c.ctx, j)
			c.must(err)
			return job
		}
		finish := func(job api.Job) {
			_, err := c.nodes[2].Wait(c.ctx, job.ID)
			c.must(err)
		}
		finish(submit(api.Submit{Pipeline: "p", ID: "random", Doc: []byte("0"), RandomID: true}))
		if rules := n.consensus.State().FeatureVersion; rules != formatversion.Backlogs {
			t.Errorf("a random ID has raised the rules to %d", rules)
		}

		plain := api.Submit{Pipeline: "p", ID: "a", Doc: []byte("1"), Delay: time.Hour}
		moving := api.Submit{Pipeline: "p", ID: "b", Doc: []byte("2"), Delay: time.Hour, Replace: true}
		for _, j := range []api.Submit{plain, moving} {
			if created := c.submitEverywhere(j); created != 1 {
				t.Errorf("%d submits have created job %s", created, j.ID)
			}
		}
		replacing := api.Submit{Pipeline: "p", ID: "a", Doc: plain.Doc, Replace: true}
		waiting := submit(plain)
		moved := submit(replacing)
		if want := (api.ExistingJob{State: "scheduled", TimeMS: waiting.AtMS, Replaced: true}); *moved.Existed != want || moved.Attempt != 1 {
			t.Errorf("attempt %d has replaced %+v, want %+v", moved.Attempt, moved.Existed, want)
		}

		time.Sleep(500 * time.Millisecond) // Time is virtual.
		if got := submit(plain).Existed; got.State != api.JobRunning || got.Replaced {
			t.Errorf("a repeat finds %+v, want a running job", got)
		}
		_, err := n.Submit(c.ctx, replacing)
		if !strings.Contains(fmt.Sprint(err), "is running") {
			t.Errorf("replacing a running job: %v", err)
		}
		finish(moved)

		others, errs := n.SubmitAll(c.ctx, slices.Repeat([]api.Submit{{Pipeline: "p", Doc: []byte("0")}}, 250))
		c.must(errors.Join(errs...))
		finish(others[len(others)-1])
		if got := submit(plain); !got.Gone || got.Existed.State != "done" || got.Result != nil {
			t.Errorf("a late repeat gives %+v", got)
		}
		for name, want := range map[string]int{"a": 410, "p/a": 410, "other/a": 404, "random": 404} {
			askedAt := time.Now()
			_, err := n.Wait(c.ctx, name)
			if e, _ := errors.AsType[*api.Error](err); e == nil || e.Status != want || e.Exit != 2 || want == 410 && time.Since(askedAt) > 0 {
				t.Errorf("job %s: got %v after %v, want status %d", name, err, time.Since(askedAt), want)
			}
		}
		again := submit(replacing)
		finish(again)
		runs := len(slices.DeleteFunc(s.all(), func(doc string) bool { return doc != "1" }))
		if runs != 2 || again.Attempt != 2 {
			t.Errorf("the job has run %d times, and is in attempt %d, want 2", runs, again.Attempt)
		}
	})
}
