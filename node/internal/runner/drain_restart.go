package runner

// When a role restarts, its senders resend all that it has not acked. That would repeat the calls of a role with
// `idempotent: false`, whether that is the restarted role or one downstream. Such a restart therefore drains first:
//
//  1. The role stops taking records. Those in its queue have had no call, and are resent later.
//  2. Its calls finish, and their outputs and dead letters are acked.
//  3. The role stops, and Runner.Run starts it again with the newest settings.

import (
	"slices"
	"time"

	"weir/internal/base/wait"
	"weir/topology"
)

// lastAckLinger is how long a drained role keeps its links open, because closing a link discards the acks that its sender
// has not read yet.
const lastAckLinger = time.Second

// reachesNonIdempotentRole reports whether a role, or any role downstream of it, has `idempotent: false`.
func reachesNonIdempotentRole(p topology.Pipeline, role string) bool {
	downstream := p.Index().Downstream(nil, role)
	return slices.ContainsFunc(p.Roles, func(r topology.Role) bool {
		return (r.Name == role || downstream[r.Name]) && r.Settings["idempotent"] == "false"
	})
}

// drainAndRestart drains a role, and then stops it with cause. Like Drain, it gives up if the role makes no progress.
func (rn *Runner) drainAndRestart(rr *roleRunner, cause error) {
	log := rn.Log.With("pipeline", rr.key.Pipeline, "role", rr.key.Role)
	log.Info("role finishes its records in flight, and then restarts", "why", cause)
	rr.stopReading()
	if rr.inlet != nil {
		rr.inlet.StopIntake()
	}
	timeout := rr.drainTimeout()
	if rr.cfg.NonIdempotent { // The role's calls may take as long as their default deadline.
		timeout = max(timeout, DrainLost)
	}
	for progress := newDrainProgress(rr.finishedRecords()); rr.hasUnackedWork(); {
		if progress.observe(rr.finishedRecords()) > timeout {
			log.Warn("drain abandoned with records in flight, whose calls may be repeated")
			break
		}
		if wait.Sleep(rr.ctx, drainPollInterval) != nil {
			return
		}
	}
	_ = wait.Sleep(rr.ctx, lastAckLinger+rn.Slack()) // An error means that the role has stopped already.
	rn.SaveCheckpoints(rr.ctx)
	rr.cancel(cause)
	wait.Notify(rn.reconcileDue)
}

// hasUnackedWork reports whether the role has records that it has started, but cannot ack yet. It asks sinks that buffer
// records to store them.
func (rr *roleRunner) hasUnackedWork() bool {
	return rr.flushAndCountInFlight(false) > 0 || rr.inlet != nil && rr.inlet.Stats().DeadWaiting > 0 || rr.isBusy()
}
