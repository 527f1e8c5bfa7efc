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
	// maxLongPoll is the longest that one request may wait for a job to end. A client that wants to wait longer polls again.
	maxLongPoll = 10 * time.Minute
	// repollGracePeriod is how long this node keeps retaining a job's outcome after a request has returned, to cover the gap
	// until the client's next poll.
	//
	// The cluster keeps only a bounded history of ended jobs, so a job can end and be evicted before its client sees the
	// outcome. To prevent that, the handlers below call Await on the Raft log (m.log). Await does not block: it makes this
	// node retain the job's outcome until the function that it returns is called.
	repollGracePeriod = 5 * time.Second
)

// Routes adds the HTTP endpoints that submit, list, show, retry and cancel jobs to the API table. The handlers in this
// file only translate between HTTP and the methods of Manager. Each endpoint names the permission that it requires:
// RightLook shows no user data and needs no access token, while RightRead shows the contents of jobs.
func (m *Manager) Routes(t *api.Table) {
	api.Add(t, api.RightSubmit, "POST /v1/pipelines/{pipeline}/jobs", "Submit a job", m.handleSubmit)
	api.Add(t, api.RightSubmit, "POST /v1/pipelines/{pipeline}/jobs/batch", "Submit many jobs", m.handleBatch)
	api.AddStream(t, api.RightSubmit, "POST /v1/pipelines/{pipeline}/jobs/retry", "Retry all jobs in a state", m.bulkHandler(bulkRetry))
	api.AddStream(t, api.RightSubmit, "POST /v1/pipelines/{pipeline}/jobs/cancel", "Cancel all jobs in a state", m.bulkHandler(bulkCancel))
	api.Add(t, api.RightLook, "GET /v1/jobs", "List jobs", func(ctx context.Context, in *listRequest) (*api.Answer[api.Jobs], error) {
		list, err := m.List(ctx, in.PickJobs)
		if in.Evicted { // Read these after the page, so that a job which is evicted in between is in one of the two.
			list.EvictedFailures = evictedFailures(m.log.State(), in.Pipeline)
		}
		return api.Reply(list, err)
	})
	api.Add(t, api.RightRead, "GET /v1/jobs/{job}", "Show a job", func(ctx context.Context, in *getJobRequest) (*api.Answer[api.Job], error) {
		return api.Reply(m.longPoll(ctx, in.Name(), in.Wait))
	})
	api.Add(t, api.RightSubmit, "DELETE /v1/jobs/{job}", "Cancel a job", func(ctx context.Context, in *api.JobName) (*api.Answer[api.Job], error) {
		return api.Reply(m.Cancel(ctx, in.Name()))
	})
	api.Add(t, api.RightSubmit, "POST /v1/jobs/{job}/retry", "Retry a job", func(ctx context.Context, in *api.JobName) (*api.Answer[api.Job], error) {
		return api.Reply(m.Retry(ctx, in.Name()))
	})
}

// listRequest is the request for a page of jobs.
type listRequest struct {
	api.PickJobs
	Evicted bool `query:"evicted" doc:"also give evicted_failures"`
}

// submitRequest is the request to submit one job.
type submitRequest struct {
	Pipeline string          `path:"pipeline"`
	ID       string          `query:"id" doc:"the name of the job: submitting the same name twice creates one job; the default is random"`
	Timeout  api.Duration    `query:"timeout" doc:"how long the job may take, such as 90s; the pipeline has a default"`
	Callback string          `query:"callback" doc:"a URL to which the job is posted when it has ended"`
	Partial  bool            `query:"allow_partial" doc:"merges continue without a branch that failed, and the job is done with what is left"`
	Delay    api.Duration    `query:"delay" doc:"how long the job waits before it may start, such as 1h"`
	At       time.Time       `query:"at" doc:"the time before which the job does not start, as in RFC 3339"`
	Priority int             `query:"priority" doc:"from -1000 to 1000; a higher one starts first"`
	Replace  bool            `query:"replace" doc:"replaces a waiting job with this id, or runs a finished one again"`
	RandomID bool            `query:"random_id" doc:"the id is not remembered after the job has left the history"`
	Wait     api.Duration    `query:"wait" doc:"how long to wait for the job to finish, such as 30s; at most 10m"`
	Body     json.RawMessage `doc:"the document: any JSON of up to 64 KiB"`
}

// submitResponse is the response to a submitRequest. Its status is 202 if the job has not ended yet.
type submitResponse struct {
	Status   int
	Location string `header:"Location" doc:"where the job is shown"`
	Body     api.Job
}

