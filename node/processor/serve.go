package processor

import (
	"context"
	"errors"
	"time"

	"weir/consensus"
	"weir/node/api"
	"weir/node/peers"
)

// showWait is how long a call waits until this node sees the change that the leader made.
const showWait = 5 * time.Second

// Routes adds the calls over HTTP to the table.
func (ps *Processors) Routes(t *api.Table) {
	api.Add(t, api.RightSubmit, "POST /register", "Register a processor", ps.register)
	api.Add(t, api.RightSubmit, "POST /action", "Have processors work on data, one after the other", ps.act)
	api.Add(t, api.RightSubmit, "POST /complete", "End a step that a processor has accepted", ps.complete)
	api.Add(t, api.RightLook, "GET /meta", "List processors", ps.meta)
	api.Add(t, api.RightAdmin, "DELETE /v1/processors/{name}/{id}", "Take a processor out", ps.unregister)
}

// Answers are the calls of peers.
func (ps *Processors) Answers() map[string]peers.Answer {
	return map[string]peers.Answer{"processor/complete": peers.Once(ps.completed), "processor/figures": peers.Once(ps.ownFigures)}
}

// propose puts a command into the log, and waits until this node shows the change.
func (ps *Processors) propose(ctx context.Context, c consensus.Command, shows func(*consensus.State) bool) error {
	err := ps.cfg.Log.Propose(ctx, c)
	if refusal, ok := errors.AsType[consensus.Refusal](err); ok {
		return api.NotYet.Errorf("%s", string(refusal))
	}
	if err != nil {
		return api.Unavailable.Errorf("%v", err)
	}
	for timeout := time.After(showWait); ; {
		changed := ps.cfg.Log.Changed()
		if shows(ps.cfg.Log.State()) {
			return nil
		}
		select {
		case <-changed:
		case <-timeout:
			return nil // a later change has undone it
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}
