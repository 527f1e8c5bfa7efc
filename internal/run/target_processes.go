package run

import (
	"context"
	"errors"
	"os"
	"syscall"
	"time"

	"weir/internal/run/supervisor"
	"weir/internal/runmonitor"
	"weir/node/api"
)

const (
	// MaxPollInterval is the longest time between two status polls. It is short enough to keep a progress display moving
	// and to know the current leader.
	MaxPollInterval = 150 * time.Millisecond
	// pollAgeDivisor ties the poll interval to the age of a run, so that the end of a short run is noticed after at most
	// 1/16 of its duration.
	pollAgeDivisor = 16
	// minPollPerNode is the shortest poll interval, per node. Responding to a poll costs a node about a tenth of this in
	// CPU time.
	minPollPerNode = 4 * time.Millisecond
	// During the first startupPeriod of a run, a poll is abandoned after startupPollTimeout, because it may be waiting
	// for a node at the address which that node had in an earlier run.
	startupPeriod      = 500 * time.Millisecond
	startupPollTimeout = 100 * time.Millisecond
	// drainTimeout is how long the processes may drain after the context is canceled. It leaves one second of the grace
	// period of --timeout for cleanup.
	drainTimeout = 4 * time.Second
)

// LocalProcesses is the Target that runs each node in a child process on this machine, as `weir up` does. With this
// target, Run must be called on the main thread: see supervisor.Run.
type LocalProcesses struct {
	// Config configures the supervisor, which starts and stops the processes. Run fills in its Plan, and its Watch, the
	// function that polls the pipeline until it ends.
	supervisor.Config
	Signals chan os.Signal // The first signal drains the nodes, and the second one kills them.

	// Seen is the supervisor's latest information about the processes. It is updated before each polled status is passed to
	// the caller's callback, which is the field Look of this package's Config.
	Seen    supervisor.ProcessInfo
	Outcome supervisor.Outcome // Run sets it before it returns.
}

func (t *LocalProcesses) run(ctx context.Context, cfg Config) error {
	defer context.AfterFunc(ctx, func() {
		t.sendInterrupt()
		timedOut, _ := errors.AsType[TimeoutError](context.Cause(ctx))
		// If the drain takes too long, kill the nodes with a second interrupt. A timeout may allow extra time (CallWait)
		// for the calls to programs and endpoints that are in progress.
		time.AfterFunc(drainTimeout+timedOut.CallWait, t.sendInterrupt)
	})()
	t.Plan = cfg.Plan
	t.Watch = func(ctx context.Context, sup *supervisor.Supervisor) error {
		return watchPipeline(ctx, t.statusSource(sup), cfg.pipeline().Name, cfg.Look)
	}
	t.Outcome = supervisor.Run(t.Config, t.Signals)
	return t.Outcome.Err
}

// sendInterrupt signals the supervisor as Ctrl-C would. It does not block.
func (t *LocalProcesses) sendInterrupt() {
	select {
	case t.Signals <- syscall.SIGTERM:
	default: // A signal is already pending.
	}
}

// statusSource returns a source that polls the first node through its Unix socket. The source has no Drain function.
// The supervisor handles signals itself, because the first node may be unresponsive.
func (t *LocalProcesses) statusSource(sup *supervisor.Supervisor) runmonitor.StatusSource {
	start, finished := time.Now(), false
	var pollDelay time.Duration
	status := func(ctx context.Context) (api.Status, error) {
		age := time.Since(start)
		pollDelay = min(max(age/pollAgeDivisor, time.Duration(len(t.Nodes))*minPollPerNode), MaxPollInterval)
		pollCtx, cancel := ctx, func() {}
		if age < startupPeriod {
			pollCtx, cancel = context.WithTimeout(ctx, startupPollTimeout)
		}
		defer cancel()
		st, err := api.Get(pollCtx, "unix:"+t.Socket)
		if err != nil {
			return st, err
		}
		// Update the process information from the status.
		t.Seen, err = sup.Observe(ctx, st)
		wasFinished := finished
		finished = runmonitor.PipelineOf(st, t.Plan.File().Pipeline.Name).State == "finished"
		// Missing means that a running node has not joined yet. That node may have more input to read.
		if finished && t.Seen.Missing {
			pollDelay = MaxPollInterval
		} else if finished && !wasFinished { // The next status will have the final counts.
			pollDelay = 0
		}
		return st, err
	}
	// The first poll needs no delay (Ready), and each poll chooses the delay before the next (Pause).
	return runmonitor.StatusSource{Status: status, Ready: true, Pause: func(time.Duration) time.Duration { return pollDelay }}
}
