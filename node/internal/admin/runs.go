package admin

import (
	"context"
	"errors"
	"net/http"
	"strconv"
	"time"

	"weir/consensus/state"
	"weir/internal/base/wait"
	"weir/node/api"
	"weir/node/internal/names"
	"weir/node/internal/report"
)

// maxRunWait is the longest that an HTTP request may wait for a run to end. To wait longer, a client repeats the
// request.
const maxRunWait = 10 * time.Minute

// Trigger starts a run of a scheduled pipeline immediately. A pipeline with a cron schedule works in numbered runs that
// never overlap, so Trigger fails while another run is in progress, and also while the pipeline is paused. The
// scheduled times do not change.
func (a *Admin) Trigger(ctx context.Context, pipeline string) (api.Run, error) {
	p, err := scheduledPipeline(a.cfg.Consensus.State(), pipeline)
	if err != nil {
		return api.Run{}, err
	}
	if err := p.MayStart(); err != nil { // nil if a run may start now; otherwise it gives the reason
		return api.Run{}, api.NotYet.Errorf("%v", err) // NotYet is HTTP 409 for a request that is worth retrying later.
	}
	number, nowMS := p.Runs.Newest().Number+1, time.Now().UnixMilli()
	var run api.Run
	// Propose the start, and wait until the run appears in the local state.
	err = a.proposer.Propose(ctx, state.StartNow(p, nowMS), func(s *state.State) bool {
		run, _ = findRun(s, pipeline, number) // zero until this node has applied the entry
		return run.Number == number
	})
	switch {
	case err != nil:
		return api.Run{}, err
	case run.Number != number:
		return api.Run{}, api.Unavailable.Errorf("this node lags behind the leader: weir status shows whether run %d has started", number)
	// Someone else started this run. It may have begun before the input was ready for which the caller wants a run.
	case run.StartedMS != nowMS:
		return api.Run{}, api.NotYet.Errorf("run %d of pipeline %s has started meanwhile, and runs never overlap", number, pipeline)
	}
	return run, nil
}

// WaitRun blocks until a run has ended, successfully or not, and returns it. If ctx is done first, WaitRun returns the
// run in its current state together with the context's cause.
func (a *Admin) WaitRun(ctx context.Context, pipeline string, number uint64) (run api.Run, err error) {
	cause := wait.Until(ctx, a.cfg.Consensus.Changed, func() bool {
		run, err = findRun(a.cfg.Consensus.State(), pipeline, number)
		return err != nil || run.Ended()
	})
	if err != nil {
		return api.Run{}, err
	}
	return run, cause
}

// scheduledPipeline looks up a pipeline, and returns an error unless it has a schedule.
func scheduledPipeline(s *state.State, name string) (state.Pipeline, error) {
	p, known := s.Pipeline(name)
	switch err := names.Check(s, name); { // an error unless name is that of an existing pipeline, or PIPELINE/ROLE
	case err != nil:
		return p, err
	case !known:
		return p, api.Invalid.Errorf("%s is a role: only a whole pipeline has runs", name)
	case p.Schedule.Cron == "":
		// Misplaced is HTTP 409 for a request that does not apply to this pipeline.
		return p, api.Misplaced.Errorf("pipeline %s has no schedule: add a schedule to its file, and weir apply it", name)
	}
	return p, nil
}

// findRun looks up a run by number. The replicated state retains only a pipeline's most recent runs.
func findRun(s *state.State, pipeline string, number uint64) (api.Run, error) {
	p, err := scheduledPipeline(s, pipeline)
	if err != nil {
		return api.Run{}, err
	}
	for _, run := range p.Runs.Last { // the most recent runs
		if run.Number == number {
			return report.Run(run), nil // converts the run to its API type
		}
	}
	return api.Run{}, api.NotFound.Errorf("pipeline %s has no run %d among its last ones: weir status lists them", pipeline, number)
}

// triggerParams holds the parameter of POST /v1/pipelines/{pipeline}/runs.
type triggerParams struct {
	Pipeline string `path:"pipeline"`
}

// newRunAnswer is the HTTP response of postRun, and describes the new run. Status is 202, or 200 if the run has already
// ended.
type newRunAnswer struct {
	Status   int
	Location string `header:"Location" doc:"where the run is shown"`
	Body     api.Run
}

// getRunParams holds the parameters of GET /v1/pipelines/{pipeline}/runs/{run}.
type getRunParams struct {
	Pipeline string       `path:"pipeline"`
	Number   uint64       `path:"run"`
	Wait     api.Duration `query:"wait" doc:"how long to wait for the run to finish, such as 30s; at most 10m"`
}

// addRunRoutes registers the HTTP routes for runs. Each names the permission that a client needs: RightSubmit to submit
// work, or RightRead to see data.
func (a *Admin) addRunRoutes(routes *api.Table) {
	api.Add(routes, api.RightSubmit, "POST /v1/pipelines/{pipeline}/runs", "Start a run of a scheduled pipeline now", a.postRun)
	api.Add(routes, api.RightRead, "GET /v1/pipelines/{pipeline}/runs/{run}", "Show a run of a scheduled pipeline", asHandler(a.getRun))
}

// postRun is the HTTP form of Trigger.
func (a *Admin) postRun(ctx context.Context, in *triggerParams) (*newRunAnswer, error) {
	run, err := a.Trigger(ctx, in.Pipeline)
	if err != nil {
		return nil, err
	}
	out := &newRunAnswer{Status: http.StatusAccepted, Body: run}
	out.Location = api.Path("/v1/pipelines/%s/runs/%s", in.Pipeline, strconv.FormatUint(run.Number, 10))
	if run.Ended() {
		out.Status = http.StatusOK
	}
	return out, nil
}

// getRun is the HTTP form of WaitRun. If the wait times out, it returns the unfinished run without an error.
func (a *Admin) getRun(ctx context.Context, in getRunParams) (api.Run, error) {
	ctx, cancel := context.WithTimeout(ctx, min(in.Wait.Duration, maxRunWait))
	defer cancel()
	run, err := a.WaitRun(ctx, in.Pipeline, in.Number)
	if errors.Is(err, context.DeadlineExceeded) {
		return run, nil
	}
	return run, err
}
