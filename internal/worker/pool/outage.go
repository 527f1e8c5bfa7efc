package pool

// This file handles a pool whose processes all keep crashing. A backoff between restarts would make hundreds of records
// wait in the pool, where neither the role's breaker nor a stop can reach them. In a role with a breaker, the pool
// therefore restarts without delay and soon returns the waiting records. The breaker's probes then space the restarts.

import (
	"context"
	"errors"

	"weir/internal/failure/breaker"
	"weir/internal/record/takeover"
	"weir/internal/worker/blame"
	"weir/internal/worker/calls"
	"weir/stream"
)

// maxCrashesInRow is how many processes of a slot may crash on groups of records before the records are sent alone.
const maxCrashesInRow = 8

// crashStreak describes the processes of one slot that have crashed since the slot's last success.
type crashStreak struct {
	count   int
	lastErr error
	// mayBeRecord is set if the last process had read a record, and did not classify its failure by an exit code.
	mayBeRecord bool
}

// add records that a process has exited with err, which is nil for a clean exit.
func (s *crashStreak) add(process *Health, err error) {
	if err == nil || process.hasSucceeded.Load() {
		*s = crashStreak{}
	}
	if err != nil {
		*s = crashStreak{count: s.count + 1, lastErr: err, mayBeRecord: process.conn.StdinBytesRead > 0 && stream.ExitCode(err) == 0}
	}
}

// notSentError fails a record that the pool has returned without starting a process for it.
type notSentError string

func (e notSentError) Error() string { return string(e) }

// WasNotSent reports whether the pool has returned a record that must go back to its sender, and not to the pool again.
func WasNotSent(err error) bool {
	_, ok := errors.AsType[notSentError](err)
	return ok || errors.Is(err, takeover.ErrLoading)
}

// leavesRestartsToBreaker reports whether the role has a breaker, and the failures of a slot may be an outage. That
// requires a program which works in no other slot, and which has either worked or has read several different records. A
// resumed run may well start with nothing but bad ones. callerCtx is that of any recent task.
func (p *Pool) leavesRestartsToBreaker(callerCtx context.Context, s *slot) bool {
	_, hasBreaker := breaker.GuardOf[stream.Record](callerCtx)
	mayWork := p.Attempts > 1
	if !p.HasResponded() {
		mayWork = s.history().HasStreak()
	}
	return hasBreaker && mayWork && p.workingSibling(s) == nil
}

// checkRestart returns the error with which t goes back to its caller, or nil if a process may be started for it.
func (p *Pool) checkRestart(s *slot, t *Task, crashes crashStreak) error {
	if crashes.count == 0 || t.callerCtx.Err() != nil { // The other records of a batch may still be wanted.
		return nil
	}
	if p.Attempts == 1 || p.beingProbed.Load() || !p.leavesRestartsToBreaker(t.callerCtx, s) {
		return stream.Sleep(t.callerCtx, 0) // fails if the role has halted
	}
	first, cause := &t.Records[0], notSentError(crashes.lastErr.Error())
	if err := calls.Admit(t.callerCtx, first, cause); err != nil {
		return err
	}
	if crashes.count > maxCrashesInRow && crashes.mayBeRecord && first.Attempt == 1 {
		// Doubt has each record come back alone, so that the breaker counts each further crash.
		return withPenalty(cause, blame.Doubt)
	}
	return nil
}
