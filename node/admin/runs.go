package admin

import (
	"context"
	"errors"
	"net/http"
	"strconv"
	"time"

	"weir/consensus"
	"weir/consensus/state"
	"weir/internal/base/wait"
	"weir/node/api"
	"weir/node/names"
	"weir/node/report"
)

// runWaitMax is how long a request may wait for the end of a run. A client that wants to wait longer asks again.
const runWaitMax = 10 * time.Minute

// Trigger starts a run of a pipeline with a schedule now, and leaves the due times as they are. It is refused while a run has not
// ended, and while the pipeline is paused.
func (a *Admin) Trigger(ctx context.Context, pipeline string) (api.Run, error) {
	p, err := scheduled(a.cfg.Consensus.State(), pipeline)
	if err != nil {
		return api.Run{}, err
	}
	if err := p.MayStart(); err != nil {
		return api.Run{}, api.NotYet.Errorf("%v", err)
	}
	number, nowMS := p.Runs.Newest().Number+1, time.Now().UnixMilli()
	var run api.Run
	err = a.proposer.Propose(ctx, state.StartNow(p, nowMS), func(s *consensus.State) bool {
		run, _ = findRun(s, pipeline, number) // It is zero until this node has it.
		return run.Number == number
	})
	switch {
	case err != nil:
		return api.Run{}, err
	case run.Number != number:
		return api.Run{}, api.Unavailable.Errorf("this node lags behind the leader: weir status shows whether run %d has started", number)
	case run.StartedMS != nowMS: // That run may have missed the input that the caller wants read.
		return api.Run{}, api.NotYet.Errorf("run %d of pipeline %s has started meanwhile, and runs never overlap", number, pipeline)
	}
	return run, nil
}

// WaitRun returns a run when it has ended, also one that has failed. When ctx is done first, it returns the run as it is, and the cause.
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

// scheduled returns a pipeline that has a schedule.
func scheduled(s *consensus.State, name string) (consensus.Pipeline, error) {
	p, known := s.Pipeline(name)
	switch err := names.Check(s, name); {
	case err != nil:
		return p, err
	case !known:
		return p, api.Invalid.Errorf("%s is a role: only a whole pipeline has runs", name)
	case p.Schedule.Cron == "":
		return p, api.Misplaced.Errorf("pipeline %s has no schedule: add the key schedule to its file, and weir apply it", name)
	}
	return p, nil
}

func findRun(s *consensus.State, pipeline string, number uint64) (api.Run, error) {
	p, err := scheduled(s, pipeline)
	if err != nil {
		return api.Run{}, err
	}
	for _, run := range p.Runs.Last {
		if run.Number == number {
			return report.Run(run), nil
		}
	}
	return api.Run{}, api.NotFound.Errorf("pipeline %s has no run %d among its last ones: weir status lists them", pipeline, number)
}

type newRun struct {
	Pipeline string `path:"pipeline"`
}

// newRunAnswer has status 202 unless the run has ended at once.
type newRunAnswer struct {
	Status   int
	Location string `header:"Location" doc:"where the run is shown"`
	Body     api.Run
}

type runWait struct {
	Pipeline string       `path:"pipeline"`
	Number   uint64       `path:"run"`
	Wait     api.Duration `query:"wait" doc:"how long the answer may wait for the end of the run, such as 30s; at most 10m"`
}

func (a *Admin) runRoutes(t *api.Table) {
	api.Add(t, api.RightSubmit, "POST /v1/pipelines/{pipeline}/runs", "Start a run of a scheduled pipeline now", a.postRun)
	api.Add(t, api.RightRead, "GET /v1/pipelines/{pipeline}/runs/{run}", "Show a run of a scheduled pipeline", handler(a.getRun))
}

func (a *Admin) postRun(ctx context.Context, in *newRun) (*newRunAnswer, error) {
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

func (a *Admin) getRun(ctx context.Context, in runWait) (api.Run, error) {
	ctx, cancel := context.WithTimeout(ctx, min(in.Wait.Duration, runWaitMax))
	defer cancel()
	run, err := a.WaitRun(ctx, in.Pipeline, in.Number)
	if errors.Is(err, context.DeadlineExceeded) {
		return run, nil
	}
	return run, err
}
