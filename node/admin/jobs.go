package admin

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"slices"
	"strings"
	"time"

	"weir/consensus"
	"weir/internal/jsonl"
	"weir/node/api"
	"weir/node/names"
	"weir/topology"
)

const (
	// jobWaitMax is how long a call may wait for the end of a job. Who wants to wait longer calls again.
	jobWaitMax = 10 * time.Minute
	// jobWaitGap is how long a node keeps the end of a job for a caller whose wait has run out, and who may call again.
	jobWaitGap = 5 * time.Second
	// jobsMax is the most jobs that a list has.
	jobsMax = 1000
	// probesMax is how many calls ask the log for an unknown job at once. Each takes a stream to the leader, as a submit does.
	probesMax = 8
	// probeWait is how long such a call waits for its turn.
	probeWait = 5 * time.Second
)

// changeJob proposes a command about a job. It returns the job as this node then has it.
func (a *Admin) changeJob(ctx context.Context, c consensus.Command, id string, shown func(*consensus.Job) bool) (api.Job, error) {
	defer a.cfg.Consensus.Await(c.Name, id)()
	var job *consensus.Job
	err := a.propose(ctx, c, func(s *consensus.State) bool {
		job = a.awaitedJob(s, c.Name, id)
		return job != nil && shown(job)
	})
	switch {
	case err != nil:
		return api.Job{}, err
	case job == nil || !shown(job):
		return api.Job{}, api.Unavailable.Errorf(
			"the leader has the request, but this node does not know the outcome yet: see weir jobs show %s", id)
	}
	return jobOf(c.Name, job, true), nil
}

