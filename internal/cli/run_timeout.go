package cli

import (
	"context"
	"errors"
	"io"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"weir/internal/base/exit"
	"weir/internal/base/terminal"
	"weir/internal/base/wait"
	"weir/internal/run/supervisor"
	"weir/node/api"
)

const (
	// causeWait is how long a run that has timed out looks for the cause. That takes half a second, unless the machine is overloaded.
	causeWait = 10 * time.Second
	// timeoutGrace is how long it may then take to finish its records, and reportWait to say that it could not.
	timeoutGrace = 5 * time.Second
	reportWait   = time.Second
)

// watchdog carries out --timeout. It does what a user would: weir why, Ctrl-C, and a second Ctrl-C if the run hangs. So the next run
// continues as after these. Any goroutine may call its methods.
type watchdog struct {
	timeout time.Duration // 0: none
	run     atomic.Pointer[watched]
	expired atomic.Pointer[error]
}

// watched is a run, of which only the constant fields are read, and the name of its pipeline in the cluster.
type watched struct {
	*localRun
	pipeline string
}

// guard calls do, and interrupts its context at the timeout. If do does not return then, guard ends the process.
func (w *watchdog) guard(ctx context.Context, stderr io.Writer, do func(context.Context) error) error {
	if err := checkTimeout(w.timeout); err != nil {
		return err
	}
	if w.timeout == 0 {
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
		if wait.Sleep(running, w.timeout) != nil {
			return
		}
		err := exit.Errorf(exit.TimedOut, "the run has not finished within %s: %s", w.timeout, w.cause(running))
		w.expired.Store(&err)
		interrupt(exit.ErrInterrupted)
		if wait.Sleep(running, timeoutGrace) == nil {
			w.abort(running, stderr, err, time.Since(began))
		}
	})
	return w.explain(do(ctx))
}

func checkTimeout(timeout time.Duration) error {
	if timeout < 0 {
		return exit.Errorf(exit.Usage, "--timeout %s: choose a time from 0 on", timeout)
	}
	return nil
}

// watch names the run to ask for the cause. w may be nil.
func (w *watchdog) watch(r *localRun, pipeline string) {
	if w != nil {
		w.run.Store(&watched{r, pipeline})
	}
}

// fired reports whether the time is over. w may be nil.
func (w *watchdog) fired() bool { return w != nil && w.expired.Load() != nil }

// explain replaces an interrupt that the timeout has caused. w may be nil.
func (w *watchdog) explain(err error) error {
	if w.fired() && (errors.Is(err, exit.ErrInterrupted) || errors.Is(err, context.Canceled)) {
		return *w.expired.Load()
	}
	return err
}

// cause returns what weir why says.
func (w *watchdog) cause(ctx context.Context) string {
	r := w.run.Load()
	if r == nil {
		return "it was still reading its input"
	}
	ctx, cancel := context.WithTimeout(ctx, causeWait)
	defer cancel()
	why, err := askWhy(ctx, "unix:"+r.socket, []string{r.pipeline})
	if err != nil || len(why.Limits) == 0 {
		return "its nodes are not ready, or do not answer"
	}
	return strings.TrimSpace(why.Limits[0].Text + " " + why.Limits[0].Advice)
}

// abort reports the timeout and ends the process with its programs, even if stdout or stderr is what hangs.
func (w *watchdog) abort(ctx context.Context, stderr io.Writer, err error, took time.Duration) {
	ctx, reported := context.WithTimeout(ctx, reportWait)
	go func() { // ended with the process
		defer reported()
		r := w.run.Load()
		if r != nil {
			r.con.Show("")
			defer r.abandon()
		}
		sayFailure(stderr, exit.TimedOut, terminal.Printable(err.Error()))
		if r != nil && r.cfg.JSON {
			_ = writeJSON(r.stdout, r.lastFigures(ctx, err, took), false) // The exit code tells of the failure.
		}
	}()
	<-ctx.Done()
	exitAtOnce(exit.TimedOut)
}

// lastFigures returns the figures of a run that hangs. Without a status, the counts are 0.
func (r *watched) lastFigures(ctx context.Context, err error, took time.Duration) figures {
	ctx, cancel := context.WithTimeout(ctx, reportWait/2)
	defer cancel()
	st, _ := api.Get(ctx, "unix:"+r.socket)
	name := r.spec.Pipeline.Name
	figs := figuresOf(onlyPipeline(st, r.pipeline, name), name, supervisor.Kill{})
	figs.State = "failed"
	figs.Reason = err.Error()
	figs.Seconds = took.Round(time.Millisecond).Seconds()
	figs.Nodes = len(r.plan)
	figs.AtLeast = true
	return figs
}

// signalAtEnd passes the end of ctx on to the supervisor of `up`. A second signal lets it kill its nodes and tidy up within the grace.
func signalAtEnd(ctx context.Context, signals chan<- os.Signal) (stop func() bool) {
	send := func() {
		select {
		case signals <- syscall.SIGTERM:
		default: // The user has sent enough.
		}
	}
	return context.AfterFunc(ctx, func() {
		send()
		time.AfterFunc(timeoutGrace-reportWait, send)
	})
}
