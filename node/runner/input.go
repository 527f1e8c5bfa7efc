package runner

import (
	"context"
	"time"

	"weir/stream"
	"weir/stream/wire"
)

const (
	// inputEvery is the least pause after a question to one other node whether the input of a whole role has ended, and inputEveryMax the
	// longest after all were asked. In between a role asks for some hundredths of its time, since it may have no end.
	inputEvery    = 20 * time.Millisecond
	inputEveryMax = time.Second
	// inputEveryHere is that pause for the role's own node, which answers in microseconds.
	inputEveryHere = 4 * time.Millisecond
)

// attend waits until the sink of a whole role has begun. From then on it tells the tap how far the log is, and when the input has ended.
func (t *tapRunner) attend(run *sourceRun, tap stream.WholeTap) error {
	select {
	case <-t.rr.begun:
	case <-t.rr.reading.Done():
		return context.Cause(t.rr.reading)
	case <-run.ctx.Done():
		return context.Cause(run.ctx)
	}
	noted, err := t.resume(run)
	if err != nil {
		return err
	}
	kept := run.part.lowWater.Next
	t.group.Go(func() { // ended by run.ctx
		for began, ended := time.Now(), false; ; {
			if noted && !ended { // so that it cannot overtake the checkpoint of this end
				t.undo(run)
			}
			end := tap.End
			if spool, ok := tap.(stream.SpoolTap); ok {
				end = spool.Ending()
			}
			if ended = t.inputEnded(run); ended {
				end()
			}
			others := max(len(t.rr.Consensus.State().Roster)-1, 0)
			pause := max(inputEveryHere+inputEvery*time.Duration(others), time.Since(began)/50)
			if t.pause(run.ctx, min(pause, inputEveryMax)) != nil {
				return
			}
			x := t.rr.checkpoints.logged(t.rr.key, run.claim)
			if x.Next > kept && t.note(wire.LowWater{Gen: x.Gen, Next: x.Next, Position: x.Position}) == nil {
				kept = x.Next
				tap.Forget(x.Position)
			}
		}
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
