package worker

// This file handles a pool whose processes all keep crashing. A backoff between restarts would make hundreds of records
// wait in the pool, where neither the role's breaker nor a stop can reach them. In a role with a breaker, the pool
// therefore restarts without delay and soon returns the waiting records. The breaker's probes then space the restarts.

import (
	"errors"

	"weir/internal/failure/breaker"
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

// add records that a process has exited with err.
func (s *crashStreak) add(proc *pooledProcess, err error) {
	if proc.hasSucceeded.Load() {
		s.count = 0
	}
	*s = crashStreak{count: s.count + 1, lastErr: err, mayBeRecord: proc.cmd.stdinBytesRead > 0 && stream.ExitCode(err) == 0}
}

// notSentError fails a record that the pool has returned without starting a process for it.
type notSentError string

func (e notSentError) Error() string { return string(e) }

func wasNotSent(err error) bool {
	_, ok := errors.AsType[notSentError](err)
	return ok
}

// leavesRestartsToBreaker reports whether the role has a breaker, and the failures of a slot may be an outage. That
// requires a program which works in no other slot, and which has either worked or has read several different records. A
// resumed run may well start with nothing but bad ones. t is any recent task.
func (pool *processPool) leavesRestartsToBreaker(slot *poolSlot, t *task) bool {
	_, hasBreaker := breaker.GuardOf[stream.Record](t.callerCtx)
	mayWork := pool.attempts > 1
	if !pool.hasResponded.Load() {
		_, mayWork = slot.history()
	}
	return hasBreaker && mayWork && pool.workingSibling(slot) == nil
}

// checkRestart returns the error with which t goes back to its caller, or nil if a process may be started for it.
func (pool *processPool) checkRestart(slot *poolSlot, t *task, crashes crashStreak) error {
	if crashes.count == 0 {
		return nil
	}
	if err := stream.Sleep(t.callerCtx, 0); err != nil && t.callerCtx.Err() == nil { // The role has halted.
		return err
	}
	if pool.attempts == 1 || pool.beingProbed.Load() || !pool.leavesRestartsToBreaker(slot, t) {
		return nil
	}
	cause := notSentError(crashes.lastErr.Error())
	switch guard, _ := breaker.GuardOf[stream.Record](t.callerCtx); {
	case guard.HoldsBack(t.record()):
		return heldByBreaker(cause)
	case crashes.count > maxCrashesInRow && crashes.mayBeRecord && t.record().Attempt == 1:
		// Doubt has each record come back alone, so that the breaker counts each further crash.
		return breaker.Mark(stream.Doubt(0, cause), breaker.Neutral)
	}
	return nil
}
