package run

import (
	"context"
	"errors"
	"os"
	"syscall"
	"time"

	"weir/internal/run/runmonitor"
	"weir/internal/run/supervisor"
	"weir/node/api"
)

const (
	// MaxPollInterval is the longest time between two polls of a small cluster's status. It is short enough to keep a progress
	// display moving, and to notice a change of leader promptly.
	MaxPollInterval = 150 * time.Millisecond
	// pollAgeDivisor ties the poll interval to the age of a run, so that the end of a short run is noticed after at most
	// 1/16 of its duration.
	pollAgeDivisor = 16
	// minPollPerNode is the shortest poll interval, per node. Responding to a poll costs a node about a tenth of this in
	// CPU time.
	minPollPerNode = 4 * time.Millisecond
	// steadyPollPerNode lengthens that interval for more nodes, up to a second. All nodes share this machine, so polling would
	// otherwise take a growing share of it.
	steadyPollPerNode = 30 * time.Millisecond
	// During the first startupPeriod of a run, a poll is abandoned after startupPollTimeout. A node that has restarted from
	// its data directory may at first query the others at their addresses from the earlier run, where nobody responds.
	startupPeriod      = 500 * time.Millisecond
	startupPollTimeout = 100 * time.Millisecond
	// drainTimeout is how long the processes may drain after a timeout. When the flag --timeout expires, the
	// command allows the run five seconds to end, so this leaves one second for cleanup.
	drainTimeout = 4 * time.Second
)

// LocalProcesses runs a pipeline with each node in a child process on this machine, as `weir up` does. It is one of the
// Targets that can be passed to this package's function Run. With this target, Run must be called on the main thread.
// The children are set to die with their parent, and Linux ties that to the thread that started them.
type LocalProcesses struct {
	// Config configures the supervisor, which starts and stops the processes. The caller need not set its fields Plan,
	// Drain and Watch. The method run fills them in.
	supervisor.Config
	Signals chan os.Signal // The first signal drains the nodes, and the second one kills them.

	// Seen is what the supervisor has last observed about the processes. It is updated with each polled status, so the
	// caller's status callback, cfg.Look in the method run, can read it.
	Seen    supervisor.ProcessInfo
	Outcome supervisor.Outcome // how the run ended; set before Run returns
}

func (t *LocalProcesses) run(ctx context.Context, cfg Config) error {
	defer context.AfterFunc(ctx, func() {
		// If the drain after a timeout takes too long, kill the nodes with an interrupt. CallWait is extra time for the calls
		// to programs and endpoints that are in progress.
		if timedOut, ok := errors.AsType[TimeoutError](context.Cause(ctx)); ok {
			time.AfterFunc(drainTimeout+timedOut.CallWait, t.sendInterrupt)
		}
	})()
	t.Drain = ctx.Done()
	t.Plan = cfg.Plan
	t.Watch = func(ctx context.Context, sup *supervisor.Supervisor) error {
		return watchPipeline(ctx, t.statusSource(sup), cfg.pipeline().Name, cfg.Look)
	}
	if job := t.Task; job != nil { // The run ends with the job, and not with the watch.
		t.Task = func(ctx context.Context) error {
			if err := job(ctx); err != nil {
				return err
			}
			return runmonitor.StatusSource{Audit: t.audit}.AwaitAudit(ctx, cfg.pipeline().Name)
		}
	}
	t.Outcome = supervisor.Run(t.Config, t.Signals)
	return t.Outcome.Err
}

// audit implements runmonitor.StatusSource.Audit, through the first node. A failed request is repeated, like one for the
// status, since the supervisor restarts that node or ends the run.
func (t *LocalProcesses) audit(ctx context.Context, pipeline string) (result api.Audit) {
	if api.Do(ctx, "unix:"+t.Socket, api.Path("POST /v1/pipelines/%s/audit", pipeline), nil, &result) != nil {
		return api.Audit{Pending: true}
	}
	return result
}

// sendInterrupt passes SIGTERM to the supervisor, which treats it like Ctrl-C. It does not block.
func (t *LocalProcesses) sendInterrupt() {
	select {
	case t.Signals <- syscall.SIGTERM:
	default: // A signal is already pending.
	}
}

// statusSource tells watchPipeline how and when to poll. The status of the entire cluster comes from the first of the
// child processes, through the Unix socket t.Socket.
//
// The result leaves Drain unset, the callback that would stop the taps on an interrupt. The supervisor handles signals
// itself, because the first child may be unresponsive.
func (t *LocalProcesses) statusSource(sup *supervisor.Supervisor) runmonitor.StatusSource {
	start, finished := time.Now(), false
	longestDelay := min(max(time.Duration(len(t.Nodes))*steadyPollPerNode, MaxPollInterval), time.Second)
	var pollDelay time.Duration
	status := func(ctx context.Context) (api.Status, error) {
		age := time.Since(start)
		pollDelay = min(max(age/pollAgeDivisor, time.Duration(len(t.Nodes))*minPollPerNode), longestDelay)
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
		// Missing means that the status does not yet list some running process as alive. That node may have more input to
		// read, so the pipeline may not really be finished.
		if finished && t.Seen.Missing {
			pollDelay = MaxPollInterval
		} else if finished && !wasFinished { // The next status will have the final counts.
			pollDelay = 0
		}
		return st, err
	}
	// Ready means that the first poll needs no delay. Pause returns the delay before the next poll, which status has chosen.
	return runmonitor.StatusSource{Status: status, Ready: true, Audit: t.audit, Pause: func(time.Duration) time.Duration { return pollDelay }}
}
