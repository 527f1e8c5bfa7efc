package letters

// A failed job is retried, and not replayed, so no replay deletes its dead letters. Instead, each owner watches the
// history of jobs, and drops a dead letter once a later attempt of its job is done.

import (
	"context"
	"maps"
	"time"

	"weir/consensus/state"
	"weir/internal/base/wait"
	"weir/internal/dead"
	"weir/internal/jobs"
)

// minJobCheckInterval is the minimum time between two checks of the history, which changes with every job.
const minJobCheckInterval = 250 * time.Millisecond

// jobName identifies a job in the cluster.
type jobName struct{ pipeline, id string }

// DropAfterRetries drops this node's dead letters of jobs that a retry has completed, until ctx is done. jobsChanged
// returns a channel that signals the next change of any job.
func (ls *Letters) DropAfterRetries(ctx context.Context, jobsChanged func() <-chan struct{}) {
	var handled map[jobName]*state.Job // the jobs of the last complete scan of the store
	for ls.Store != nil && ctx.Err() == nil {
		changed := jobsChanged()
		done := doneAfterRetry(ls.State())
		if len(done) == 0 || maps.Equal(done, handled) || ls.dropEarlierAttempts(ctx, done) {
			handled = done
			_ = wait.For(ctx, changed) // The loop condition checks ctx.
		}
		_ = wait.Sleep(ctx, minJobCheckInterval)
	}
}

// doneAfterRetry returns the jobs in the history that are done, and had an earlier attempt.
func doneAfterRetry(s *state.State) map[jobName]*state.Job {
	done := make(map[jobName]*state.Job)
	for _, p := range s.Pipelines {
		if p.Jobs == nil {
			continue
		}
		for _, job := range p.Jobs.Ended {
			if job.State == state.JobDone && job.Attempt > 1 {
				done[jobName{p.Name, job.ID}] = job
			}
		}
	}
	return done
}

// dropEarlierAttempts drops the dead letters of earlier attempts of the given jobs. It returns false if it must be
// repeated, because another request has locked some.
func (ls *Letters) dropEarlierAttempts(ctx context.Context, done map[jobName]*state.Job) bool {
	var ids []string
	err := ls.Store.Each(dead.Filter{}, func(l dead.Letter) {
		if job := done[jobName{l.Pipeline, l.Header[jobs.HeaderJob]}]; job != nil && jobs.IsEarlierAttempt(l.Header, job) {
			ids = append(ids, l.ID)
		}
	})
	busy := 0
	if err == nil && len(ids) > 0 {
		dropped, dropErr := ls.handleDrop(ctx, letterSelector{IDs: ids})
		busy, err = dropped.Busy, dropErr
	}
	if err != nil {
		ls.Log.Warn("cannot drop the dead letters of retried jobs", "err", err)
	}
	return busy == 0
}
