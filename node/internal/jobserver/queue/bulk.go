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
	// maxBulkBatch is the maximum number of jobs that one log entry retries or cancels.
	maxBulkBatch = 512
	// bulkRetryDelay is the pause before the next attempt while the log has no space for even a single job.
	bulkRetryDelay = 250 * time.Millisecond
)

// bulkOp describes an operation, retry or cancel, on all jobs of a pipeline that have the same job state, such as
// "failed". There may be millions of them, so Manager.runBulk selects the jobs once, and then changes them in batches.
//
// Each batch is one entry of the Raft log, a state.Command that is applied to the replicated state.State. The log limits
// how much job data it stores, and a batch that would exceed that space fails with api.ErrBusy.
//
// A retried job starts a new attempt, and an operation changes only the attempt that it has selected.
type bulkOp struct {
	name        string
	states      []string // job states that the operation accepts
	newestFirst bool
	busyTimeout time.Duration // how long to wait for space in the log without progress
	command     func(pipeline string, nowMS int64, jobs ...state.Job) state.Command
	// isPending reports whether the command would still change a job. selectedState is the state that the job had when it
	// was selected, and current is the job as it is now, in the same attempt.
	isPending func(selectedState string, current *state.Job) bool
	// tookEffect is called after the command, for a job that is no longer pending. It reports whether to count the job as
	// changed by the command, rather than by another event, such as finishing by itself. current is nil if the job is
	// unknown or in a later attempt.
	tookEffect func(current *state.Job) bool
}

var bulkRetry = bulkOp{
	name: "retry", states: []string{"scheduled", "done", "failed", "timed out", "cancelled"}, command: state.Requeue,
	isPending:  func(selectedState string, job *state.Job) bool { return string(job.State) == selectedState },
	tookEffect: func(*state.Job) bool { return true },
}

// bulkCancel starts with the newest jobs, which would run last. In the opposite order, the workers would keep starting
// jobs that are about to be cancelled.
//
// A job may have a callback, an HTTP request that announces its end. A cancelled job occupies space in the log until
// that request has been made, so bulkCancel waits up to busyTimeout for space to become free.
var bulkCancel = bulkOp{
	name: "cancel", states: []string{"scheduled", "accepted", api.JobRunning}, command: state.Cancel,
	newestFirst: true, busyTimeout: 10 * time.Second,
	isPending:  func(_ string, job *state.Job) bool { return !job.Ended() },
	tookEffect: func(job *state.Job) bool { return job == nil || !job.Ended() || job.State == state.JobCancelled },
}

// jobRef identifies an attempt of a job. It is small, because an operation may select millions.
type jobRef struct {
	id      string
	attempt int
}

// runBulk runs op, and calls report after each log entry. It selects the jobs only once, so it terminates even if more
// jobs keep entering the state. The batch size is halved while the log is out of space, and doubled after a success.
func (m *Manager) runBulk(ctx context.Context, op bulkOp, pipeline, jobState string, report func(...api.JobsChanged) error) error {
	remaining, err := m.selectJobs(ctx, op, pipeline, jobState)
	if err != nil {
		return err
	}
	progress := api.JobsChanged{Of: len(remaining)} // The field Of holds the total, as in "3 of 10 jobs changed".
	for size, progressAt := maxBulkBatch, time.Now(); len(remaining) > 0; {
		size = min(size, len(remaining))
		changed, err := m.runBulkBatch(ctx, op, pipeline, jobState, remaining[:size])
		switch busy := errors.Is(err, api.ErrBusy); {
		case busy && size > 1:
			size /= 2
			continue
		case busy && time.Since(progressAt) < op.busyTimeout:
			err = wait.Sleep(ctx, bulkRetryDelay)
		case err == nil:
			remaining = remaining[size:]
			size, progressAt = min(2*size, maxBulkBatch), time.Now()
			progress.Changed += changed
			err = report(progress)
		}
		if err != nil {
			return err
		}
	}
	progress.Done = true
	return report(progress)
}

