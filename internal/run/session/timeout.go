package session

import (
	"context"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"weir/internal/base/wait"
	"weir/internal/exitcode"
	"weir/internal/run"
	"weir/internal/run/supervisor"
	"weir/node/api"
)

const (
	// causeWait is how long a run that has timed out looks for the cause. That takes half a second, unless the machine is overloaded.
	causeWait = 10 * time.Second
	// timeoutGrace is how long it may then take to finish its records, besides the wait for the calls of slow roles.
	timeoutGrace = 5 * time.Second
)

// Watchdog carries out --timeout. It does what a user would: weir why, Ctrl-C, and a second Ctrl-C if the run hangs. So the next run
// continues as after these. Any goroutine may call its methods.
type Watchdog struct {
	Timeout time.Duration // 0: none

	session atomic.Pointer[Session] // Only its constant fields are read.
	expired atomic.Pointer[error]
}

// Guard calls do, and interrupts its context at the timeout. If do does not return then, Guard calls abort, which ends the process.
func (w *Watchdog) Guard(ctx context.Context, do func(context.Context) error, abort func(ctx context.Context, err error, took time.Duration)) error {
	if w.Timeout == 0 {
		return do(ctx)
	}
	began := time.Now()
	var wg sync.WaitGroup
	defer wg.Wait()
	running, returned := context.WithCancel(ctx)
	defer returned()
	ctx, interrupt := context.WithCancelCause(ctx)
	defer interrupt(nil)
	wg.Go(func() { // ended by returned
		if wait.Sleep(running, w.Timeout) != nil {
			return
		}
		err := exitcode.Errorf(exitcode.TimedOut, "the run has not finished within %s: %s", w.Timeout, w.cause(running))
		w.expired.Store(&err)
		calls := w.callWait(running)
		interrupt(run.TimeoutError{CallWait: calls})
		if wait.Sleep(running, timeoutGrace+calls) == nil {
			abort(running, err, time.Since(began))
		}
	})
	return w.explain(do(ctx))
}

// Session returns the session that it watches, or nil. Open may not have returned it yet.
func (w *Watchdog) Session() *Session { return w.session.Load() }

// explain replaces an interrupt that the timeout has caused.
func (w *Watchdog) explain(err error) error {
	if expired := w.expired.Load(); expired != nil && (errors.Is(err, exitcode.ErrInterrupted) || errors.Is(err, context.Canceled)) {
		return *expired
	}
	return err
}

// cause returns what weir why says.
func (w *Watchdog) cause(ctx context.Context) string {
	s := w.session.Load()
	if s == nil {
		return "it was still reading its input"
	}
	ctx, cancel := context.WithTimeout(ctx, causeWait)
	defer cancel()
	var why api.Why
	err := api.Do(ctx, "unix:"+s.Socket, api.Path("GET /v1/why?pipeline=%s", s.loggedName()), nil, &why)
	if err != nil || len(why.Limits) == 0 {
		return "its nodes are not ready, or do not answer"
	}
	return strings.TrimSpace(why.Limits[0].Text + " " + why.Limits[0].Advice)
}

// callWait returns how long Ctrl-C would wait for the calls of slow roles.
func (w *Watchdog) callWait(ctx context.Context) (longest time.Duration) {
	s := w.session.Load()
	if s == nil {
		return 0
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	st, _ := api.Get(ctx, "unix:"+s.Socket) // Without a status, no call is known.
	for _, role := range s.onlyOwn(st).Roles {
		longest = max(longest, time.Duration(role.CallWaitMS)*time.Millisecond)
	}
	return longest
}

// StatsOfHungRun returns the figures of a run that hangs. Without a status, the counts are 0. Any goroutine may call it.
func (s *Session) StatsOfHungRun(ctx context.Context, err error, took time.Duration) RunStats {
	st, _ := api.Get(ctx, "unix:"+s.Socket)
	figs := StatsFromStatus(s.onlyOwn(st), s.Name, supervisor.LeaderKill{})
	figs.State = "failed"
	figs.Reason = err.Error()
	figs.Seconds = took.Round(time.Millisecond).Seconds()
	figs.Nodes = len(s.Nodes)
	figs.AtLeast = true
	return figs
}
