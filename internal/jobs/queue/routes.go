package queue

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"time"

	"weir/consensus/state"
	"weir/node/api"
)

const (
	// jobWaitMax is how long a call may wait for the end of a job. Who wants to wait longer calls again.
	jobWaitMax = 10 * time.Minute
	// jobWaitGap is how long a node keeps the end of a job for a caller whose wait has run out, and who may call again.
	jobWaitGap = 5 * time.Second
)

// Routes adds the routes for jobs to the table.
func (m *Manager) Routes(t *api.Table) {
	api.Add(t, api.RightSubmit, "POST /v1/pipelines/{pipeline}/jobs", "Submit a job", m.postJob)
	api.Add(t, api.RightSubmit, "POST /v1/pipelines/{pipeline}/jobs/batch", "Submit many jobs", m.postBatch)
	api.AddStream(t, api.RightSubmit, "POST /v1/pipelines/{pipeline}/jobs/retry", "Retry all jobs in a state", m.postBulk(retryAll))
	api.AddStream(t, api.RightSubmit, "POST /v1/pipelines/{pipeline}/jobs/cancel", "Cancel all jobs in a state", m.postBulk(cancelAll))
	api.Add(t, api.RightLook, "GET /v1/jobs", "List jobs", func(ctx context.Context, in *api.PickJobs) (*api.Answer[api.Jobs], error) {
		return api.Reply(m.List(ctx, *in))
	})
	api.Add(t, api.RightRead, "GET /v1/jobs/{job}", "Show a job", func(ctx context.Context, in *jobWait) (*api.Answer[api.Job], error) {
		return api.Reply(m.waitFor(ctx, in.Name(), in.Wait))
	})
	api.Add(t, api.RightSubmit, "DELETE /v1/jobs/{job}", "Cancel a job", func(ctx context.Context, in *api.JobName) (*api.Answer[api.Job], error) {
		return api.Reply(m.Cancel(ctx, in.Name()))
	})
	api.Add(t, api.RightSubmit, "POST /v1/jobs/{job}/retry", "Retry a job", func(ctx context.Context, in *api.JobName) (*api.Answer[api.Job], error) {
		return api.Reply(m.Retry(ctx, in.Name()))
	})
}

// newJob is a document to be submitted.
type newJob struct {
	Pipeline string          `path:"pipeline"`
	ID       string          `query:"id" doc:"the name of the job: what is submitted twice with one name is one job; the default is random"`
	Timeout  api.Duration    `query:"timeout" doc:"how long the job may take, such as 90s; the pipeline has a default"`
	Callback string          `query:"callback" doc:"a URL to which the job is posted when it has ended"`
	Partial  bool            `query:"allow_partial" doc:"merges go on without a branch that failed, and the job is done with what is left"`
	Delay    api.Duration    `query:"delay" doc:"how long the job waits before it may start, such as 1h"`
	At       time.Time       `query:"at" doc:"the time before which the job does not start, as in RFC 3339"`
	Priority int             `query:"priority" doc:"from -1000 to 1000; a higher one starts first"`
	Replace  bool            `query:"replace" doc:"takes the place of a waiting job with this id, or runs an ended one again"`
	RandomID bool            `query:"random_id" doc:"the id is not remembered after the job has left the history"`
	Wait     api.Duration    `query:"wait" doc:"how long the answer may wait for the end of the job, such as 30s; at most 10m"`
	Body     json.RawMessage `doc:"the document: any JSON of up to 64 KiB"`
}

// newJobAnswer has status 202 where the job has not ended.
type newJobAnswer struct {
	Status   int
	Location string `header:"Location" doc:"where the job is shown"`
	Body     api.Job
}

