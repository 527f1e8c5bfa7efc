package runmonitor

import (
	"context"
	"errors"
	"fmt"
	"time"

	"weir/node/api"
)

const (
	// The delay between two status polls is the time since the Raft log last changed, divided by pollBackoffDivisor. Polls
	// therefore become rarer while nothing happens.
	pollBackoffDivisor = 4
	// minPollInterval is the shortest delay between two status polls. One poll takes about 0.1 ms.
	minPollInterval = time.Millisecond
)

// FailedError reports that a pipeline failed. Its message is the reason for the failure.
type FailedError struct{ Pipeline api.Pipeline }

func (e *FailedError) Error() string { return e.Pipeline.Reason }

// ExitCode returns the exit code for a process that ran the pipeline.
func (e *FailedError) ExitCode() int { return max(e.Pipeline.ExitCode, 1) }

// errUnreadable reports that a pipeline finished without reading some of its input files. A later run reads them once
// they can be opened. The text is worded as the last clause of the message that [Unreadable] builds.
var errUnreadable = errors.New("all other input is done")

// Unreadable returns an error that wraps errUnreadable and names the cause if the taps of p have skipped files that
// they could not read. Otherwise it returns nil.
func Unreadable(p api.Pipeline) error {
	var first api.Tap
	numFiles := 0
	for _, t := range p.Taps {
		if numFiles == 0 {
			first = t
		}
		numFiles += t.Files.Unreadable
	}
	switch numFiles {
	case 0:
		return nil
	case 1:
		return fmt.Errorf("role %s cannot read %s; %w", first.Role, first.Unreadable, errUnreadable)
	}
	return fmt.Errorf("role %s cannot read %s; the log names %d more; %w", first.Role, first.Unreadable, numFiles-1, errUnreadable)
}

// runnable is the part of a node.Node that RunToEnd needs.
type runnable interface {
	api.Source // provides the Status method
	Run(ctx context.Context) error
}

// Observable is a runnable that also reports changes in its Raft log, and audits its programs.
type Observable interface {
	StateChanged() <-chan struct{}
	Audit(ctx context.Context, pipeline string) api.Audit
}

// RunToEnd runs n until the named pipeline has finished or failed, or ctx is done. The node has stopped completely when
// RunToEnd returns.
//
// RunToEnd polls the status at least once per interval, and more often after a change in the Raft log, such as the end
// of a partition. Each status is passed to onStatus, which may be nil. An error from onStatus stops the node.
func RunToEnd(ctx context.Context, n runnable, pipeline string, interval time.Duration, onStatus func(api.Status) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var runErr error
	stopped := make(chan struct{})
	go func() { // stopped by cancel
		defer close(stopped)
		runErr = n.Run(ctx)
	}()
	source := StatusSource{Status: n.Status, Ended: stopped}
	// Pause returns the delay before the next poll.
	source.Pause = func(sinceLogChange time.Duration) time.Duration {
		return min(max(sinceLogChange/pollBackoffDivisor, minPollInterval), interval)
	}
	if n, ok := n.(Observable); ok {
		source.Changed, source.Audit = n.StateChanged, n.Audit
	}
	p, err := Watch(ctx, source, pipeline, onStatus)
	switch {
	case errors.Is(err, ErrStoppedEarly): // The node stopped by itself, or is draining because ctx is done.
		<-stopped
		return errors.Join(runErr, context.Cause(ctx))
	case p.State == "failed":
		err = &FailedError{Pipeline: p}
	case p.State == "finished":
		err = Unreadable(p)
	}
	cancel(nil)
	<-stopped
	return errors.Join(err, runErr)
}
