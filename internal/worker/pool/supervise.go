package pool

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"weir/internal/base/wait"
	"weir/internal/failure/health"
	"weir/internal/worker/blame"
	"weir/internal/worker/proc"
	"weir/stream"
)

const (
	// MinBackoff and MaxBackoff bound the delay before a program that exited by itself is restarted. It doubles each time.
	MinBackoff = 100 * time.Millisecond
	MaxBackoff = 30 * time.Second
	// MaxFailedStarts is how many processes in succession may exit before a role that has never responded is stopped. One
	// slot needs that many starts, or two to three seconds, until its backoff exceeds MinStartingTime.
	MaxFailedStarts = 6
	MinStartingTime = 2 * time.Second
)

// errFailsEverything is the exit reason of a process that was replaced although it was still running.
var errFailsEverything = errors.New("failed every recent record, and is replaced")

// supervise runs the process of one slot, and replaces it when it exits. It starts a process only when there is a task.
func (p *Pool) supervise(ctx context.Context, s *slot) {
	q := &Queue{pool: p, slot: s}
	backoff := wait.Backoff{Min: MinBackoff, Max: MaxBackoff}
	var firstStartedAt time.Time // limits how long the role may go without a response
	var crashes crashStreak
	for {
		if successor := p.workingSibling(s); successor != nil && s.history().MustRetire() {
			q.forwardTasks(ctx, successor)
			return
		}
		s.wantsTask.Store(q.pending == nil)
		hasTask := q.receive(ctx, p.sharedTasks)
		if s.wantsTask.Store(false); !hasTask {
			return
		}
		if err := p.checkRestart(s, q.pending, crashes); err != nil {
			p.isolateRetries(q.pending)
			q.nackPending(err)
			continue
		}
		if firstStartedAt.IsZero() {
			firstStartedAt = time.Now()
		}
		callerCtx := q.pending.callerCtx
		isLastTry := backoff.Peek() > MinStartingTime || time.Since(firstStartedAt) > time.Duration(p.Attempts)*p.Deadline
		err := q.runProcess(ctx, isLastTry)
		if _, stopsRole := errors.AsType[*stream.ConfigError](err); stopsRole || ctx.Err() != nil {
			if !q.rejectTasks(ctx, err) {
				return
			}
			continue
		}
		crashes.add(q.health, err)
		restart := blame.NextStart(blame.EndedProcess{
			Uptime: time.Since(q.conn.StartedAt), IsCleanExit: err == nil, WasReplaced: errors.Is(err, errFailsEverything),
			MadeProgress: q.health.madeProgress.Load() && p.HasResponded(), WasBlamed: q.health.wasBlamed.Load(),
			MayBeOutage: p.leavesRestartsToBreaker(callerCtx, s),
		})
		if restart.ResetsBackoff {
			backoff.Reset()
		}
		if restart.Waits {
			half := backoff.Next() / 2
			q.waitBeforeRestart(ctx, half+rand.N(half), err) // add jitter, because the processes of a role often exit together
		} else if err != nil {
			p.log.Warn("program ended", "err", err)
		}
		if ctx.Err() != nil {
			q.nackPending(context.Cause(ctx))
			return
		}
	}
}

// runProcess runs one process for the pending task and later ones, settles those that it leaves unanswered, and returns why
// it has exited. If isLastTry is set, the pool gives up on a program that has still not responded by then.
func (q *Queue) runProcess(ctx context.Context, isLastTry bool) error {
	p, s := q.pool, q.slot
	q.conn = p.NewConn(ctx, s.index)
	q.health, q.hasTaken, q.filesVersion = &Health{pool: p, slot: s, conn: q.conn}, false, p.filesVersion.Load()
	session := p.protocol.NewSession(q.conn, q, q.health)
	s.live.Store(&liveProcess{q.conn, session})
	defer s.live.Store(nil)
	defer q.health.RecordInconclusive() // The slot's next process is not its first.

	unanswered, err := session.Serve(ctx)
	q.SetInFlight(0)
	switch {
	case err == nil && q.health.mustBeReplaced.Load():
		err = fmt.Errorf("%s: %w", p.Name, errFailsEverything)
	case err == nil:
		return context.Cause(ctx)
	case !q.hasTaken && q.pending != nil: // The task must learn why its process did not start.
		unanswered = append(unanswered, Unanswered{Task: q.Take(len(q.pending.Records))})
	}
	if ctx.Err() == nil && q.provesProgramBroken(isLastTry) {
		if !errors.Is(err, ErrCannotLoad) {
			err = fmt.Errorf("%w; it was restarted repeatedly and never responded: try running it manually, "+
				"or set attempts: 1 if the first records are bad", err)
		}
		err = proc.UnusableOnNode(err)
	}
	// If the program may have begun a record that has only one attempt, tell the sender not to run it on another node.
	q.health.settleExit(ctx, unanswered, q.conn.MarkIfStarted(err))
	return err
}