// selectJobs returns the jobs that a listing would show for the given state, in the order in which op changes them.
func (m *Manager) selectJobs(ctx context.Context, op bulkOp, pipeline, jobState string) (selected []jobRef, err error) {
	s := m.log.State()
	p, err := m.jobPipeline(s, pipeline)
	switch {
	case !slices.Contains(op.states, jobState):
		return nil, api.Invalid.Errorf("cannot %s jobs in the state %.40q: choose %s", op.name, jobState, strings.Join(op.states, ", "))
	case err != nil:
		return nil, err
	case p.Jobs == nil:
		return nil, nil
	}
	// Collect the jobs newest first, beginning with those that wait in the backlog.
	if slices.Contains(waitingStates, state.JobState(jobState)) {
		for job := range p.Jobs.Backlog.NewestIn(state.JobState(jobState), math.MaxInt64, math.MaxUint64) { // the maxima start the scan at the newest job
			selected = append(selected, jobRef{job.ID, job.Attempt})
		}
	}
	// Add the jobs outside the backlog. These are the open jobs, which the pipeline's tap may read or has read, and the jobs
	// that have ended.
	running, _ := m.runningJobs(ctx, []state.Pipeline{p})
	listing, _ := newPageBuilder(api.PickJobs{State: jobState}) // the query only filters by state; it cannot fail without a cursor
	listing.addOpenAndEnded(p, running)
	for _, r := range listing.sortedRows() {
		selected = append(selected, jobRef{r.job.ID, r.job.Attempt})
	}
	if !op.newestFirst {
		slices.Reverse(selected)
	}
	return selected, nil
}

// runBulkBatch changes a batch of jobs with one log entry, and returns the number of jobs that it changed.
func (m *Manager) runBulkBatch(ctx context.Context, op bulkOp, pipeline, jobState string, refs []jobRef) (changed int, err error) {
	jobs := make([]state.Job, len(refs))
	for i, ref := range refs {
		jobs[i] = state.Job{ID: ref.id, Attempt: ref.attempt, State: state.JobState(jobState)}
		// The state keeps only a limited history of ended jobs. Await does not block: it makes this node retain the job's outcome
		// even if the job drops out of that history. The function that it returns, deferred here, releases the outcome.
		defer m.log.Await(pipeline, ref.id)()
	}
	current := m.findAttempts(m.log.State(), pipeline, jobs)
	isPending := func(job state.Job) bool { return current[job.ID] != nil && op.isPending(jobState, current[job.ID]) }
	jobs = slices.DeleteFunc(jobs, func(job state.Job) bool { return !isPending(job) })
	if len(jobs) == 0 {
		return 0, context.Cause(ctx)
	}
	// Propose returns once the callback below, given this node's copy of the replicated state, finds no job pending.
	err = m.proposer.Propose(ctx, op.command(pipeline, time.Now().UnixMilli(), jobs...), func(s *state.State) bool {
		current = m.findAttempts(s, pipeline, jobs)
		return !slices.ContainsFunc(jobs, isPending)
	})
	if err != nil {
		return 0, err
	}
	for _, job := range jobs {
		if op.tookEffect(current[job.ID]) {
			changed++
		}
	}
	return changed, nil
}

// findAttempts looks up jobs in s, and returns by ID those that are still in the same attempt. The caller must have
// registered the jobs with Await, so that Awaited can return those that have just dropped out of the history.
func (m *Manager) findAttempts(s *state.State, pipeline string, jobs []state.Job) map[string]*state.Job {
	p, _ := s.Pipeline(pipeline)
	if p.Jobs == nil {
		return nil
	}
	found := p.Jobs.FindAll(jobs)
	for _, job := range jobs {
		if found[job.ID] == nil {
			found[job.ID] = m.log.Awaited(pipeline, job.ID)
		}
		if current := found[job.ID]; current != nil && current.Attempt != job.Attempt {
			delete(found, job.ID)
		}
	}
	return found
}