// Wait returns a job, named "ID" or "PIPELINE/ID", when it has ended. When ctx is done first, it returns the job as it is, and the cause.
func (a *Admin) Wait(ctx context.Context, name string) (api.Job, error) {
	pipeline, job, err := a.knownJob(ctx, name)
	if err != nil {
		return api.Job{}, err
	}
	defer a.cfg.Consensus.Await(pipeline, job.ID)()
	for job.State == consensus.JobAccepted {
		changed := a.cfg.Consensus.Moved()
		s := a.cfg.Consensus.State()
		p, _ := s.Pipeline(pipeline)
		open := p.Jobs.OpenAt(job.Number) // the usual case, and fast: many may wait
		switch {
		case open == nil: // it has ended, or a recovery of the log has given it another number
			if job = a.awaitedJob(s, pipeline, job.ID); job == nil {
				return api.Job{}, noJob(name)
			}
			continue
		case ctx.Err() != nil:
			return jobOf(pipeline, open, true), context.Cause(ctx)
		case p.Failed != nil:
			return api.Job{}, api.Conflict.Errorf(
				"job %s waits until pipeline %s is applied again: the pipeline has failed: %s", job.ID, pipeline, p.Failed.Reason)
		}
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
	return jobOf(pipeline, job, true), nil
}

// knownJob finds a job by "ID" or "PIPELINE/ID". It waits a moment for an unknown one, which another node may have accepted just now.
func (a *Admin) knownJob(ctx context.Context, name string) (pipeline string, job *consensus.Job, err error) {
	ctx, cancel := context.WithTimeout(ctx, showWait)
	defer cancel()
	of, id := splitJob(name)
	for {
		changed := a.cfg.Consensus.Moved()
		if pipeline, job, err = pickJob(a.cfg.Consensus.State(), name); job != nil || err != nil {
			return pipeline, job, err
		}
		switch job := a.cfg.Consensus.Awaited(of, id); {
		case job != nil:
			return of, job, nil
		case !a.cfg.Consensus.Quorum():
			return "", nil, a.leaderless() // the leader may know the job
		case ctx.Err() != nil:
			return a.probeJob(context.WithoutCancel(ctx), name)
		}
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
}

// probeJob asks the log for a job that this node does not have. A node may lag by seconds after a restart.
func (a *Admin) probeJob(ctx context.Context, name string) (pipeline string, job *consensus.Job, err error) {
	select {
	case a.probes <- struct{}{}:
		defer func() { <-a.probes }()
	case <-time.After(probeWait):
		return "", nil, api.Unavailable.Errorf("too many ask this node for jobs that it does not know: try again")
	}
	of, id := splitJob(name)
	switch refusal := a.propose(ctx, consensus.Probe(of, id), func(s *consensus.State) bool {
		pipeline, job, err = pickJob(s, name)
		return job != nil || err != nil
	}); {
	case errors.Is(refusal, api.ErrBusy):
		err = noJob(name)
	case refusal != nil:
		err = refusal
	case job == nil && err == nil:
		err = api.Unavailable.Errorf("this node lags, and does not have job %s yet: try again", name)
	}
	return pipeline, job, err
}

// awaitedJob returns a job, or nil. It also finds an awaited job that the history has dropped.
func (a *Admin) awaitedJob(s *consensus.State, pipeline, id string) *consensus.Job {
	return cmp.Or(findJob(s, pipeline, id), a.cfg.Consensus.Awaited(pipeline, id))
}

// newJob is a document to be submitted.
type newJob struct {
	Pipeline string          `path:"pipeline"`
	ID       string          `query:"id" doc:"the name of the job: what is submitted twice with one name is one job; the default is random"`
	Timeout  api.Duration    `query:"timeout" doc:"how long the job may take, such as 90s; the pipeline has a default"`
	Callback string          `query:"callback" doc:"a URL to which the job is posted when it has ended"`
	Partial  bool            `query:"allow_partial" doc:"merges go on without a branch that failed, and the job is done with what is left"`
	Wait     api.Duration    `query:"wait" doc:"how long the answer may wait for the end of the job, such as 30s; at most 10m"`
	Body     json.RawMessage `doc:"the document: any JSON of up to 64 KiB"`
}

// newJobAnswer has status 202 where the job has not ended.
type newJobAnswer struct {
	Status   int
	Location string `header:"Location" doc:"where the job is shown"`
	Body     api.Job
}

func (a *Admin) postJob(ctx context.Context, in *newJob) (*newJobAnswer, error) {
	id := cmp.Or(in.ID, api.NewJobID())
	defer a.cfg.Consensus.Await(in.Pipeline, id)()
	job, err := a.submit(ctx, id, api.Submit{
		Pipeline: in.Pipeline, ID: in.ID, Doc: in.Body, Timeout: in.Timeout.Duration, Callback: in.Callback, AllowPartial: in.Partial,
	})
	if err == nil && !job.Ended() && in.Wait.Duration > 0 {
		job, err = a.waitFor(ctx, job.Pipeline+"/"+job.ID, in.Wait)
	}
	if err != nil {
		return nil, err
	}
	out := &newJobAnswer{Status: http.StatusOK, Location: api.Path("/v1/jobs/%s?pipeline=%s", job.ID, job.Pipeline), Body: job}
	if !job.Ended() {
		out.Status = http.StatusAccepted
	}
	return out, nil
}

// jobWait names a job whose end may be waited for.
type jobWait struct {
	api.JobName
	Wait api.Duration `query:"wait" doc:"how long the answer may wait for the end of the job, such as 30s; at most 10m"`
}

// waitFor is Wait, but for a job that has not ended after some time it returns the job as it is.
func (a *Admin) waitFor(ctx context.Context, name string, wait api.Duration) (api.Job, error) {
	waiting, cancel := context.WithTimeout(ctx, min(wait.Duration, jobWaitMax))
	defer cancel()
	release := a.cfg.Consensus.Await(splitJob(name))
	found, err := a.Wait(waiting, name)
	if errors.Is(err, context.DeadlineExceeded) {
		err = nil
		time.AfterFunc(jobWaitGap, release)
	} else {
		release()
	}
	if err != nil || wait.Duration > 0 { // who waits for the end has no use for more
		return found, err
	}
	one := []api.Job{found}
	a.showWork(ctx, one)
	return one[0], nil
}

// listJobs lists jobs without their documents and results.
func (a *Admin) listJobs(ctx context.Context, p api.PickJobs) (api.Jobs, error) {
	s := a.cfg.Consensus.State()
	if p.Pipeline != "" {
		if _, _, err := jobsOf(s, p.Pipeline); err != nil {
			return api.Jobs{}, err
		}
	}
	found := []api.Job{}
	for _, pipeline := range s.Pipelines {
		if pipeline.Jobs == nil || p.Pipeline != "" && pipeline.Name != p.Pipeline {
			continue
		}
		for _, job := range pipeline.Jobs.All() {
			found = append(found, jobOf(pipeline.Name, job, false))
		}
	}
	a.showWork(ctx, found)
	if p.State != "" {
		found = slices.DeleteFunc(found, func(job api.Job) bool { return job.State != p.State })
	}
	slices.SortStableFunc(found, func(a, b api.Job) int { return cmp.Compare(b.AcceptedMS, a.AcceptedMS) })
	n := min(len(found), max(p.Limit, 1), jobsMax)
	return api.Jobs{Jobs: found[:n], More: len(found) - n}, nil
}

// Retry has a pipeline work once more on a job that has ended, named "ID" or "PIPELINE/ID".
func (a *Admin) Retry(ctx context.Context, name string) (api.Job, error) {
	pipeline, job, err := a.knownJob(ctx, name)
	if err != nil {
		return api.Job{}, err
	}
	if job.State == consensus.JobAccepted {
		return api.Job{}, api.Conflict.Errorf("job %s has not ended: weir jobs cancel %s first", job.ID, name)
	}
	again := func(now *consensus.Job) bool { return now.Number > job.Number }
	return a.changeJob(ctx, consensus.Retry(pipeline, job.ID, job.Number, time.Now().UnixMilli()), job.ID, again)
}

// Cancel ends a job, named "ID" or "PIPELINE/ID". What comes of the job later is dropped.
func (a *Admin) Cancel(ctx context.Context, name string) (api.Job, error) {
	pipeline, job, err := a.knownJob(ctx, name)
	if err != nil {
		return api.Job{}, err
	}
	if job.State != consensus.JobAccepted {
		return api.Job{}, endedBefore(job.ID, string(job.State))
	}
	news := consensus.News{Number: job.Number, Ended: consensus.JobCancelled, AtMS: time.Now().UnixMilli()}
	ended := func(now *consensus.Job) bool { return now.Number > job.Number || now.State != consensus.JobAccepted }
	now, err := a.changeJob(ctx, consensus.Tell(pipeline, news), job.ID, ended)
	if err == nil && now.State != string(consensus.JobCancelled) {
		return api.Job{}, endedBefore(now.ID, now.State)
	}
	return now, err
}

func endedBefore(id, state string) error {
	return api.Conflict.Errorf("job %s has ended before: %s", id, state)
}

func noJob(name string) error {
	return api.NotFound.Errorf("there is no job %s, or it ended long ago: weir jobs lists those that are kept", name)
}

// jobsOf returns a pipeline that takes jobs, and their limits.
func jobsOf(s *consensus.State, name string) (p consensus.Pipeline, limits *topology.Jobs, err error) {
	if err := names.Check(s, name); err != nil {
		return p, nil, err
	}
	p, _ = s.Pipeline(name)
	for _, r := range p.Roles {
		if r.Jobs != nil {
			return p, r.Jobs, nil
		}
	}
	return p, nil, api.Misplaced.Errorf("pipeline %s takes no jobs: no role of it has tap: jobs", name)
}

// findJob returns a job, or nil.
func findJob(s *consensus.State, pipeline, id string) *consensus.Job {
	p, _ := s.Pipeline(pipeline)
	return p.Jobs.Find(id)
}

// splitJob splits "ID" or "PIPELINE/ID".
func splitJob(name string) (pipeline, id string) {
	if pipeline, id, named := strings.Cut(name, "/"); named {
		return pipeline, id
	}
	return "", name
}

// pickJob finds a job by "ID" or "PIPELINE/ID"; nil: the State has none.
func pickJob(s *consensus.State, name string) (pipeline string, job *consensus.Job, err error) {
	of, id := splitJob(name)
	for _, p := range s.Pipelines {
		found := p.Jobs.Find(id)
		switch {
		case found == nil || of != "" && p.Name != of:
		case job != nil:
			return "", nil, api.Misplaced.Errorf("pipelines %s and %s both have a job %s: choose %[1]s/%[3]s or %[2]s/%[3]s",
				pipeline, p.Name, id)
		default:
			pipeline, job = p.Name, found
		}
	}
	return pipeline, job, nil
}

// jobOf is a job as people see it. Unless it is whole, it has only names and figures: a list needs no token.
func jobOf(pipeline string, j *consensus.Job, whole bool) api.Job {
	out := api.Job{
		ID: j.ID, Pipeline: pipeline, State: string(j.State), Attempt: j.Attempt, AcceptedMS: j.AcceptedMS, EndedMS: j.EndedMS,
		Partial: j.State == consensus.JobDone && j.Failure != nil, Skipped: j.Skipped,
	}
	if f := j.Failure; f != nil {
		out.Failure = &api.JobFailure{Role: f.Role, Node: f.Node, Attempts: f.Attempts}
		if whole {
			out.Failure.Reason, out.Failure.Stderr = f.Reason, f.Stderr
		}
	}
	if whole {
		out.Doc, out.Callback, out.Called = jsonl.Strict(j.Doc), j.Callback, j.Called
		for _, s := range j.Steps {
			out.Steps = append(out.Steps, api.JobStep(s))
		}
		if j.State == consensus.JobDone {
			out.Result = jsonl.Strict(resultOf(j.Results))
		}
	}
	return out
}

// resultOf is one result, an array of several, or null.
func resultOf(results []consensus.JobResult) json.RawMessage {
	switch len(results) {
	case 0:
		return json.RawMessage("null")
	case 1:
		return results[0].Body
	}
	var bodies [][]byte
	for _, r := range results {
		bodies = append(bodies, r.Body)
	}
	return slices.Concat([]byte("["), bytes.Join(bodies, []byte(",")), []byte("]"))
}
