package job

import (
	"context"
	"time"

	"weir/consensus"
	"weir/consensus/state"
	"weir/internal/base/wait"
	"weir/node/internal/window"
	"weir/topology"
)

const (
	// sizeEveryMin and sizeEveryMax bound the time between two looks at the workers. It grows while the window stays as it is.
	sizeEveryMin, sizeEveryMax = 25 * time.Millisecond, 200 * time.Millisecond
	// aheadMin and aheadMax bound how much work is open beyond what the workers have.
	aheadMin, aheadMax = 50 * time.Millisecond, 500 * time.Millisecond
	// commitsPerJob is how many commits a worker may wait for between two jobs: the result, the end, and one that was under way.
	commitsPerJob = 3
	// releaseEvery is the least time between two turns of the loop, so that jobs that are due together share an entry.
	releaseEvery = 5 * time.Millisecond
)

// loadLog is a Log that can ask the nodes what their roles could start. With any other, one job is open at a time.
type loadLog interface {
	Loads(context.Context, topology.Pipeline) []window.Load
}

// releaser sets the window of a backlog, and tells it the time. One goroutine uses it.
type releaser struct {
	*reader
	sizer   window.Sizer
	window  int
	steady  bool            // as the sizer said
	sized   *consensus.Jobs // at the last look
	sizedAt time.Time
	every   time.Duration // from then to the next look
	commit  time.Duration // how long a Release takes, smoothed
}

// releaseLoop runs until ctx is done. It proposes nothing before the first job is in the backlog, since older nodes know no Release.
func (r *reader) releaseLoop(ctx context.Context) {
	rel := &releaser{reader: r}
	for wait.Sleep(ctx, releaseEvery) == nil {
		moved := r.tap.log.Moved()
		var later <-chan time.Time
		if p, _ := r.tap.log.State().Pipeline(r.tap.pipeline); p.Jobs != nil && p.Jobs.Tickets > 0 {
			later = time.After(rel.turn(ctx, p))
		}
		select {
		case <-moved:
		case <-later:
		case <-ctx.Done():
		}
	}
}

// turn does what is due, and returns how long it is until the next turn. That is at most a second, since the wall clock may jump.
func (r *releaser) turn(ctx context.Context, p consensus.Pipeline) time.Duration {
	next := time.Second
	if p.Jobs.Backlog.Ready() > 0 || p.Jobs != r.sized || !r.steady {
		if time.Since(r.sizedAt) >= r.every {
			r.size(ctx, p)
		}
		next = r.every - time.Since(r.sizedAt)
	}
	jobs := r.tap.jobs()
	untilDueMS := jobs.Backlog.WakeMS() - time.Now().UnixMilli()
	if untilDueMS <= 0 || worthEntry(jobs.Window, r.window, jobs.Backlog.Ready() > 0) {
		r.release(ctx, jobs)
		return 0
	}
	return time.Duration(min(untilDueMS, next.Milliseconds())) * time.Millisecond
}

// size looks at the workers.
func (r *releaser) size(ctx context.Context, p consensus.Pipeline) {
	gap := min(commitsPerJob*r.commit, aheadMax)
	look := window.Look{At: time.Now(), Pipeline: p.Whole(), Ended: r.acked.Load(), Ahead: max(gap, aheadMin)}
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
	if steady && size == r.window {
		r.every = min(2*r.every, sizeEveryMax)
	} else {
		r.every = max(gap, sizeEveryMin)
	}
	r.window, r.steady = size, steady
	r.sized, r.sizedAt = p.Jobs, time.Now()
}

// worthEntry reports whether the log should get a new window. A wider one is of no use unless jobs wait.
func worthEntry(old, wanted int, jobsWait bool) bool {
	return wanted > old && jobsWait || wanted < old-old/8
}

// release proposes the window and the time. It waits a while for the effect, since this node may lag behind the leader.
// There is none without a leader, or while a timed-out job has no room to end.
func (r *releaser) release(ctx context.Context, before *consensus.Jobs) {
	began := time.Now()
	err := r.tap.log.Propose(ctx, state.Release(r.tap.pipeline, r.window, began.UnixMilli()))
	if err == nil { // An election must not count as a slow log.
		r.commit = min(time.Since(began), 2*r.commit+releaseEvery)
	}
	for late := time.After(tellAgain); ; {
		moved := r.tap.log.Moved()
		if now := r.tap.jobs(); now.Window != before.Window || now.Turns != before.Turns || now.Last != before.Last {
			return
		}
		select {
		case <-moved:
		case <-late:
			return
		case <-ctx.Done():
			return
		}
	}
}