func (m *Manager) postJob(ctx context.Context, in *newJob) (*newJobAnswer, error) {
	id := cmp.Or(in.ID, api.NewJobID())
	defer m.log.Await(in.Pipeline, id)()
	job, err := m.submit(ctx, id, api.Submit{
		Pipeline: in.Pipeline, ID: in.ID, Doc: in.Body, Timeout: in.Timeout.Duration, Callback: in.Callback, AllowPartial: in.Partial,
		Delay: in.Delay.Duration, At: in.At, Priority: in.Priority, Replace: in.Replace, RandomID: in.RandomID,
	})
	switch {
	case err != nil || in.Wait.Duration <= 0:
	case job.Gone:
		err = api.Errorf(http.StatusGone, 1, "job %s already exists (%s at %s), but its result has left the history: --replace runs it again",
			job.ID, job.State, utc(job.EndedMS))
	case !job.Ended():
		existed := job.Existed
		job, err = m.waitFor(ctx, job.Pipeline+"/"+job.ID, in.Wait)
		job.Existed = existed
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

// newJobs is documents to be submitted.
type newJobs struct {
	Pipeline string `path:"pipeline"`
	Keep     bool   `query:"keep" doc:"this node keeps the results for 5 s, even if the history drops them, so that the caller can begin to wait"`
	RandomID bool   `query:"random_id" doc:"the ids are not remembered after their jobs have left the history"`
	Body     api.JobBatch
}

func (m *Manager) postBatch(ctx context.Context, in *newJobs) (*api.Answer[api.JobOutcomes], error) {
	if n := len(in.Body.Jobs); n == 0 || n > api.BatchJobsMax {
		return nil, api.Invalid.Errorf("the batch has %d jobs: send from 1 to %d at once", n, api.BatchJobsMax)
	}
	if _, err := pipelineOf(m.log.State(), in.Pipeline); err != nil {
		return nil, err
	}
	all := make([]api.Submit, len(in.Body.Jobs))
	for i, j := range in.Body.Jobs {
		random := in.RandomID || j.ID == ""
		if in.Keep {
			j.ID = cmp.Or(j.ID, api.NewJobID())
			defer time.AfterFunc(jobWaitGap, m.log.Await(in.Pipeline, j.ID))
		}
		all[i] = api.Submit{
			Pipeline: in.Pipeline, ID: j.ID, Doc: j.Doc, Timeout: j.Timeout.Duration, Callback: j.Callback, AllowPartial: j.AllowPartial,
			Delay: j.Delay.Duration, At: j.At, Priority: j.Priority, Replace: j.Replace, RandomID: random,
		}
	}
	jobs, errs := m.SubmitAll(ctx, all)
	outcomes := make([]api.JobOutcome, len(all))
	for i := range all {
		if ctx.Err() != nil && errors.Is(errs[i], context.Cause(ctx)) {
			errs[i] = api.ErrLeft
		}
		outcomes[i] = api.OutcomeOf(jobs[i], errs[i])
	}
	return api.Reply(api.JobOutcomes{Outcomes: outcomes}, nil)
}

// jobsInState names all jobs of a pipeline that are in a state.
type jobsInState struct {
	Pipeline string `path:"pipeline"`
	State    string `query:"state" required:"true" doc:"scheduled, or a state of ended jobs for retry, or accepted or running for cancel"`
}

func (m *Manager) postBulk(b bulk) func(context.Context, *jobsInState, func(...api.JobsChanged) error) error {
	return func(ctx context.Context, in *jobsInState, tell func(...api.JobsChanged) error) error {
		_, err := m.changeAll(ctx, b, in.Pipeline, in.State, tell)
		return err
	}
}

// jobWait names a job whose end may be waited for.
type jobWait struct {
	api.JobName
	Wait api.Duration `query:"wait" doc:"how long the answer may wait for the end of the job, such as 30s; at most 10m"`
}

// waitFor is Wait, but for a job that has not ended after some time it returns the job as it is.
func (m *Manager) waitFor(ctx context.Context, name string, wait api.Duration) (api.Job, error) {
	waiting, cancel := context.WithTimeout(ctx, min(wait.Duration, jobWaitMax))
	defer cancel()
	release := m.log.Await(splitJob(name))
	found, err := m.Wait(waiting, name)
	if errors.Is(err, context.DeadlineExceeded) {
		err = nil
		time.AfterFunc(jobWaitGap, release)
	} else {
		release()
	}
	if err != nil || found.State != string(state.JobAccepted) || wait.Duration > 0 { // who waits for the end has no use for more
		return found, err
	}
	running, _ := m.askRunning(ctx)
	return withRunning(found, running[jobKey{found.Pipeline, found.ID}]), nil
}
