package queue

import (
	"context"
	"errors"
	"math"
	"slices"
	"strings"
	"time"

	"weir/consensus/state"
	"weir/internal/base/wait"
	"weir/node/api"
)

const (
	// bulkMax is how many jobs one entry of the log retries or cancels.
	bulkMax = 512
	// bulkPause is the pause while there is no room for a single job.
	bulkPause = 250 * time.Millisecond
)

// bulk is a change of all jobs in a state.
type bulk struct {
	verb        string
	states      []string
	newestFirst bool
	patience    time.Duration // how long it waits for room
	command     func(pipeline string, nowMS int64, jobs ...state.Job) state.Command
	// applies reports whether the command would change a job that is still in the attempt that was picked.
	applies func(picked string, now *state.Job) bool
	// changed reports whether it was the command that made applies false. now is nil if the job is unknown or in a later attempt.
	changed func(now *state.Job) bool
}

var retryAll = bulk{
	verb: "retry", states: []string{"scheduled", "done", "failed", "timed out", "cancelled"}, command: state.Requeue,
	applies: func(picked string, now *state.Job) bool { return string(now.State) == picked },
	changed: func(*state.Job) bool { return true },
}

// cancelAll begins far from the workers, which would otherwise start one doomed job after the other. It waits for callbacks to make room.
var cancelAll = bulk{
	verb: "cancel", states: []string{"scheduled", "accepted", api.JobRunning}, command: state.Cancel,
	newestFirst: true, patience: 10 * time.Second,
	applies: func(_ string, now *state.Job) bool { return !now.Ended() },
	changed: func(now *state.Job) bool { return now == nil || !now.Ended() || now.State == state.JobCancelled },
}

// jobRef names an attempt of a job in little memory: there may be millions.
type jobRef struct {
	id      string
	attempt int
}

// RetryAll retries the jobs of a pipeline that are in a state now, the oldest first. It returns how many, also with an error.
func (m *Manager) RetryAll(ctx context.Context, pipeline, in string) (int, error) {
	return m.changeAll(ctx, retryAll, pipeline, in, func(...api.JobsChanged) error { return nil })
}

// CancelAll cancels the jobs of a pipeline that are in a state now. It returns how many, also with an error.
func (m *Manager) CancelAll(ctx context.Context, pipeline, in string) (int, error) {
	return m.changeAll(ctx, cancelAll, pipeline, in, func(...api.JobsChanged) error { return nil })
}

// changeAll picks its jobs once, so it ends however many come into the state meanwhile. It tells its progress after each entry.
func (m *Manager) changeAll(ctx context.Context, b bulk, pipeline, in string, tell func(...api.JobsChanged) error) (int, error) {
	left, err := m.pickAll(ctx, b, pipeline, in)
	if err != nil {
		return 0, err
	}
	progress := api.JobsChanged{Of: len(left)}
	for size, moved := bulkMax, time.Now(); len(left) > 0; {
		size = min(size, len(left))
		changed, err := m.changeSome(ctx, b, pipeline, in, left[:size])
		switch busy := errors.Is(err, api.ErrBusy); {
		case busy && size > 1:
			size /= 2
			continue
		case busy && time.Since(moved) < b.patience:
			err = wait.Sleep(ctx, bulkPause)
		case err == nil:
			left = left[size:]
			size, moved = min(2*size, bulkMax), time.Now()
			progress.Changed += changed
			err = tell(progress)
		}
		if err != nil {
			return progress.Changed, err
		}
	}
	progress.Done = true
	return progress.Changed, tell(progress)
}

// pickAll returns the jobs that a list would show in a state, in the order in which b changes them.
func (m *Manager) pickAll(ctx context.Context, b bulk, pipeline, in string) (picked []jobRef, err error) {
	s := m.log.State()
	p, err := pipelineOf(s, pipeline)
	switch {
	case !slices.Contains(b.states, in):
		return nil, api.Invalid.Errorf("cannot %s jobs in the state %.40q: choose %s", b.verb, in, strings.Join(b.states, ", "))
	case err != nil:
		return nil, err
	case !m.hasBacklogs(s):
		return nil, api.NotYet.Errorf("retry and cancel by state need release 0.4.0 on all nodes: upgrade them first")
	case p.Jobs == nil:
		return nil, nil
	}
	if slices.Contains(waitingStates, state.JobState(in)) {
		for job := range p.Jobs.Backlog.NewestIn(state.JobState(in), math.MaxInt64, math.MaxUint64) {
			picked = append(picked, jobRef{job.ID, job.Attempt})
		}
	}
	running, _ := m.runningIn(ctx, []state.Pipeline{p})
	numbered, _ := newPage(api.PickJobs{State: in}) // it has no cursor
	numbered.addNumbered(p, running)
	for _, r := range numbered.sorted() {
		picked = append(picked, jobRef{r.job.ID, r.job.Attempt})
	}
	if !b.newestFirst {
		slices.Reverse(picked)
	}
	return picked, nil
}

// changeSome changes jobs by one entry of the log, and returns how many.
func (m *Manager) changeSome(ctx context.Context, b bulk, pipeline, in string, some []jobRef) (changed int, err error) {
	jobs := make([]state.Job, len(some))
	for i, a := range some {
		jobs[i] = state.Job{ID: a.id, Attempt: a.attempt, State: state.JobState(in)}
		defer m.log.Await(pipeline, a.id)()
	}
	now := m.attemptsIn(m.log.State(), pipeline, jobs)
	applies := func(job state.Job) bool { return now[job.ID] != nil && b.applies(in, now[job.ID]) }
	jobs = slices.DeleteFunc(jobs, func(job state.Job) bool { return !applies(job) })
	if len(jobs) == 0 {
		return 0, context.Cause(ctx)
	}
	err = m.proposer.Propose(ctx, b.command(pipeline, time.Now().UnixMilli(), jobs...), func(s *state.State) bool {
		now = m.attemptsIn(s, pipeline, jobs)
		return !slices.ContainsFunc(jobs, applies)
	})
	if err != nil {
		return 0, err
	}
	for _, job := range jobs {
		if b.changed(now[job.ID]) {
			changed++
		}
	}
	return changed, nil
}

// attemptsIn returns, by their IDs, those of the awaited jobs that are still in the same attempt.
func (m *Manager) attemptsIn(s *state.State, pipeline string, jobs []state.Job) map[string]*state.Job {
	p, _ := s.Pipeline(pipeline)
	if p.Jobs == nil {
		return nil
	}
	found := p.Jobs.FindAll(jobs)
	for _, job := range jobs {
		if found[job.ID] == nil {
			found[job.ID] = m.log.Awaited(pipeline, job.ID)
		}
		if now := found[job.ID]; now != nil && now.Attempt != job.Attempt {
			delete(found, job.ID)
		}
	}
	return found
}
