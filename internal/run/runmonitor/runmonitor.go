// Package runmonitor provides the polling loop that follows a pipeline until it finishes or fails. All run modes share
// this loop, whether their nodes run in this process, in child processes or on a cluster. Only [RunToEnd] runs a node
// itself.
package runmonitor

import (
	"context"
	"errors"
	"time"

	"weir/internal/failure/exitcode"
	"weir/node/api"
)

// auditRetryDelay is the pause before a pending audit is requested again. It matters only if the request fails immediately.
const auditRetryDelay = 10 * time.Millisecond

// pollDelayAfterChange is the delay between a change in the Raft log and the next poll. It gives the roles time to
// react to the change.
const pollDelayAfterChange = time.Millisecond

// A StatusHandler returns one of these errors to override the state that the pipeline reports.
var (
	// ErrDone makes Watch return without an error.
	ErrDone = errors.New("the run is done")
	// ErrKeepWatching makes Watch continue, even if the pipeline has finished or failed.
	ErrKeepWatching = errors.New("the run continues")
)

// ErrStoppedEarly is returned by Watch if the nodes exited before the pipeline finished. Watch also returns it if its
// context is canceled, as on Ctrl-C, and StatusSource.Drain does not ask it to continue.
var ErrStoppedEarly = errors.New("the run was stopped early")

// StatusHandler is called with each polled status. Any error other than ErrKeepWatching ends the watch.
type StatusHandler = func(api.Status) error

// StatusSource describes how and when Watch polls the nodes of a pipeline. Only Status and Pause are required.
type StatusSource struct {
	// Status fetches the current status. An error means that the nodes are not up yet or are shutting down, and Watch
	// tries again.
	Status func(context.Context) (api.Status, error)
	// Pause returns the poll interval, which is the delay before the next poll. elapsed is the time since the watch
	// started, or since the Raft log last changed.
	Pause func(elapsed time.Duration) time.Duration
	// Ready means that the nodes are already up, so Watch polls for the first status without a delay.
	Ready bool
	// Changed returns a channel that is closed at the next change in the Raft log. Such a change ends the current delay
	// early.
	Changed func() <-chan struct{}
	// Ended is closed when the nodes have exited.
	Ended <-chan struct{}
	// Drain is called when the context of Watch is canceled. It stops the taps, and reports whether Watch should continue
	// until the records in flight are finished.
	Drain func() bool
	// Audit makes one request to count the responses of the pipeline's programs in mode line.
	Audit func(ctx context.Context, pipeline string) api.Audit
}

// Watch polls src until the named pipeline has finished or failed, and returns the pipeline's final status. If the
// watch ends for any other reason, it returns the zero Pipeline. Each status is passed to onStatus, which may be nil.
// A failure is passed on only when the calls in flight have finished.
//
// If ctx is canceled, src.Drain decides whether the watch continues. The caller is responsible for stopping the nodes.
func Watch(ctx context.Context, src StatusSource, pipeline string, onStatus StatusHandler) (api.Pipeline, error) {
	lastChangeAt, changed := time.Now(), src.nextChange()
	isFinishingCalls := false // the pipeline has failed, and needs its nodes until its calls are stored
	for pollNow := src.Ready; ; pollNow = false {
		if !pollNow {
			select {
			case <-src.Ended:
				return api.Pipeline{}, ErrStoppedEarly
			case <-ctx.Done():
				if src.Drain == nil || !isFinishingCalls && !src.Drain() {
					return api.Pipeline{}, ErrStoppedEarly
				}
				ctx = context.WithoutCancel(ctx)
			case <-changed:
				time.Sleep(pollDelayAfterChange)
				lastChangeAt, changed = time.Now(), src.nextChange()
			case <-time.After(src.Pause(time.Since(lastChangeAt))):
			}
		}
		st, err := src.Status(ctx)
		if err != nil {
			continue
		}
		if isFinishingCalls = PipelineOf(st, pipeline).FinishingCalls; isFinishingCalls {
			continue
		}
		if onStatus != nil {
			err = onStatus(st)
		}
		switch p := PipelineOf(st, pipeline); {
		case errors.Is(err, ErrKeepWatching):
		case errors.Is(err, ErrDone):
			return api.Pipeline{}, src.AwaitAudit(ctx, pipeline)
		case err != nil:
			return api.Pipeline{}, err
		case p.State == "finished":
			if err := src.AwaitAudit(ctx, pipeline); err != nil {
				return api.Pipeline{}, err
			}
			return p, nil
		case IsTerminal(p):
			return p, nil
		}
	}
}

// An AuditError says why responses may have gone to the wrong records.
type AuditError string

func (e AuditError) Error() string { return string(e) }

// A CloseError is the failure of a function's close, which may end in a traceback.
type CloseError string

func (e CloseError) Error() string {
	return string(e) + "\nits records are acked, so resuming skips them: fix the cause, and start over with --from-start"
}

// AwaitAudit is the last step of a successful run. It returns an error if a program in mode line has printed more lines
// than it read, or the close of a function has failed, so that the output is suspect.
func (src StatusSource) AwaitAudit(ctx context.Context, pipeline string) error {
	for src.Audit != nil {
		switch result := src.Audit(ctx, pipeline); {
		case result.Pending: // After a failure too, the other processes must finish deleting their stored responses.
		case result.Failure != "":
			return exitcode.Wrap(exitcode.Config, AuditError(result.Failure))
		case result.CloseFailure != "":
			return exitcode.Wrap(exitcode.Failed, CloseError(result.CloseFailure))
		default:
			return nil
		}
		select {
		case <-src.Ended:
			return ErrStoppedEarly
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-time.After(auditRetryDelay):
		}
	}
	return nil
}

func (src StatusSource) nextChange() <-chan struct{} {
	if src.Changed == nil {
		return nil
	}
	return src.Changed()
}

// IsTerminal reports whether a pipeline has finished or failed.
func IsTerminal(p api.Pipeline) bool { return p.State == "finished" || p.State == "failed" }

// PipelineOf returns the named pipeline of a status. If the status has no such pipeline, only Name is set in the
// result, so its State is "".
func PipelineOf(st api.Status, name string) api.Pipeline {
	for _, p := range st.Pipelines {
		if p.Name == name {
			return p
		}
	}
	return api.Pipeline{Name: name}
}