// provesProgramBroken is called once for a process that has failed. It reports whether the role must stop because its
// program has never responded. The role continues while another process may still be loading.
func (q *Queue) provesProgramBroken(isLastTry bool) bool {
	if q.pool.HasResponded() || !q.conn.HasStarted() {
		return false
	}
	isExhausted := q.conn.StdinBytesRead == 0 && q.pool.failedStarts.add(q.conn.StartedAt, time.Now())
	return (isExhausted || isLastTry) && !q.pool.hasUndecidedSibling(q.slot, q.conn.StartedAt)
}

// waitBeforeRestart sleeps before a process that exited with err is restarted. A probe or the end of ctx ends the wait
// early. Meanwhile the slot's tasks go to working processes if possible.
func (q *Queue) waitBeforeRestart(ctx context.Context, pause time.Duration, err error) {
	p, s := q.pool, q.slot
	p.log.Warn("program ended", "err", err, "again_in", pause.Round(time.Millisecond))
	reason, _, _ := strings.Cut(err.Error(), "\n")
	s.restartReason.Store(&reason)
	defer s.restartReason.Store(nil)
	for ; pause > 0; pause -= MinBackoff {
		if q.pending == nil {
			select {
			case t := <-s.tasks:
				q.pending = &t
			default:
			}
		}
		if q.pending != nil && !q.pending.hasKey() && p.workingSibling(s) != nil {
			p.failOver(ctx, s, failedTask{Unanswered: Unanswered{Task: *q.pending}, unreadErr: stream.Retry(0, err)})
			q.pending = nil
		}
		if wait.Sleep(ctx, min(pause, MinBackoff)) != nil || p.beingProbed.Load() {
			return
		}
	}
}

// rejectTasks nacks the pending task and all later ones with the fatal error err, until ctx is done. Such a nack normally
// stops the pipeline. If other nodes can do the work, however, the senders only mark this node as unhealthy and probe it.
// rejectTasks then returns true, and leaves the first probe pending, so that it is tried on a new process.
func (q *Queue) rejectTasks(ctx context.Context, err error) (hasProbe bool) {
	err = cmp.Or(err, context.Cause(ctx))
	for q.nackPending(err); q.receive(ctx, q.pool.sharedTasks); q.nackPending(err) {
		if q.pool.beingProbed.Load() && health.IsLocal(err) && ctx.Err() == nil { // IsLocal: the cause may be specific to this machine
			return true
		}
	}
	return false
}

// failedStarts counts the processes of a pool that exited without reading. Those that ran concurrently count as one.
// The count is needed because few records, spread over many slots, would take long to exhaust any one slot's backoff.
type failedStarts struct {
	mu              sync.Mutex
	count           int
	firstAt, lastAt time.Time // when the first and the last counted process exited
}

func (f *failedStarts) reset() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.count = 0
}

// add counts a process, and reports whether the program has had enough chances to start.
func (f *failedStarts) add(startedAt, now time.Time) (isExhausted bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.count == 0 {
		f.firstAt = now
	}
	if f.count == 0 || startedAt.After(f.lastAt) {
		f.count, f.lastAt = f.count+1, now
	}
	return f.count >= MaxFailedStarts && now.Sub(f.firstAt) >= MinStartingTime
}
