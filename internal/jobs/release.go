package jobs

import (
	"context"
	"sync/atomic"
	"time"

	"weir/consensus"
	"weir/consensus/state"
	"weir/internal/base/wait"
	"weir/internal/jobs/admit"
	"weir/topology"
)

const (
	// sizeEveryMin and sizeEveryMax bound the time between two looks at the workers. It grows while the limit stays as it is.
	sizeEveryMin, sizeEveryMax = 25 * time.Millisecond, 200 * time.Millisecond
	// aheadMin and aheadMax bound how much work is open beyond what the workers have.
	aheadMin, aheadMax = 50 * time.Millisecond, 500 * time.Millisecond
	// commitsPerJob is how many commits a worker may wait for between two jobs: the result, the end, and one that was under way.
	commitsPerJob = 3
	// releaseEvery is the least time between two turns of the loop, so that jobs that are due together share an entry.
	releaseEvery = 5 * time.Millisecond
	// restMax is the longest time between two turns, since the wall clock may jump.
	restMax = time.Second
)

// loadLog is a Log that can ask the nodes what their roles could start. With any other, one job is open at a time.
type loadLog interface {
	Loads(context.Context, topology.Pipeline) []admit.Load
}

// releaser sets the limit of open jobs, and tells the backlog the time. Each has its own goroutine, so that a silent node delays no due job.
type releaser struct {
	*reader
	limit atomic.Int64 // how many jobs may be open; the log calls it Window

	// only resize uses these
	sizer   admit.Sizer
	steady  bool     // as the sizer said
	sized   progress // at the last look
	sizedAt time.Time
	every   time.Duration // from then to the next look
	commit  time.Duration // how long the last Release took, but at most twice as long as the one before
}

// progress changes when a job is opened or ends, and when nodes or roles change.
type progress struct {
	epoch, last uint64
	open        int
}

// releaseLoop runs until ctx is done.
func (r *reader) releaseLoop(ctx context.Context) {
	rel := &releaser{reader: r}
	rel.limit.Store(int64(r.tap.jobs().Window))
	r.group.Go(func() { rel.repeat(ctx, rel.wake) }) // ended by ctx
	rel.repeat(ctx, rel.resize)
}

// repeat calls turn when the log moves, or after the time that it has returned. It begins with the first job in the backlog, since older
// nodes know no Release.
func (r *releaser) repeat(ctx context.Context, turn func(context.Context, consensus.Pipeline) time.Duration) {
	for ctx.Err() == nil {
		moved := r.tap.log.Moved()
		var later <-chan time.Time
		if p, _ := r.tap.log.State().Pipeline(r.tap.pipeline); p.Jobs != nil && p.Jobs.Tickets > 0 {
			later = time.After(turn(ctx, p))
		}
		_ = wait.Sleep(ctx, releaseEvery) // the loop looks at ctx
		select {
		case <-moved:
		case <-later:
		case <-ctx.Done():
		}
	}
}

// wake releases the jobs that are due.
func (r *releaser) wake(ctx context.Context, p consensus.Pipeline) time.Duration {
	if leftMS := p.Jobs.Backlog.WakeMS() - time.Now().UnixMilli(); leftMS > 0 {
		return time.Duration(min(leftMS, restMax.Milliseconds())) * time.Millisecond
	}
	r.release(ctx, p.Jobs)
	return 0
}

// resize keeps the limit right. It asks no node while the queue rests.
func (r *releaser) resize(ctx context.Context, p consensus.Pipeline) time.Duration {
	next := restMax
	now := progress{r.tap.log.State().Epoch, p.Jobs.Last, len(p.Jobs.Open)}
	if p.Jobs.Backlog.Ready() > 0 || now != r.sized || !r.steady {
		if time.Since(r.sizedAt) >= r.every {
			r.size(ctx, p)
			r.sized, r.sizedAt = now, time.Now()
		}
		next = r.every - time.Since(r.sizedAt)
	}
	if jobs := r.tap.jobs(); worthEntry(jobs.Window, int(r.limit.Load()), jobs.Backlog.Ready() > 0) {
		began := time.Now()
		r.release(ctx, jobs)
		r.commit = min(time.Since(began), 2*max(r.commit, releaseEvery)) // An election must not count as a slow log.
		return 0
	}
	return next
}

// size looks at the workers.
func (r *releaser) size(ctx context.Context, p consensus.Pipeline) {
	gap := min(commitsPerJob*r.commit, aheadMax)
	look := admit.Sample{At: time.Now(), Pipeline: p.Whole(), Ended: r.acked.Load(), Ahead: max(gap, aheadMin)}
	look.Waiting = p.Jobs.Backlog.Ready() > 0
	sent := r.sent.Load()
	for _, job := range p.Jobs.Open {
		if job.Number <= sent {
			look.Flying++
		}
	}
	look.Flying = max(look.Flying-int(r.untold.Load()), 0)
	if log, ok := r.tap.log.(loadLog); ok {
		look.Loads = log.Loads(ctx, look.Pipeline)
	}
	size, steady := r.sizer.Next(look)
	size = min(size, state.WindowMax)
	if old := r.limit.Swap(int64(size)); steady && int64(size) == old {
		r.every = min(2*r.every, sizeEveryMax)
	} else {
		r.every = max(gap, sizeEveryMin)
	}
	r.steady = steady
}

// worthEntry reports whether the log should get a new limit. A higher one is of no use unless jobs wait.
func worthEntry(old, wanted int, jobsWait bool) bool {
	return wanted > old && jobsWait || wanted < old-old/8
}

// release proposes the limit and the time. It waits a while for the effect, since this node may lag behind the leader.
// There is none without a leader, or while a timed-out job has no room to end.
func (r *releaser) release(ctx context.Context, before *consensus.Jobs) {
	_ = r.tap.log.Propose(ctx, state.Release(r.tap.pipeline, int(r.limit.Load()), time.Now().UnixMilli())) // the next turn repeats it
	ctx, cancel := context.WithTimeout(ctx, tellAgain)
	defer cancel()
	_ = wait.Until(ctx, r.tap.log.Moved, func() bool {
		now := r.tap.jobs()
		return now.Window != before.Window || now.Turns != before.Turns || now.Last != before.Last || now.Backlog.Len() < before.Backlog.Len()
	})
}