// handleSubmit submits one job, and optionally waits for it to end.
func (m *Manager) handleSubmit(ctx context.Context, in *submitRequest) (*submitResponse, error) {
	id := cmp.Or(in.ID, api.NewJobID())
	// Retain the job's outcome for the duration of the request, even if the job leaves the history immediately.
	defer m.log.Await(in.Pipeline, id)()
	job, err := m.submitWithID(ctx, id, api.Submit{
		Pipeline: in.Pipeline, ID: in.ID, Doc: in.Body, Timeout: in.Timeout.Duration, Callback: in.Callback, AllowPartial: in.Partial,
		Delay: in.Delay.Duration, At: in.At, Priority: in.Priority, Replace: in.Replace, RandomID: in.RandomID,
	})
	switch {
	case err != nil || in.Wait.Duration <= 0:
	case job.Gone: // A job with this ID has already ended, and its result has been evicted from the history.
		// The 1 is the exit code for a command-line client.
		err = api.Errorf(http.StatusGone, 1, "job %s already exists (%s at %s), but its result has left the history: --replace runs it again",
			job.ID, job.State, formatUTC(job.EndedMS))
	case !job.Ended():
		// Existed tells the client that a job with this ID was already there. Only the submission sets it, so carry it over.
		existed := job.Existed
		job, err = m.longPoll(ctx, job.Pipeline+"/"+job.ID, in.Wait)
		job.Existed = existed
	}
	if err != nil {
		return nil, err
	}
	out := &submitResponse{Status: http.StatusOK, Location: api.Path("/v1/jobs/%s?pipeline=%s", job.ID, job.Pipeline), Body: job}
	if !job.Ended() {
		out.Status = http.StatusAccepted
	}
	return out, nil
}

// batchRequest is the request to submit several jobs.
type batchRequest struct {
	Pipeline string `path:"pipeline"`
	Keep     bool   `query:"keep" doc:"this node keeps the results for 5 s, even if the history drops them, so that the client can begin to wait"`
	RandomID bool   `query:"random_id" doc:"the ids are not remembered after their jobs have left the history"`
	Body     api.JobBatch
}

// handleBatch submits jobs in order, and returns a separate outcome for each.
func (m *Manager) handleBatch(ctx context.Context, in *batchRequest) (*api.Answer[api.JobOutcomes], error) {
	if n := len(in.Body.Jobs); n == 0 || n > api.BatchJobsMax {
		return nil, api.Invalid.Errorf("the batch has %d jobs: send from 1 to %d at once", n, api.BatchJobsMax)
	}
	if _, err := m.jobPipeline(m.log.State(), in.Pipeline); err != nil {
		return nil, err
	}
	all := make([]api.Submit, len(in.Body.Jobs))
	for i, j := range in.Body.Jobs {
		isRandomID := in.RandomID || j.ID == ""
		if in.Keep { // The client is going to poll for the results.
			j.ID = cmp.Or(j.ID, api.NewJobID())
			// Await is called now, and starts retaining the job's outcome. The deferred timer ends that once the grace period after
			// this request has passed.
			defer time.AfterFunc(repollGracePeriod, m.log.Await(in.Pipeline, j.ID))
		}
		all[i] = api.Submit{
			Pipeline: in.Pipeline, ID: j.ID, Doc: j.Doc, Timeout: j.Timeout.Duration, Callback: j.Callback, AllowPartial: j.AllowPartial,
			Delay: j.Delay.Duration, At: j.At, Priority: j.Priority, Replace: j.Replace, RandomID: isRandomID,
		}
	}
	jobs, errs := m.SubmitAll(ctx, all)
	outcomes := make([]api.JobOutcome, len(all))
	for i := range all {
		if ctx.Err() != nil && errors.Is(errs[i], context.Cause(ctx)) {
			// The context ends when this node shuts down, which ErrLeft reports. It also ends when the client disconnects, but
			// then nobody reads the response.
			errs[i] = api.ErrLeft
		}
		outcomes[i] = api.OutcomeOf(jobs[i], errs[i])
	}
	return api.Reply(api.JobOutcomes{Outcomes: outcomes}, nil)
}

// bulkRequest selects all jobs of a pipeline that are in one state.
type bulkRequest struct {
	Pipeline string `path:"pipeline"`
	State    string `query:"state" required:"true" doc:"scheduled, or a state of ended jobs for retry, or accepted or running for cancel"`
}

// bulkHandler returns the handler for a bulk retry or cancel, which streams its progress to the client.
func (m *Manager) bulkHandler(op bulkOp) func(context.Context, *bulkRequest, func(...api.JobsChanged) error) error {
	return func(ctx context.Context, in *bulkRequest, report func(...api.JobsChanged) error) error {
		return m.runBulk(ctx, op, in.Pipeline, in.State, report)
	}
}

// getJobRequest identifies a job, and says how long to wait for it to end.
type getJobRequest struct {
	api.JobName
	Wait api.Duration `query:"wait" doc:"how long to wait for the job to finish, such as 30s; at most 10m"`
}

// longPoll waits for a job to end, for at most the given time. Unlike Wait, it treats a timeout as success, and returns
// the job in its current state.
func (m *Manager) longPoll(ctx context.Context, name string, wait api.Duration) (api.Job, error) {
	waitCtx, cancel := context.WithTimeout(ctx, min(wait.Duration, maxLongPoll))
	defer cancel()
	stopRetaining := m.log.Await(splitJobName(name))
	job, err := m.Wait(waitCtx, name)
	if errors.Is(err, context.DeadlineExceeded) {
		err = nil
		time.AfterFunc(repollGracePeriod, stopRetaining)
	} else {
		stopRetaining()
	}
	// The log has the state "accepted" both for a job that is ready to start and for one that is running. Ask the nodes
	// which roles are processing it, if any. Skip that if the client only waits for the job's end.
	if err != nil || job.State != string(state.JobAccepted) || wait.Duration > 0 {
		return job, err
	}
	running, _ := m.queryRunningJobs(ctx)
	return withRunning(job, running[jobKey{job.Pipeline, job.ID}]), nil
}
