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

// withdrawal is why a sink has left its role to other nodes. Only Runner.Run uses its flags.
type withdrawal struct {
	error
	counted bool // It has extended the probation.
	over    bool // The role may start again.
}

// withdrawal returns why the role has withdrawn, or nil if it has not or may start again. rr may be nil.
func (rr *roleRun) withdrawal() *withdrawal {
	if rr == nil {
		return nil
	}
	if w, ok := errors.AsType[*withdrawal](context.Cause(rr.ctx)); ok && !w.over {
		return w
	}
	return nil
}

// withdraw ends the role on this node for an error, if other nodes can do its work. The log never ejects the last node, so an error
// that all nodes have still fails the pipeline.
func (rr *roleRun) withdraw(err error) {
	if err == nil || rr.ctx.Err() != nil {
		return
	}
	ejected := false
	_ = wait.Until(rr.ctx, rr.Consensus.Changed, func() bool { // A role may start before its node is admitted.
		s := rr.Consensus.State()
		return current(s, rr.Self) || s.HasLeft(rr.Self.ID, rr.Self.Boot)
	})
	_ = rr.Consensus.ProposeUntil(rr.ctx, consensus.Withdraw(rr.key.Pipeline, rr.key.Role, rr.Self), func(s *consensus.State) bool {
		p, _ := s.Pipeline(rr.key.Pipeline)
		_, ejected = p.Ejection(rr.key.Role, rr.Self.ID)
		return ejected || !s.MayEject(p.Name, rr.key.Role, rr.Self.ID) || !rr.upgraded(s)
	}) // It fails only if the role has ended.
	if ejected {
		rr.Log.Warn("role is left to other nodes", "pipeline", rr.key.Pipeline, "role", rr.key.Role, "err", err)
		rr.cancel(&withdrawal{error: err})
		wait.Notify(rr.again)
	}
}

// resting returns why a role that has withdrawn may not start again yet, or nil.
func (rn *Runner) resting(rr *roleRun) error {
	w := rr.withdrawal()
	if w == nil {
		return nil
	}
	probation := rn.probations[rr.key]
	if !w.counted {
		w.counted = true
		probation.extend(time.Now())
		rn.probations[rr.key] = probation
	}
	p, _ := rn.Consensus.State().Pipeline(rr.key.Pipeline) // The caller's State may be older than the ejection.
	if _, ejected := p.Ejection(rr.key.Role, rn.Self.ID); ejected && time.Now().Before(probation.until) {
		return w
	}
	w.over = true
	return nil
}

// withLocalFlush keeps the senders of a buffered sink from stopping the run for a failed Flush, before the node can withdraw.
func withLocalFlush(sink stream.Sink) stream.Sink {
	if buffered, ok := sink.(stream.BufferedSink); ok {
		return localFlush{sink, buffered}
	}
	return sink
}

type localFlush struct {
	stream.Sink
	stream.BufferedSink
}

func (s localFlush) Flush(ctx context.Context, all bool) (int, error) {
	left, err := s.BufferedSink.Flush(ctx, all)
	if _, retry := stream.RetryAfter(err); err != nil && !retry {
		err = health.MarkLocal(err)
	}
	return left, err
}

func (s localFlush) Refused(r *stream.Record) stream.FailedLines {
	return connector.RejectedLines(s.BufferedSink, r)
}
