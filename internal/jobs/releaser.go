package jobs

import (
	"context"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"weir/consensus/state"
	"weir/internal/base/wait"
	"weir/internal/jobs/admit"
	"weir/topology"
)

const (
	// minPollInterval and maxPollInterval bound the time between two polls of the workers' load. The interval grows while
	// the limit on open jobs stays the same.
	minPollInterval, maxPollInterval = 25 * time.Millisecond, 200 * time.Millisecond
	// minLookahead and maxLookahead bound the lookahead. That is extra work, measured in processing time, which may queue up
	// for the workers so that they need not wait for a log commit before their next job.
	minLookahead, maxLookahead = 50 * time.Millisecond, 500 * time.Millisecond
	// commitsPerJob is the number of log commits that a worker may have to wait for between two jobs: one for the result,
	// one for the end of the job, and one that was already in progress.
	commitsPerJob = 3
	// minLoopInterval is the minimum time between two loop iterations, so that jobs that are due together share a log entry.
	minLoopInterval = 5 * time.Millisecond
	// maxLoopInterval is the maximum time between two loop iterations. It is short because the wall clock may jump.
	maxLoopInterval = time.Second
)

// loadReporter is an optional method of the tap's handle on the Raft log. It polls the nodes for the load of their
// roles. Without it, only one job is open at a time.
type loadReporter interface {
	Loads(context.Context, topology.Pipeline) []admit.Load
}

// releaser moves jobs from the backlog in the Raft log to the tap. A job is ready once it is due, and open from when it
// is handed to the tap until it ends. The replicated state machine has no clock and knows nothing about workers, so the
// node that runs the tap supplies both by proposing Release commands, which open ready jobs up to a limit:
//
//   - releaseDueJobs sends the current time when a scheduled job is due or a waiting job has timed out.
//   - adjustOpenLimit sends the number of jobs that may be open.
//
// Each runs in its own goroutine, so that polling an unresponsive node does not delay a job that is due.
type releaser struct {
	*jobReader              // the tap's reader, which emits the open jobs and counts their acks
	openLimit  atomic.Int64 // the desired limit on open jobs, which Release stores as Jobs.Window

	// The remaining fields belong to the adjustOpenLimit goroutine.
	sizer         admit.Sizer   // computes the limit from samples of the load
	converged     bool          // the sizer reported that the same loads would give the same limit
	lastProgress  queueProgress // progress at the last poll
	polledAt      time.Time
	pollInterval  time.Duration // time from polledAt to the next poll
	commitLatency time.Duration // duration of the last Release, capped at twice the previous value
}

// queueProgress is a summary that changes when a job is opened or ends, and when nodes or roles change.
type queueProgress struct {
	epoch, lastNumber uint64 // the cluster's epoch, and the number of the most recently opened job
	open              int
}

// runReleaser runs both loops of a releaser until ctx is done.
func (reader *jobReader) runReleaser(ctx context.Context) {
	rel := &releaser{jobReader: reader}
	rel.openLimit.Store(int64(reader.tap.currentJobs().Window))
	reader.group.Go(func() { rel.runLoop(ctx, rel.releaseDueJobs) }) // stops with ctx
	rel.runLoop(ctx, rel.adjustOpenLimit)
}

// runLoop calls iterate whenever the State changes, or when the delay that iterate returned has passed. It stays idle
// until the first job has entered the backlog.
func (r *releaser) runLoop(ctx context.Context, iterate func(context.Context, state.Pipeline) time.Duration) {
	for ctx.Err() == nil {
		changed := r.tap.log.Moved() // a channel that is closed on the next change of the State
		var timer <-chan time.Time
		// Tickets counts the jobs that have ever entered the backlog.
		if p, _ := r.tap.log.State().Pipeline(r.tap.pipeline); p.Jobs != nil && p.Jobs.Tickets > 0 {
			timer = time.After(iterate(ctx, p))
		}
		_ = wait.Sleep(ctx, minLoopInterval) // the loop condition checks ctx
		select {
		case <-changed:
		case <-timer:
		case <-ctx.Done():
		}
	}
}

// releaseDueJobs proposes a Release if a timer in the backlog has expired. It returns the delay until its next call.
func (r *releaser) releaseDueJobs(ctx context.Context, p state.Pipeline) time.Duration {
	// WakeMS is the backlog's earliest timer deadline.
	if waitMS := p.Jobs.Backlog.WakeMS() - time.Now().UnixMilli(); waitMS > 0 {
		return time.Duration(min(waitMS, maxLoopInterval.Milliseconds())) * time.Millisecond
	}
	r.proposeRelease(ctx, p.Jobs)
	return 0
}

