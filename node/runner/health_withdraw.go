package runner

import (
	"context"
	"errors"
	"time"

	"weir/consensus"
	"weir/internal/base/wait"
	"weir/internal/connector"
	"weir/internal/health"
	"weir/stream"
)

// A sink that fails on this node can withdraw, which leaves its role to other nodes, so that one bad machine does not
// fail the pipeline. The node ejects itself from the role through the Raft log, and retries after a backoff.
//
// withdrawal is the cause with which the context of such a role is canceled. Only the goroutine of Runner.Run uses the
// flags.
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

// tryWithdraw stops the role on this node because of err, if other nodes can do its work. The log never ejects the last
// node of a role, so an error that occurs on all nodes still fails the pipeline.
func (rr *roleRunner) tryWithdraw(err error) {
	if err == nil || rr.ctx.Err() != nil {
		return
	}
	ejected := false
	// A role may start before its node is in the roster. Wait until this incarnation has joined, or has left again.
	_ = wait.Until(rr.ctx, rr.Consensus.Changed, func() bool {
		s := rr.Consensus.State()
		return isStateCurrent(s, rr.Self) || s.HasLeft(rr.Self.ID, rr.Self.Boot)
	})
	// Propose the ejection until the log has it, the log would not allow it, or some node is too old to support it.
	_ = rr.Consensus.ProposeUntil(rr.ctx, consensus.Withdraw(rr.key.Pipeline, rr.key.Role, rr.Self), func(s *consensus.State) bool {
		p, _ := s.Pipeline(rr.key.Pipeline)
		_, ejected = p.Ejection(rr.key.Role, rr.Self.ID)
		return ejected || !s.MayEject(p.Name, rr.key.Role, rr.Self.ID) || !rr.allUpgraded(s)
	}) // fails only if the role has stopped
	// The role stops only if the log has accepted the ejection.
	if ejected {
		rr.Log.Warn("role is left to other nodes", "pipeline", rr.key.Pipeline, "role", rr.key.Role, "err", err)
		rr.cancel(&withdrawal{error: err})
		wait.Notify(rr.reconcileDue)
	}
}

// checkWithdrawal returns an error while a role that has withdrawn may not start again. rr may be nil.
func (rn *Runner) checkWithdrawal(rr *roleRunner) error {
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
	p, _ := rn.Consensus.State().Pipeline(rr.key.Pipeline) // The caller's state may be older than the ejection.
	if _, ejected := p.Ejection(rr.key.Role, rn.Self.ID); ejected && time.Now().Before(backoff.retryAt) {
		return w
	}
	w.expired = true
	return nil
}

// withLocalFlushErrors wraps a buffered sink so that a failed Flush counts as a problem of this node. Otherwise the
// senders would fail the run before the node could withdraw.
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

// Refused forwards to the wrapped sink, which reports the lines of a record that it has rejected.
func (s localErrorSink) Refused(r *stream.Record) stream.FailedLines {
	return connector.RejectedLines(s.BufferedSink, r)
}
