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
	// MaxPollInterval is the longest time between two statuses: short enough for a display to look alive, and to find who leads now.
	MaxPollInterval = 150 * time.Millisecond
	// pollShare is the part of a young run's time that may pass before its end is seen: a 16th.
	pollShare = 16
	// pollPerNode is the shortest time between two statuses, for each node. A node's answer takes about a tenth of it in CPU time.
	pollPerNode = 4 * time.Millisecond
	// In the first earlyFor of a run, a status may take only earlyWait. It may be waiting for a node at the address of an earlier run.
	earlyFor  = 500 * time.Millisecond
	earlyWait = 100 * time.Millisecond
	// drainWait is how long processes may drain after the end of the context. It leaves a second of the grace of --timeout to tidy up.
	drainWait = 4 * time.Second
)

// LocalProcesses is this machine, with a process for each node. Call Run on the main thread: see supervisor.Run.
type LocalProcesses struct {
	supervisor.Config                // Run fills in Plan and Watch.
	Signals           chan os.Signal // The first signal drains the nodes, and the second one kills them.

	Seen    supervisor.ProcessInfo // Run sets it before each call of Look.
	Outcome supervisor.Outcome     // Run sets it before it returns.
}

func (at *LocalProcesses) run(ctx context.Context, cfg Config) error {
	defer context.AfterFunc(ctx, func() {
		at.signal()
		timedOut, _ := errors.AsType[TimeoutError](context.Cause(ctx))
		time.AfterFunc(drainWait+timedOut.CallWait, at.signal)
	})()
	at.Plan = cfg.Plan
	at.Watch = func(ctx context.Context, fleet *supervisor.Supervisor) error {
		return watch(ctx, at.place(fleet), cfg.pipeline().Name, cfg.Look)
	}
	at.Outcome = supervisor.Run(at.Config, at.Signals)
	return at.Outcome.Err
}

func (at *LocalProcesses) signal() {
	select {
	case at.Signals <- syscall.SIGTERM:
	default: // The user has sent enough.
	}
}

// place asks the first node for the status. The fleet itself drains at a signal, since that node may not answer.
func (at *LocalProcesses) place(fleet *supervisor.Supervisor) runmonitor.StatusSource {
	began, finished := time.Now(), false
	var pause time.Duration
	status := func(ctx context.Context) (api.Status, error) {
		age := time.Since(began)
		pause = min(max(age/pollShare, time.Duration(len(at.Nodes))*pollPerNode), MaxPollInterval)
		asking, cancel := ctx, func() {}
		if age < earlyFor {
			asking, cancel = context.WithTimeout(ctx, earlyWait)
		}
		defer cancel()
		st, err := api.Get(asking, "unix:"+at.Socket)
		if err != nil {
			return st, err
		}
		at.Seen, err = fleet.Observe(ctx, st)
		before := finished
		finished = runmonitor.PipelineOf(st, at.Plan.File().Pipeline.Name).State == "finished"
		if finished && at.Seen.Missing { // A node that is still to come may have more to read.
			pause = MaxPollInterval
		} else if finished && !before { // The next status has the final counts.
			pause = 0
		}
		return st, err
	}
	return runmonitor.StatusSource{Status: status, Ready: true, Pause: func(time.Duration) time.Duration { return pause }}
}