// adjustOpenLimit recomputes the limit on open jobs, and proposes it if it has changed enough. It polls no node while
// the queue is idle. It returns the delay until its next call.
func (r *releaser) adjustOpenLimit(ctx context.Context, p state.Pipeline) time.Duration {
	delay := maxLoopInterval
	progress := queueProgress{r.tap.log.State().Epoch, p.Jobs.Last, len(p.Jobs.Open)}
	if p.Jobs.Backlog.Ready() > 0 || progress != r.lastProgress || !r.converged {
		if time.Since(r.polledAt) >= r.pollInterval {
			r.computeOpenLimit(ctx, p)
			r.lastProgress, r.polledAt = progress, time.Now()
		}
		delay = r.pollInterval - time.Since(r.polledAt)
	}
	if jobs := r.tap.currentJobs(); shouldProposeLimit(jobs.Window, int(r.openLimit.Load()), jobs.Backlog.Ready() > 0) {
		start := time.Now()
		r.proposeRelease(ctx, jobs)
		// Cap the growth, so that one leader election is not mistaken for a slow log.
		r.commitLatency = min(time.Since(start), 2*max(r.commitLatency, minLoopInterval))
		return 0
	}
	return delay
}

// computeOpenLimit polls the workers, and updates r.openLimit and the poll interval.
func (r *releaser) computeOpenLimit(ctx context.Context, p state.Pipeline) {
	commitWait := min(commitsPerJob*r.commitLatency, maxLookahead)
	// The sample is the sizer's input. Ended is the number of jobs acked so far, and Ahead is the lookahead.
	sample := admit.Sample{At: time.Now(), Pipeline: p.WithDraining(), Ended: r.ackedCount.Load(), Ahead: max(commitWait, minLookahead)}
	sample.Waiting = p.Jobs.Backlog.Ready() > 0
	for next := range p.Jobs.Backlog.InReadyOrder(math.MaxInt32) {
		sample.Outranks = !slices.ContainsFunc(p.Jobs.Open, func(job *state.Job) bool { return job.Priority >= next.Priority })
		break
	}
	sent := r.lastEmitted.Load()
	for _, job := range p.Jobs.Open {
		if job.Number <= sent {
			sample.Flying++ // jobs in flight: emitted, and not yet acked
		}
	}
	// Jobs that are acked, but whose end is not in the Raft log yet, are still open but no longer in flight.
	sample.Flying = max(sample.Flying-int(r.unreportedAcks.Load()), 0)
	if log, ok := r.tap.log.(loadReporter); ok {
		sample.Loads = log.Loads(ctx, sample.Pipeline)
	}
	limit, converged := r.sizer.Next(sample)
	limit = min(limit, state.WindowMax) // the most open jobs that the state machine allows
	if old := r.openLimit.Swap(int64(limit)); converged && int64(limit) == old {
		r.pollInterval = min(2*r.pollInterval, maxPollInterval)
	} else {
		r.pollInterval = max(commitWait, minPollInterval)
	}
	r.converged = converged
}

// shouldProposeLimit reports whether a new limit is worth a log entry. A larger one is useful only if jobs are waiting,
// and a smaller one only if it shrinks by more than an eighth.
func shouldProposeLimit(old, wanted int, hasReadyJobs bool) bool {
	return wanted > old && hasReadyJobs || wanted < old-old/8
}

// proposeRelease proposes the current limit and time. It then waits for the effect to appear in the local State, which
// may lag behind the leader's.
//
// The wait is brief, because there may be no effect. The cluster may have no leader. Or a job that has timed out may be
// unable to end yet, because it has a callback to send and the State has no space to retain it until then.
func (r *releaser) proposeRelease(ctx context.Context, before *state.Jobs) {
	// The next iteration retries after an error.
	_ = r.tap.log.Propose(ctx, state.Release(r.tap.pipeline, int(r.openLimit.Load()), time.Now().UnixMilli()))
	ctx, cancel := context.WithTimeout(ctx, proposeRetryDelay)
	defer cancel()
	_ = wait.Until(ctx, r.tap.log.Moved, func() bool {
		after := r.tap.currentJobs()
		// Window is the limit, ReadyCount counts the jobs that have become ready, and Last numbers the most recently opened job.
		return after.Window != before.Window || after.ReadyCount != before.ReadyCount || after.Last != before.Last || after.Backlog.Len() < before.Backlog.Len()
	})
}
