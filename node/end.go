package node

import (
	"context"
	"errors"
	"fmt"
	"time"

	"weir/consensus"
	"weir/internal/runmonitor"
	"weir/node/api"
)

const (
	// lookShare sets the pause between two looks at the status: a quarter of the time since the log last changed.
	lookShare = 4
	// lookMin is the least time between two looks at the status, each of which takes some 0.1 ms.
	lookMin = time.Millisecond
)

// FailedError says that a pipeline failed, and why.
type FailedError struct{ Pipeline api.Pipeline }

func (e *FailedError) Error() string { return e.Pipeline.Reason }

// ExitCode is the exit code of a process that ran the pipeline.
func (e *FailedError) ExitCode() int { return max(e.Pipeline.ExitCode, 1) }

// ErrUnreadable says that a pipeline has finished without some of its files. A later run reads them when they can be opened.
var ErrUnreadable = errors.New("all other input is done")

// Unreadable returns an ErrUnreadable that names the cause, if the taps of a pipeline have left files out. Else it returns nil.
func Unreadable(p api.Pipeline) error {
	var first api.Tap
	n := 0
	for _, t := range p.Taps {
		if n == 0 {
			first = t
		}
		n += t.Files.Unreadable
	}
	switch n {
	case 0:
		return nil
	case 1:
		return fmt.Errorf("role %s cannot read %s; %w", first.Role, first.Unreadable, ErrUnreadable)
	}
	return fmt.Errorf("role %s cannot read %s; the log names %d more; %w", first.Role, first.Unreadable, n-1, ErrUnreadable)
}

// runnable is a Node, as far as RunToEnd needs one.
type runnable interface {
	api.Source
	Run(ctx context.Context) error
}

// RunToEnd runs n until the pipeline has finished or failed, or ctx is done. It returns with nothing running. It asks for the
// status at least once in every, and more often after a change in the log, such as the end of a partition. It gives each status to look,
// which may be nil. An error of look ends n.
func RunToEnd(ctx context.Context, n runnable, pipeline string, every time.Duration, look func(api.Status) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var ran error
	ended := make(chan struct{})
	go func() { // ended by cancel
		defer close(ended)
		ran = n.Run(ctx)
	}()
	place := runmonitor.StatusSource{Status: n.Status, Ended: ended}
	place.Pause = func(quiet time.Duration) time.Duration { return min(max(quiet/lookShare, lookMin), every) }
	if n, ok := n.(*Node); ok {
		place.Changed = n.consensus.Changed
	}
	p, err := runmonitor.Watch(ctx, place, pipeline, look)
	switch {
	case errors.Is(err, runmonitor.ErrStoppedEarly): // The node has ended by itself, or drains since ctx is done.
		<-ended
		return errors.Join(ran, context.Cause(ctx))
	case p.State == "failed":
		err = &FailedError{Pipeline: p}
	case p.State == "finished":
		err = Unreadable(p)
	}
	cancel(nil)
	<-ended
	return errors.Join(err, ran)
}

// Dismiss removes a pipeline that only this node's caller has a use for. With abort, all nodes first stop its programs and drop what is
// in flight. Dismiss returns when the log has that, which may be before the cluster has forgotten the pipeline.
func (n *Node) Dismiss(ctx context.Context, pipeline string, abort bool) error {
	p, there := n.consensus.State().Pipeline(pipeline)
	until := func(c consensus.Command, holds func(consensus.Pipeline) bool) error {
		return n.consensus.ProposeUntil(ctx, c, func(s *consensus.State) bool {
			now, there := s.Pipeline(pipeline)
			return !there || holds(now)
		})
	}
	if there && p.Owner != "" && p.Owner != n.self.ID {
		// The leader gives up a dead caller only for a pipeline that it removes itself. A failure only leaves a row in status.
		defer n.consensus.Propose(ctx, consensus.GiveUp(p.Owner, 1))
	}
	if there && abort {
		fail := consensus.Fail(pipeline, "the command that ran it has ended", 1)
		if err := until(fail, func(p consensus.Pipeline) bool { return p.Failed != nil }); err != nil {
			return err
		}
	}
	return until(consensus.Remove(pipeline, p.Version), func(p consensus.Pipeline) bool { return p.Removed })
}
