package runner

import (
	"context"
	"errors"
	"time"

	"weir/consensus/state"
	"weir/internal/base/wait"
	"weir/internal/connector"
	"weir/internal/failure/health"
	"weir/node/internal/membership"
	"weir/stream"
)

// A sink that fails on this node can withdraw, which leaves its role to other nodes, so that one bad machine does not
// fail the pipeline. The node ejects itself from the role through the Raft log, and retries after a backoff.
//
// withdrawal is the cause with which a role's context is canceled when the role withdraws. It embeds the reason.
// Only the goroutine of Runner.Run uses backoffExtended and expired.
type withdrawal struct {
	error
	backoffExtended bool // the delay before the role's next start has been increased for this withdrawal
	expired         bool // the role may start again
}

// activeWithdrawal returns why the role has withdrawn, or nil if it has not or may start again. rr may be nil.
func (rr *roleRunner) activeWithdrawal() *withdrawal {
	if rr == nil {
		return nil
	}
	if w, ok := errors.AsType[*withdrawal](context.Cause(rr.ctx)); ok && !w.expired {
		return w
	}
	return nil
}

// tryWithdraw stops the role on this node because of err, if other nodes can do its work. The Raft state machine rejects
// the ejection of a role's last node, so an error that occurs on all nodes still fails the pipeline.
func (rr *roleRunner) tryWithdraw(err error) {
	if err == nil || rr.ctx.Err() != nil {
		return
	}
	ejected := false
	// A role may start before its node is in the roster, but only a node in the roster can be ejected. Wait until the state
	// lists this incarnation of the node (IsCurrent), or says that it has already left the cluster.
	_ = wait.Until(rr.ctx, rr.Consensus.Changed, func() bool {
		s := rr.Consensus.State()
		return membership.IsCurrent(s, rr.Self) || s.HasLeft(rr.Self.ID, rr.Self.Boot)
	})
	// Propose the ejection until it is committed, or the state machine would reject it.
	_ = rr.Consensus.ProposeUntil(rr.ctx, state.Withdraw(rr.key.Pipeline, rr.key.Role, rr.Self), func(s *state.State) bool {
		p, _ := s.Pipeline(rr.key.Pipeline)
		_, ejected = p.Ejection(rr.key.Role, rr.Self.ID)
		return ejected || !s.MayEject(p.Name, rr.key.Role, rr.Self.ID)
	}) // fails only if the role has stopped
	// The role stops only if the log has accepted the ejection.
	if ejected {
		rr.Log.Warn("role is left to other nodes", "pipeline", rr.key.Pipeline, "role", rr.key.Role, "err", err)
		rr.cancel(&withdrawal{error: err})
		wait.Notify(rr.reconcileDue)
	}
}

// enforceWithdrawalBackoff returns an error while a role that has withdrawn may not start again. The first call after a
// withdrawal extends the role's backoff. Once that has passed and the next roles are reachable, or the node is no longer
// ejected, it marks the withdrawal as expired. rr may be nil.
func (rn *Runner) enforceWithdrawalBackoff(rr *roleRunner) error {
	w := rr.activeWithdrawal()
	if w == nil {
		return nil
	}
	backoff := rn.backoffs[rr.key]
	if !w.backoffExtended {
		w.backoffExtended = true
		backoff.extend(time.Now())
		rn.backoffs[rr.key] = backoff
	}
	// Read the latest state, because the one that the caller is acting on may be from before the ejection.
	p, _ := rn.Consensus.State().Pipeline(rr.key.Pipeline)
	mustWait := time.Now().Before(backoff.retryAt) || rn.missingPathsOf(p, rr.key.Role, rn.Links.Unreachable()).cutOffFrom != ""
	if _, ejected := p.Ejection(rr.key.Role, rn.Self.ID); ejected && mustWait {
		return w
	}
	w.expired = true
	return nil
}

// withLocalFlushErrors wraps a buffered sink, one that stores its records only in Flush, so that a failed Flush is marked
// as local: possibly specific to this machine. Other nodes get to try the records after a local error. An unmarked error
// would tell the upstream senders to fail the run, before this node could withdraw.
func withLocalFlushErrors(sink stream.Sink) stream.Sink {
	if buffered, ok := sink.(stream.BufferedSink); ok {
		return localErrorSink{sink, buffered}
	}
	return sink
}

// localErrorSink marks the non-retryable errors of Flush as local to this node.
type localErrorSink struct {
	stream.Sink
	stream.BufferedSink
}

func (s localErrorSink) Flush(ctx context.Context, all bool) (int, error) {
	remaining, err := s.BufferedSink.Flush(ctx, all)
	if _, retry := stream.RetryAfter(err); err != nil && !retry {
		err = health.MarkLocal(err)
	}
	return remaining, err
}

// Refused returns the lines of r that the wrapped sink has rejected. The wrapper would otherwise hide this optional method.
func (s localErrorSink) Refused(r *stream.Record) stream.FailedLines {
	return connector.RejectedLines(s.BufferedSink, r)
}
