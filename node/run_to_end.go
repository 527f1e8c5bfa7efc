package node

import (
	"context"
	"errors"
	"fmt"
	"time"

	"weir/consensus/state"
	"weir/internal/cluster/runmonitor"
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

// ErrUnreadable reports that a pipeline finished without reading some of its input files. A later run reads them once
// they can be opened. The text is worded as the last clause of the message that [Unreadable] builds.
var ErrUnreadable = errors.New("all other input is done")

// Unreadable returns an error that wraps [ErrUnreadable] and names the cause if the taps of p have skipped files that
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
		return fmt.Errorf("role %s cannot read %s; %w", first.Role, first.Unreadable, ErrUnreadable)
	}
	return fmt.Errorf("role %s cannot read %s; the log names %d more; %w", first.Role, first.Unreadable, numFiles-1, ErrUnreadable)
}

// runnable is the part of a Node that RunToEnd needs.
type runnable interface {
	api.Source // provides the Status method
	Run(ctx context.Context) error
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
	source := runmonitor.StatusSource{Status: n.Status, Ended: stopped}
	// Pause returns the delay before the next poll.
	source.Pause = func(sinceLogChange time.Duration) time.Duration {
		return min(max(sinceLogChange/pollBackoffDivisor, minPollInterval), interval)
	}
	if n, ok := n.(*Node); ok {
		source.Changed, source.Audit = n.consensus.Changed, n.Audit
	}
	p, err := runmonitor.Watch(ctx, source, pipeline, onStatus)
	switch {
	case errors.Is(err, runmonitor.ErrStoppedEarly): // The node stopped by itself, or is draining because ctx is done.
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

// Dismiss removes a temporary pipeline: one that a command such as "weir run --join" has added to the cluster for as long
// as the command runs. The command runs a temporary node of its own, which is the pipeline's Owner.
//
// If abort is set, the pipeline is failed first, so that all nodes stop its programs and drop the records in flight.
// Dismiss returns once the removal is in the Raft log, which may be before the cluster has finished cleaning up.
func (n *Node) Dismiss(ctx context.Context, pipeline string, abort bool) error {
	p, exists := n.consensus.State().Pipeline(pipeline)
	proposeUntil := func(c state.Command, done func(state.Pipeline) bool) error {
		return n.consensus.ProposeUntil(ctx, c, func(s *state.State) bool {
			current, exists := s.Pipeline(pipeline)
			return !exists || done(current)
		})
	}
	if exists && p.Owner != "" && p.Owner != n.self.ID {
		// The pipeline was left behind by the node of another command. Normally the leader removes such a pipeline, and declares
		// its owner lost at the same time. Here this node removes the pipeline, so it must also declare the owner lost. A
		// temporary node always has boot number 1. If the proposal fails, the only effect is a stale row in the status.
		defer n.consensus.Propose(ctx, state.GiveUp(p.Owner, 1))
	}
	if exists && abort {
		fail := state.Fail(pipeline, "the command that ran it has ended", 1) // 1 is the exit code
		if err := proposeUntil(fail, func(p state.Pipeline) bool { return p.Failed != nil }); err != nil {
			return err
		}
	}
	return proposeUntil(state.Remove(pipeline, p.Version), func(p state.Pipeline) bool { return p.Removed })
}
