package runner

import (
	"context"
	"fmt"
	"slices"
	"time"

	"weir/consensus"
	"weir/stream"
)

const (
	// inputEvery is the least pause after a question to one node whether the input of a whole role has ended, and inputEveryMax the
	// longest after all were asked. In between a role asks for some hundredths of its time, since it may have no end.
	inputEvery    = 20 * time.Millisecond
	inputEveryMax = time.Second
)

// attend waits until the sink of a whole role has begun. From then on it tells the tap how far the log is, and when the input has ended.
func (t *tapRunner) attend(run *sourceRun, tap stream.WholeTap) error {
	for !t.rr.begun.Load() {
		if err := t.pause(run.ctx, retryMin); err != nil {
			return err
		}
	}
	t.group.Go(func() { // ended by run.ctx
		for began := time.Now(); !t.inputEnded(run); {
			pause := max(inputEvery*time.Duration(len(t.rr.Consensus.State().Roster)), time.Since(began)/50)
			if t.pause(run.ctx, min(pause, inputEveryMax)) != nil {
				return
			}
			if x := t.rr.checkpoints.logged(t.rr.key, run.claim); x.Next > 0 {
				tap.Forget(x.Position)
			}
		}
		tap.End()
	})
	return nil
}

// inputEnded reports whether a whole role has all input of the generations that the taps before it have now.
func (t *tapRunner) inputEnded(run *sourceRun) bool {
	rr, s := t.rr, t.rr.Consensus.State()
	p, _ := s.Pipeline(rr.key.Pipeline)
	rr.mu.Lock()
	run.part.upstream = upstream(p, rr.key.Role)
	rr.mu.Unlock()
	return rr.InputEnded(run.ctx, rr.key.Pipeline, rr.key.Role)
}

// pause waits, unless the reading ends.
func (t *tapRunner) pause(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-t.rr.reading.Done():
		return context.Cause(t.rr.reading)
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// failLost fails the pipelines whose input, or what came of it, this node takes with it: no other node has that. It gives up after
// LeaveTimeout.
func (rn *Runner) failLost(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, LeaveTimeout)
	defer cancel()
	for _, rr := range rn.all() {
		tap, ok := rr.cfg.Tap.(stream.WholeTap)
		p, _ := rn.Consensus.State().Pipeline(rr.key.Pipeline)
		claimed := slices.ContainsFunc(p.Claims, func(c consensus.Claim) bool {
			return c.Role == rr.key.Role && c.Holder == rn.Self.ID && !c.Done
		})
		if !ok || tap.Kept() || !claimed || rr.done() || rr.ctx.Err() != nil {
			continue
		}
		reason := fmt.Sprintf("role %s: node %s has left with its input: start the run again, with --data-dir if nodes may leave", rr.key.Role, rn.Self.ID)
		rr.Log.Warn("a pipeline fails, since this node leaves", "pipeline", rr.key.Pipeline, "reason", reason)
		_ = rn.Consensus.ProposeUntil(ctx, consensus.Fail(rr.key.Pipeline, reason, 1), func(s *consensus.State) bool {
			p, known := s.Pipeline(rr.key.Pipeline)
			return !known || p.Failed != nil
		})
	}
}
