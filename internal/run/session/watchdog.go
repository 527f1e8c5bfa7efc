package session

import (
	"context"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"weir/internal/base/wait"
	"weir/internal/failure/exitcode"
	"weir/internal/run"
	"weir/internal/run/supervisor"
	"weir/node/api"
)

const (
	// diagnosisTimeout is how long a run that has timed out spends on finding its bottleneck. That takes half a second
	// unless the machine is overloaded.
	diagnosisTimeout = 10 * time.Second
	// drainGracePeriod is how long the run may then take to drain, in addition to the wait for the calls that slow roles
	// have in progress.
	drainGracePeriod = 5 * time.Second
)

// Watchdog enforces --timeout. When the timeout expires, it does what a user would do:
//
//  1. Ask for the bottleneck, as `weir why` does, to include it in the error.
//  2. Interrupt the run, as Ctrl-C does.
//  3. If the run does not stop, abort it, as a second Ctrl-C does.
//
// The next run therefore resumes exactly as it would after those signals. A Watchdog is safe for concurrent use.
type Watchdog struct {
	Timeout time.Duration // 0 means no timeout

	session    atomic.Pointer[Session] // only its immutable fields are read
	timeoutErr atomic.Pointer[error]   // set when the timeout expires
}

// Guard calls fn, and cancels its context when the timeout expires. If fn does not return within the grace period,
// Guard calls abort, which must exit the process.
func (w *Watchdog) Guard(ctx context.Context, fn func(context.Context) error, abort func(ctx context.Context, err error, took time.Duration)) error {
	if w.Timeout == 0 {
		return fn(ctx)
	}
	start := time.Now()
	var wg sync.WaitGroup
	defer wg.Wait()
	watchCtx, stopWatching := context.WithCancel(ctx)
	defer stopWatching()
	ctx, interrupt := context.WithCancelCause(ctx)
	defer interrupt(nil)
	wg.Go(func() { // stopped by stopWatching when fn returns
		if wait.Sleep(watchCtx, w.Timeout) != nil {
			return
		}
		err := exitcode.Errorf(exitcode.TimedOut, "the run has not finished within %s: %s", w.Timeout, w.diagnose(watchCtx))
		w.timeoutErr.Store(&err)
		callWait := w.longestCallWait(watchCtx)
		interrupt(run.TimeoutError{CallWait: callWait}) // the cause tells the run how long to wait for calls in progress
		if wait.Sleep(watchCtx, drainGracePeriod+callWait) == nil {
			abort(watchCtx, err, time.Since(start))
		}
	})
	return w.translateError(fn(ctx))
}

// Session returns the session that w guards, or nil if there is none yet. A session is registered while it is being
// opened, so it may not be completely initialized.
func (w *Watchdog) Session() *Session { return w.session.Load() }

// translateError returns the timeout error if err is an interrupt that the timeout caused, and otherwise err.
func (w *Watchdog) translateError(err error) error {
	if timeoutErr := w.timeoutErr.Load(); timeoutErr != nil && (errors.Is(err, exitcode.ErrInterrupted) || errors.Is(err, context.Canceled)) {
		return *timeoutErr
	}
	return err
}

// diagnose describes the bottleneck of the run, as `weir why` would.
func (w *Watchdog) diagnose(ctx context.Context) string {
	s := w.session.Load()
	if s == nil {
		return "it was still reading its input"
	}
	ctx, cancel := context.WithTimeout(ctx, diagnosisTimeout)
	defer cancel()
	var why api.Why
	err := api.Do(ctx, "unix:"+s.Socket, api.Path("GET /v1/why?pipeline=%s", s.clusterPipelineName()), nil, &why)
	if err != nil || len(why.Limits) == 0 {
		return "its nodes are not ready, or do not respond"
	}
	// why.Limits lists the bottlenecks, one for each pipeline, and the request named only one pipeline.
	return strings.TrimSpace(why.Limits[0].Text + " " + why.Limits[0].Advice)
}

// longestCallWait returns how long Ctrl-C would wait for the calls that slow roles have in progress.
func (w *Watchdog) longestCallWait(ctx context.Context) (longest time.Duration) {
	s := w.session.Load()
	if s == nil {
		return 0
	}
	ctx, cancel := context.WithTimeout(ctx, drainGracePeriod)
	defer cancel()
	st, _ := api.Get(ctx, "unix:"+s.Socket) // Without a status, assume that there are no calls.
	for _, role := range s.filterStatus(st).Roles {
		longest = max(longest, time.Duration(role.CallWaitMS)*time.Millisecond)
	}
	return longest
}

// StatsOfHungRun returns the statistics of a run that does not stop. The counts are 0 if the node at s.Socket does not
// respond. It may be called from any goroutine.
func (s *Session) StatsOfHungRun(ctx context.Context, err error, elapsed time.Duration) RunStats {
	st, _ := api.Get(ctx, "unix:"+s.Socket)
	// The last argument would describe the leader that --kill-orchestrator has killed. It is left empty here.
	stats := StatsFromStatus(s.filterStatus(st), s.Name, supervisor.LeaderKill{})
	stats.State = "failed"
	stats.Reason = err.Error()
	stats.Seconds = elapsed.Round(time.Millisecond).Seconds()
	stats.Nodes = len(s.Nodes)
	stats.AtLeast = true // Records may still be moving, so the counts are lower bounds.
	return stats
}
